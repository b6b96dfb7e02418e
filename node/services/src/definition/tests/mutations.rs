//! A seeded property test: one misplaced, re-indented or misspelled key never weakens a definition
//! without a finding. Set `CASTOR_SEED` to try other mutations.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::access::{AccessDecision, AccessRequest};
use crate::definition::{DefinitionReport, RegisteredService, ServiceProtocol};
use crate::factor_policy::{MfaReason, MfaRequirement};
use crate::registry::RegistrySnapshot;
use crate::testing::{definition_text, request_at, stored_user};
use crate::{json, yaml};

const MUTATIONS_PER_DEFINITION: usize = 80;
const URL: &str = "https://app.edu/admin/start";
const NOW_MS: u64 = 1_800_000_000_000;

/// The maps whose keys are attribute names. Another name there is another valid rule.
const MAPS: [&str; 3] = ["requiredAttributes", "rejectedAttributes", "patterns"];

#[derive(Clone, Copy, Debug)]
enum Format {
    Json,
    Yaml,
    YamlWithTags,
}

struct Mutation {
    text: String,
    /// Whether an attribute name has left its map.
    is_stray_attribute: bool,
}

/// A small generator whose sequence never changes, so that a seed reproduces a failure.
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % bound as u64).unwrap()
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

#[test]
fn one_wrong_key_never_weakens_a_definition_silently() {
    let seed = std::env::var("CASTOR_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SplitMix(seed);
    let catch_all = definition_text(r#""evaluationOrder": 50"#).replace("\"id\": 7", "\"id\": 8");
    let catch_all = RegisteredService::parse(&catch_all, &mut DefinitionReport::default()).unwrap();

    for definition in definitions() {
        let (original, report) = parse(&render(&definition, Format::Json), Format::Json);
        assert_eq!(report, DefinitionReport::default(), "{definition:#}");
        let original = original.unwrap();
        let is_cas = original.protocol == ServiceProtocol::Cas;
        let allowed = list_grants(&original);

        for _ in 0..MUTATIONS_PER_DEFINITION {
            let format = rng.pick(&[Format::Json, Format::Yaml, Format::YamlWithTags]);
            let Mutation {
                text,
                is_stray_attribute,
            } = mutate(&definition, format, &mut rng);
            let (service, report) = parse(&text, format);
            let context = format!("CASTOR_SEED={seed}\n{text}\n{report:#?}");

            // Without a placeholder, the loader blocks the URLs of the last valid version.
            let Some(service) = service else {
                assert!(!report.errors.is_empty(), "{context}");
                continue;
            };

            // A lone attribute name cannot be told from a harmless unknown field, so a warning must do.
            let is_reported = is_stray_attribute && !report.warnings.is_empty();
            let gained: Vec<_> = list_grants(&service)
                .difference(&allowed)
                .cloned()
                .collect();
            assert!(gained.is_empty() || is_reported, "{gained:?} {context}");

            if is_cas {
                let snapshot = RegistrySnapshot::new(vec![service, catch_all.clone()]);
                let found = snapshot.definition_for(URL, None).map(|found| found.id);
                assert_ne!(found, Ok(catch_all.id), "{context}");
            }
        }
    }
}

fn definitions() -> Vec<Value> {
    let class = |name: &str| format!("org.apereo.cas.services.{name}");
    let rules = json!({
        "accessStrategy": {
            "@class": class("DefaultRegisteredServiceAccessStrategy"),
            "requiredAttributes": {"role": ["^staff$"], "team": ["^lab$"]},
            "rejectedAttributes": {"status": ["^suspended$"]},
            "caseInsensitive": true,
            "ssoEnabled": false,
            "delegatedAuthenticationPolicy": {"allowedProviders": ["campus"]},
        },
        "authenticationPolicy": {"excludedAuthenticationHandlers": ["guests"]},
        "multifactorPolicy": {"multifactorAuthenticationProviders": ["mfa-webauthn"], "bypassTrustedDeviceEnabled": true},
        "attributeReleasePolicy": {
            "@class": class("ReturnAllAttributeReleasePolicy"),
            "excludedAttributes": ["salary"],
            "attributeFilter": {"@class": class("RegisteredServiceMappedRegexAttributeFilter"), "patterns": {"note": "^public$"}},
        },
        "usernameAttributeProvider": {"@class": class("StaticRegisteredServiceUsernameProvider"), "value": "guest"},
    });
    let disabled = json!({
        "properties": {"room": {"values": ["7"]}},
        "accessStrategy": {"@class": class("DefaultRegisteredServiceAccessStrategy"), "enabled": false},
        "contacts": [{"email": "desk@app.edu"}],
    });
    let chained = json!({
        "accessStrategy": {
            "@class": class("ChainingRegisteredServiceAccessStrategy"),
            "strategies": [
                {"@class": class("HttpRequestRegisteredServiceAccessStrategy"), "ipAddress": "^10\\."},
                {"@class": class("TimeBasedRegisteredServiceAccessStrategy"), "startingDateTime": "2020-01-01T00:00:00Z"},
            ],
        },
        "requiredHandlers": ["file"],
        "expirationPolicy": {"expirationDate": "2040-01-01"},
    });

    let cas = json!({"@class": class("CasRegisteredService"), "serviceId": "^https://app\\.edu/admin/.*"});
    let saml = json!({
        "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
        "serviceId": "https://app.edu/sp",
        "metadataLocation": "/etc/sp.xml",
    });
    let oidc = json!({
        "@class": class("OidcRegisteredService"),
        "serviceId": "^https://app\\.edu/callback$",
        "clientId": "app",
        "clientSecret": "a-long-random-secret",
    });

    let identity = json!({"id": 7, "name": "App", "evaluationOrder": 10});
    let combine = |protocol: &Value, policies: &Value| {
        let parts = [protocol, &identity, policies].map(|part| part.as_object().unwrap().clone());
        Value::Object(parts.into_iter().flatten().collect())
    };
    vec![
        combine(&cas, &rules),
        combine(&cas, &disabled),
        combine(&cas, &chained),
        combine(&saml, &rules),
        combine(&oidc, &rules),
    ]
}

/// Lists everything that a definition permits, for a set of users and requests.
fn list_grants(service: &RegisteredService) -> BTreeSet<String> {
    let headers = http::HeaderMap::new();
    let mut grants = BTreeSet::new();

    for (name, role, team, status, handler, address, now) in [
        (
            "member", "staff", "lab", "active", "file", "10.0.0.1", NOW_MS,
        ),
        (
            "student", "student", "lab", "active", "file", "10.0.0.1", NOW_MS,
        ),
        (
            "outsider", "staff", "desk", "active", "file", "10.0.0.1", NOW_MS,
        ),
        (
            "suspended",
            "staff",
            "lab",
            "SUSPENDED",
            "file",
            "10.0.0.1",
            NOW_MS,
        ),
        (
            "guest", "staff", "lab", "active", "guests", "10.0.0.1", NOW_MS,
        ),
        (
            "remote",
            "staff",
            "lab",
            "active",
            "file",
            "192.0.2.1",
            NOW_MS,
        ),
        ("early", "staff", "lab", "active", "file", "10.0.0.1", 0),
        (
            "late",
            "staff",
            "lab",
            "active",
            "file",
            "10.0.0.1",
            2 * NOW_MS,
        ),
    ] {
        let attributes = [
            ("role", role),
            ("team", team),
            ("status", status),
            ("salary", "1"),
            ("note", "private"),
        ];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
        let user = stored_user(name, attributes.to_vec());
        let request = AccessRequest {
            address: address.parse().ok(),
            ..request_at(now, &headers)
        };
        if service.check_access(&user, handler, &request) != AccessDecision::Granted {
            continue;
        }

        let mfa = service
            .factors
            .evaluate(&user, MfaRequirement::none(MfaReason::NoRule));
        let permissions = [
            ("logs in", true),
            ("skips MFA", mfa.factors.is_empty()),
            (
                "uses a trusted browser",
                !service.factors.ignore_trusted_browser,
            ),
            ("uses a session", service.access.sso_enabled()),
            (
                "uses another IdP",
                service.allows_login_method(Some("social")),
            ),
        ];
        let permitted = permissions.iter().filter(|(_, is_permitted)| *is_permitted);
        grants.extend(permitted.map(|(permission, _)| format!("{name} {permission}")));

        if let Some(released) = service.release(&user, URL) {
            grants.insert(format!("{name} is known as {}", released.user));
            grants.extend(
                released
                    .attributes
                    .iter()
                    .map(|attribute| format!("{name} reveals {attribute:?}")),
            );
        }
    }
    grants
}

fn parse(text: &str, format: Format) -> (Option<RegisteredService>, DefinitionReport) {
    let parsed = match format {
        Format::Json => json::parse(text),
        Format::Yaml | Format::YamlWithTags => {
            assert!(yaml::is_definition(text), "{text}");
            yaml::parse(text)
        }
    };

    let mut report = DefinitionReport::default();
    let service = RegisteredService::from_parse_result(text, &parsed, &mut report);
    (service, report)
}

fn mutate(definition: &Value, format: Format, rng: &mut SplitMix) -> Mutation {
    let mut definition = definition.clone();
    let mut objects = Vec::new();
    list_objects(&definition, "", &mut objects);
    let keys: Vec<(String, String)> = objects
        .iter()
        .flat_map(|pointer| {
            let object = definition.pointer(pointer).unwrap().as_object().unwrap();
            object.keys().map(|key| (pointer.clone(), key.clone()))
        })
        .collect();

    let (source, key) = rng.pick(&keys);
    let is_attribute = MAPS.iter().any(|map| source.ends_with(map));
    match (rng.below(3), format) {
        (0, Format::Yaml | Format::YamlWithTags) => {
            return reindent(&render(&definition, format), rng);
        }
        (1, _) if !is_attribute => {
            let object = object_at(&mut definition, &source);
            let value = object.shift_remove(&key).unwrap();
            object.insert(respell(&key, rng), value);
        }
        _ => {
            // An attribute in another map, or among the contacts, is valid and means something else.
            let is_data = |target: &str| {
                MAPS.iter().any(|map| target.ends_with(map)) || target.contains("contacts")
            };
            objects.retain(|target| {
                !(target.starts_with(&format!("{source}/{key}"))
                    || (is_attribute && is_data(target)))
            });

            // So is a field in another policy that has a field of the same name.
            objects.retain(|target| {
                !(key == "caseInsensitive" && target.ends_with("attributeFilter"))
            });

            let value = object_at(&mut definition, &source)
                .shift_remove(&key)
                .unwrap();
            let target = object_at(&mut definition, &rng.pick(&objects));
            if rng.below(5) == 0 {
                target.insert("wrapper".to_owned(), json!({ key: value }));
            } else if target.contains_key(&key) {
                // `render` turns this into a second key of the same name.
                target.insert(format!("{key}(2)"), value);
            } else {
                target.insert(key, value);
            }
        }
    }

    Mutation {
        text: render(&definition, format),
        is_stray_attribute: is_attribute,
    }
}

/// Collects the JSON pointers of all objects.
fn list_objects(value: &Value, pointer: &str, objects: &mut Vec<String>) {
    if let Some(object) = value.as_object() {
        objects.push(pointer.to_owned());
        for (key, child) in object {
            list_objects(child, &format!("{pointer}/{key}"), objects);
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        list_objects(item, &format!("{pointer}/{index}"), objects);
    }
}

fn object_at<'v>(definition: &'v mut Value, pointer: &str) -> &'v mut Map<String, Value> {
    definition
        .pointer_mut(pointer)
        .unwrap()
        .as_object_mut()
        .unwrap()
}

fn respell(key: &str, rng: &mut SplitMix) -> String {
    let separate = |separator: &str| {
        let mark = |c: char| {
            if c.is_uppercase() {
                format!("{separator}{c}")
            } else {
                c.to_string()
            }
        };
        key.chars().map(mark).collect::<String>().to_lowercase()
    };

    let mut letters: Vec<char> = key.chars().collect();
    let position = rng.below(letters.len() - 1);
    match rng.below(8) {
        0 => return separate("_"),
        1 => return separate("-"),
        2 => return separate(""),
        3 => return separate("_").to_uppercase(),
        4 => letters.swap(position, position + 1),
        5 => letters.insert(position, 'x'),
        6 => letters[position] = 'x',
        _ => drop(letters.remove(position)),
    }
    letters.into_iter().collect()
}

/// Shifts one line, alone or with the lines below it that are indented further.
fn reindent(text: &str, rng: &mut SplitMix) -> Mutation {
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let first = rng.below(lines.len());
    let children = lines[first + 1..]
        .iter()
        .take_while(|line| indent_of(line) > indent_of(&lines[first]))
        .count();

    let last = first + rng.pick(&[0, children]);
    let shift = rng.pick(&[-4, -2, -2, -1, 1, 2, 2, 4]);
    for line in &mut lines[first..=last] {
        *line = " ".repeat(indent_of(line).saturating_add_signed(shift)) + line.trim_start();
    }

    Mutation {
        text: lines.join("\n"),
        is_stray_attribute: lines[first].contains("\"note\""),
    }
}

fn render(definition: &Value, format: Format) -> String {
    let text = match format {
        Format::Json => format!("{definition:#}"),
        Format::Yaml => format!("---{}", to_yaml(definition, 0, false)),
        Format::YamlWithTags => format!("---{}", to_yaml(definition, 0, true)),
    };
    text.replace("(2)", "")
}

/// Writes what follows a key or a dash.
fn to_yaml(value: &Value, indent: usize, has_tags: bool) -> String {
    let margin = " ".repeat(indent);
    let mut parts = Vec::new();
    match value {
        Value::Object(object) => {
            let class = object
                .get("@class")
                .and_then(Value::as_str)
                .filter(|_| has_tags);
            parts.extend(class.map(|class| format!(" !<{class}>")));
            for (key, child) in object
                .iter()
                .filter(|(key, _)| class.is_none() || *key != "@class")
            {
                parts.push(format!(
                    "\n{margin}\"{key}\":{}",
                    to_yaml(child, indent + 2, has_tags)
                ));
            }
        }
        Value::Array(items) => {
            for item in items {
                parts.push(format!(
                    "\n{margin}-{}",
                    to_yaml(item, indent + 2, has_tags)
                ));
            }
        }
        scalar => parts.push(format!(" {scalar}")),
    }
    parts.concat()
}
