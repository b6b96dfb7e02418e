//! Converts the properties of OpenID Connect providers and of GitHub.

use toml::{Table, Value};

use super::super::convert::ImportStatus;
use super::super::rule::{FALSE_VALUES, Rule, Rules, TRUE_VALUES};
use super::kinds::Pac4jClientKind;
use super::user_mapping::with_dummy_user_mapping;
use super::{IdpDraft, SETTING, validation_error};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const ENTRA_BASE_URL: &str = "https://login.microsoftonline.com/";

const RULES: Rules = &[
    (
        &["allowunsignedidtokens"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "is refused: an unsigned token can be forged. Configure the IdP to sign with RS256 or \
             ES256",
        ),
    ),
    (
        &["responsetype"],
        Rule::ManualUnless(
            &["code"],
            "is refused: tokens that pass through the browser can be stolen. Castor uses the \
             authorization code flow: allow it at the IdP",
        ),
    ),
    (
        &["usenonce"],
        Rule::DroppedUnless(TRUE_VALUES, "Castor always sends a nonce"),
    ),
    (
        &["disablepkce"],
        Rule::DroppedUnless(FALSE_VALUES, "Castor always uses PKCE"),
    ),
    (
        &["responsemode"],
        Rule::Dropped("Castor chooses the response mode"),
    ),
    (
        &["preferredjwsalgorithm"],
        Rule::ManualUnless(
            &["rs256", "es256"],
            "Castor accepts ID tokens signed with RS256 or ES256: choose one of them at the IdP",
        ),
    ),
    (
        &["clientauthenticationmethod"],
        Rule::ManualUnless(
            &["client_secret_basic", "client_secret_post"],
            "Castor authenticates with a client secret: allow client_secret_basic or \
             client_secret_post at the IdP",
        ),
    ),
    (
        &["supportedclientauthenticationmethods"],
        Rule::Dropped(
            "Castor authenticates with a client secret, by client_secret_basic or client_secret_post",
        ),
    ),
    (
        &["includeaccesstokenclaims"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "Castor reads no claims from access tokens: configure the IdP to put them into the ID \
             token or userinfo",
        ),
    ),
    (
        &["expiresessionwithtoken"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "a session does not end when the IdP's token expires: see tickets.tgt.max_life",
        ),
    ),
    (
        &["tokenexpirationadvance"],
        Rule::Internal("Castor needs the tokens only during login"),
    ),
    (
        &["connecttimeout", "readtimeout"],
        Rule::Internal("Castor uses its own timeout for external IdPs"),
    ),
    (
        &["validatelogouttoken"],
        Rule::DroppedUnless(TRUE_VALUES, "logout tokens are always checked"),
    ),
    (
        &["logouturl"],
        Rule::Dropped("Castor uses the logout URL in the discovery document"),
    ),
    (
        &["discoveryuri", "realm", "baseuri"],
        Rule::Internal("other properties name the issuer"),
    ),
];

const GITHUB_RULES: Rules = &[(
    &["scope"],
    Rule::Dropped("Castor asks GitHub only for the profile and the email address"),
)];

impl IdpDraft {
    pub(super) fn read_github(&mut self) {
        self.read_client("github");
        self.group.apply_rules(GITHUB_RULES);
    }

    pub(super) fn read_oidc(&mut self) {
        self.read_client("oidc");
        self.read_issuer();
        self.read_client_authentication();
        self.read_scope();
        self.read_parameters();
        self.read_clock_skew("maxclockskew");
        self.read_attributes("mappedclaims");
        self.group.apply_rules(RULES);
    }

    fn read_client(&mut self, protocol: &str) {
        self.copy_field("id", &format!("{protocol}.client_id"));
        let file = self.file_path(".secret");
        self.set(&format!("{protocol}.client_secret_file"), &*file, &[]);
        if self.group.has("secret") {
            let note = format!("write this secret, in plain text, into {file}");
            self.group.mark_manual("secret", note);
        } else {
            let note = format!("Castor needs a client secret from the IdP: write it into {file}");
            self.decisions.push(note);
        }
    }

    fn read_client_authentication(&mut self) {
        const FIELD: &str = "clientauthenticationmethod";
        let Some(method) = self
            .group
            .value(FIELD)
            .map(|method| method.to_ascii_lowercase())
        else {
            return;
        };
        if ["client_secret_basic", "client_secret_post"].contains(&method.as_str()) {
            self.set("oidc.client_authentication", method, &[FIELD]);
        }
    }

    fn read_issuer(&mut self) {
        let has = |field| self.group.has(field);
        match self.kind {
            Pac4jClientKind::Azure if has("tenant") || !has("discoveryuri") => {
                let tenant = self.group.value("tenant");
                self.read_tenant(tenant.as_deref().unwrap_or("common"), "tenant", false);
            }
            Pac4jClientKind::Keycloak if has("realm") && has("baseuri") => {
                if let (Some(base), Some(realm)) =
                    (self.url_field("baseuri"), self.group.value("realm"))
                {
                    let issuer = format!("{}/realms/{realm}", base.trim_end_matches('/'));
                    self.set("oidc.issuer", issuer, &["baseuri", "realm"]);
                }
            }
            Pac4jClientKind::Google | Pac4jClientKind::GoogleOAuth if !has("discoveryuri") => {
                self.set("oidc.issuer", "https://accounts.google.com", &[]);
            }
            Pac4jClientKind::Orcid => self.set("oidc.issuer", "https://orcid.org", &[]),
            _ => {
                let Some(url) = self.url_field("discoveryuri") else {
                    return;
                };
                let issuer = url
                    .split_once(DISCOVERY_PATH)
                    .map_or(&*url, |(issuer, _)| issuer);
                if !url.ends_with(DISCOVERY_PATH) {
                    self.set("oidc.discovery_url", &*url, &[]);
                }
                if let Some(path) = issuer
                    .strip_prefix(ENTRA_BASE_URL)
                    .filter(|_| issuer != url)
                {
                    let (tenant, version) = path.split_once('/').unwrap_or((path, ""));
                    return self.read_tenant(tenant, "discoveryuri", version == "v2.0");
                }
                self.set("oidc.issuer", issuer, &["discoveryuri"]);
                if issuer == url {
                    self.add_blocker(
                        "set oidc.issuer to the issuer in the IdP's discovery document",
                    );
                }
            }
        }
    }

    /// An Entra ID issuer always contains the tenant id, even if discovery works with the tenant's
    /// domain.
    fn read_tenant(&mut self, tenant: &str, field: &str, was_v2: bool) {
        let is_id = tenant.len() == 36 && tenant.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        let id = if is_id {
            tenant.to_ascii_lowercase()
        } else {
            "TENANT-ID".to_owned()
        };
        let issuer = format!("{ENTRA_BASE_URL}{id}/v2.0");
        self.set("oidc.issuer", &*issuer, &[field]);
        if ["common", "organizations", "consumers"].contains(&&*tenant.to_ascii_lowercase()) {
            self.add_blocker(
                "an issuer for all tenants is refused, because anyone can create a tenant with \
                 any user names: put your tenant ID into oidc.issuer, or use `organizations` and \
                 list the tenant IDs in oidc.tenants",
            );
        } else if !is_id {
            self.add_blocker(
                "put the tenant ID into oidc.issuer: tokens do not contain the tenant's domain",
            );
        } else if !was_v2 {
            self.flag_for_review(field, format!(
                "oidc.issuer = {issuer:?}. If Apereo CAS used version 1.0 of Entra ID, as CAS 6 does, some claims such as upn \
                 come only as optional claims now: check with `castor accounts test --upstream`"
            ));
        }
    }

    fn read_scope(&mut self) {
        let scope = self.group.value("scope");
        let scope = match (self.kind, scope) {
            (Pac4jClientKind::Orcid, _) => String::new(),
            (_, None) => return,
            // EMAIL, PROFILE or EMAIL_AND_PROFILE.
            (Pac4jClientKind::GoogleOAuth, Some(scope)) => {
                scope.to_ascii_lowercase().replace("_and_", " ")
            }
            (_, Some(scope)) => scope,
        };
        let scopes = scope.split([' ', ',']);
        let scopes = scopes.filter(|name| !["", "openid"].contains(name));
        let scopes: Vec<&str> = ["openid"].into_iter().chain(scopes).collect();
        self.set("oidc.scope", scopes.join(" "), &["scope"]);
    }

    fn read_parameters(&mut self) {
        let mut parameters = Table::new();
        for field in self.group.names_with_prefix("customparams") {
            let original = self.group.fields.iter().find(|entry| entry.name == field);
            let Some(name) = original.and_then(|entry| parameter_name(&entry.original_name)) else {
                continue;
            };
            if ["secret", "password"]
                .iter()
                .any(|keyword| field.contains(keyword))
            {
                let note = "is skipped, because parameters are visible in the browser: if it is not a \
                     secret, add it to oidc.parameters";
                self.group.mark_manual(&field, note);
                continue;
            }
            let Some(value) = self.group.value(&field) else {
                continue;
            };
            let entry = Table::from_iter([(name, Value::String(value))]);
            match validation_error(vec![probe_table(entry.clone())]) {
                Some(note) => {
                    // Without `max_age`, an old login at the provider would be accepted.
                    let security = field.contains("maxage");
                    let status = ImportStatus::NotSupported { security };
                    self.group
                        .record(&field, status, format!("skipped: {note}"));
                }
                None => {
                    parameters.extend(entry.clone());
                    self.group
                        .mark_mapped(&field, SETTING, "oidc.parameters", &entry.into());
                }
            }
        }
        if !parameters.is_empty() {
            self.set("oidc.parameters", parameters, &[]);
        }
    }
}

/// Returns the part of a property name after `custom-params`, in its original case.
fn parameter_name(property: &str) -> Option<String> {
    let start = property.to_ascii_lowercase().find("params")? + "params".len();
    let name = property.get(start..)?.trim_matches(['.', '[', ']']);
    (!name.is_empty()).then(|| name.to_owned())
}

/// Builds an otherwise valid table, in order to validate `parameters` alone.
fn probe_table(parameters: Table) -> Value {
    let oidc = ["issuer", "client_id", "client_secret_file"];
    let mut oidc = Table::from_iter(oidc.map(|key| (key.to_owned(), "https://localhost".into())));
    oidc.insert("parameters".to_owned(), parameters.into());
    let table = Table::from_iter([
        ("name".to_owned(), "any".into()),
        ("oidc".to_owned(), oidc.into()),
    ]);
    with_dummy_user_mapping(&table).into()
}
