//! Judges the metadata of the identity provider by the rules that InCommon, SWAMID, the UK federation and eduGAIN publish.
//!
//! What a federation refuses is wrong. What one only recommends, or leaves to its members, is advice.

use std::collections::BTreeSet;

use castor_saml::binding::REDIRECT;
use castor_saml::keys::Certificate;
use castor_saml::metadata::{CATEGORY_SUPPORT, CERTIFICATION, SIRTFI, XML};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use super::entity::{Entity, part, text};
use super::report::Point;
use crate::doctor::ask::Opened;

const ENTITY_ID_MAX: usize = 256;
/// The length of an RSA key that SWAMID recommends. Castor reads none that is shorter than federations allow.
const BITS_ADVISED: usize = 4_096;
/// A new key needs weeks to reach all services of a federation.
const ENDS_SOON: SignedDuration = SignedDuration::from_hours(60 * 24);

/// The texts and pages of `mdui:UIInfo`: element, setting, example.
const SHOWN: [(&str, &str, &str); 4] = [
    ("DisplayName", "federation.name", "'Example University'"),
    (
        "Description",
        "federation.description",
        "'Login for students and staff'",
    ),
    (
        "InformationURL",
        "federation.information_url",
        "https://www.example.org/sign-in",
    ),
    (
        "PrivacyStatementURL",
        "federation.privacy_url",
        "https://www.example.org/privacy",
    ),
];
/// The parts of `Organization`, each with its setting.
const ORGANIZATION: [(&str, &str); 3] = [
    ("OrganizationName", "federation.organization.name"),
    (
        "OrganizationDisplayName",
        "federation.organization.display_name",
    ),
    ("OrganizationURL", "federation.organization.url"),
];
const LOGO: &str = r#"'[{ url = "https://www.example.org/logo.png", width = 80, height = 60 }]'"#;
const SECURITY: &str = "'Security team <cert@example.org>'";
const NEW_KEY: &str = "Run `castor saml keys init --bits 4096`, and activate the new key when the federation has published it.";

/// Points 1 to 15. Definitions release attributes to the categories in `released`.
pub(super) fn judge(
    entity: &Entity,
    released: &[String],
    opened: &Opened,
    now: Timestamp,
) -> Vec<Point> {
    vec![
        entity_id(entity),
        scopes(entity),
        shown(entity),
        logos(entity),
        languages(entity),
        organization(entity),
        contacts(entity),
        security_contact(entity),
        sirtfi(entity),
        error_page(entity, opened),
        categories(entity, released),
        keys(entity, now),
        addresses(entity),
        tls(opened),
        end(entity),
    ]
}

fn set(key: &str, example: &str) -> String {
    format!("Run, with your own values: castor settings set {key} {example}")
}

fn entity_id(entity: &Entity) -> Point {
    let (mut point, id) = (Point::new(1, "entity id"), entity.id());
    let remedy = "Set saml.entity_id to an https URL in your own domain. SPs that use the current \
        id must be updated.";
    let is_url = id.starts_with("https://") || id.starts_with("http://");
    if id.contains(char::is_whitespace) {
        point.wrong("The entity id contains a space.", remedy);
    } else if id.chars().count() > ENTITY_ID_MAX {
        point.wrong(
            format!("The entity id has more than {ENTITY_ID_MAX} characters."),
            remedy,
        );
    } else if id.starts_with("urn:mace:") {
        let remedy = "Keep it if your federation has registered it. A new member needs a URL in saml.entity_id.";
        point.advise("The entity id is a URN.", remedy);
    } else if !is_url {
        point.wrong(format!("The entity id {id} is not a URL."), remedy);
    }
    point
}

fn scopes(entity: &Entity) -> Point {
    let mut point = Point::new(2, "scopes");
    let (scopes, remedy) = (entity.scopes(), set("saml.scopes", "example.org"));
    if scopes.is_empty() {
        let says = "There is no scope, so services drop every attribute with an @, such as eduPersonPrincipalName.";
        point.wrong(says, &remedy);
    }
    let is_label = |label: &str| {
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && label.bytes().all(is_plain)
    };
    for scope in scopes {
        let name = scope.text().unwrap_or_default();
        let is_pattern = matches!(scope.attribute("regexp"), Some("true" | "1"));
        if is_pattern || !name.contains('.') || !name.split('.').all(is_label) {
            point.wrong(
                format!("The scope \"{name}\" is not a lower-case domain."),
                &remedy,
            );
        }
    }
    point.leaves("whether these domains are yours; the federation asks for proof")
}

fn shown(entity: &Entity) -> Point {
    let mut point = Point::new(3, "name, description, pages and logo");
    for (name, key, example) in SHOWN
        .into_iter()
        .chain([("Logo", "federation.logos", LOGO)])
    {
        let elements = entity.shown(name);
        if elements.is_empty() {
            point.wrong(format!("There is no {name}."), set(key, example));
        } else if name == "DisplayName" && elements.iter().any(|one| text(one) == "Castor") {
            point.wrong(
                "Users would have to look for your institution under the name Castor.",
                set(key, example),
            );
        }
    }
    point.leaves("whether the pages open, and whether another member has the same name")
}

fn logos(entity: &Entity) -> Point {
    let mut point = Point::new(4, "logos");
    let (logos, remedy) = (entity.shown("Logo"), set("federation.logos", LOGO));
    if logos.is_empty() {
        return point.untested("there is no logo");
    }
    for logo in logos {
        let has = |side| {
            logo.attribute(side)
                .is_some_and(|n| n.parse::<u32>().is_ok_and(|n| n > 0))
        };
        if !text(logo).starts_with("https://") {
            point.wrong(
                format!("The logo {} is not at an https URL.", text(logo)),
                &remedy,
            );
        }
        if !has("width") || !has("height") {
            point.wrong(
                format!("The logo {} has no width or no height.", text(logo)),
                &remedy,
            );
        }
    }
    point.leaves("whether the images load, and have this size")
}

fn languages(entity: &Entity) -> Point {
    let mut point = Point::new(5, "languages");
    let shown = SHOWN.map(|(name, key, _)| (key, entity.shown(name)));
    let organization = ORGANIZATION.map(|(name, key)| (key, entity.organization(name)));
    let texts: Vec<(&str, Vec<&str>)> = shown
        .into_iter()
        .chain(organization)
        .map(|(key, elements)| (key, elements.into_iter().filter_map(language).collect()))
        .collect();
    let used = texts.iter().flat_map(|(_, own)| own.iter().copied());
    let all: BTreeSet<&str> = used.chain(["en"]).collect();
    let example: Vec<String> = all.iter().map(|tag| format!("{tag} = \"…\"")).collect();
    let example = format!("'{{ {} }}'", example.join(", "));
    for (key, own) in texts.iter().filter(|(_, own)| !own.is_empty()) {
        let missing: Vec<&str> = all
            .iter()
            .copied()
            .filter(|tag| !own.contains(tag))
            .collect();
        if !missing.is_empty() {
            let says = format!(
                "{key} lacks {}. Each text needs English, and every language that another one has.",
                missing.join(", ")
            );
            point.wrong(says, set(key, &example));
        } else if own.len() > all.len() {
            point.wrong(format!("{key} has a language twice."), set(key, &example));
        }
    }
    for tag in all.iter().filter(|tag| tag.len() != 2) {
        let says = format!("Some federations accept only two-letter language codes, not {tag}.");
        point.advise(
            says,
            "Use a code of ISO 639-1, such as pt in place of pt-BR.",
        );
    }
    point
}

fn language(element: &Element) -> Option<&str> {
    element.attribute_in(XML, "lang")
}

fn organization(entity: &Entity) -> Point {
    let mut point = Point::new(6, "organisation");
    if ORGANIZATION
        .iter()
        .any(|(name, _)| entity.organization(name).is_empty())
    {
        let name = set("federation.organization.name", "'Example University'");
        let remedy = format!(
            "{name} && castor settings set federation.organization.url https://www.example.org/"
        );
        point.wrong(
            "There is no organisation. It needs a name and a URL.",
            remedy,
        );
    }
    let english = |elements: Vec<&Element>| {
        let found = elements.into_iter().find(|one| language(one) == Some("en"));
        found.map(|one| text(one).to_owned())
    };
    let [shown, own] = [
        entity.shown("DisplayName"),
        entity.organization("OrganizationDisplayName"),
    ]
    .map(english);
    if shown.zip(own).is_some_and(|(shown, own)| shown != own) {
        let says = "The UK federation demands that the organisation's English display name equals federation.name.";
        point.advise(
            says,
            "Run: castor settings unset federation.organization.display_name",
        );
    }
    point
}

fn contacts(entity: &Entity) -> Point {
    let mut point = Point::new(7, "contacts");
    for kind in ["technical", "support", "administrative"] {
        contact(&mut point, entity, kind, "'IT Services <it@example.org>'");
    }
    point.leaves("whether anyone reads this mailbox")
}

/// The one contact of a type, if it is right.
fn contact<'a>(
    point: &mut Point,
    entity: &'a Entity,
    kind: &str,
    example: &str,
) -> Option<&'a Element> {
    let says = match entity.contacts(kind)[..] {
        [one] if part(one, "EmailAddress").starts_with("mailto:") => return Some(one),
        [] => format!("There is no {kind} contact."),
        [_] => format!("The {kind} contact has no address with mailto:."),
        _ => format!("There is more than one {kind} contact."),
    };
    point.wrong(says, set(&format!("federation.contacts.{kind}"), example));
    None
}

fn security_contact(entity: &Entity) -> Point {
    let mut point = Point::new(8, "security contact");
    let Some(security) = contact(&mut point, entity, "security", SECURITY) else {
        return point;
    };
    let remedy = set("federation.contacts.security", SECURITY);
    if part(security, "GivenName").is_empty() {
        point.wrong("The security contact has no name.", &remedy);
    }
    let address = part(security, "EmailAddress");
    let is_same = |other: &&Element| part(other, "EmailAddress").eq_ignore_ascii_case(address);
    if entity.contacts("support").iter().any(is_same) {
        point.advise(
            "Confidential reports of incidents would go to the help desk.",
            &remedy,
        );
    }
    point
}

fn sirtfi(entity: &Entity) -> Point {
    let mut point = Point::new(9, "Sirtfi");
    let values = entity.values(CERTIFICATION);
    let [first, second] = SIRTFI.map(|version| values.contains(&version));
    let remedy = "If your institution follows it, run: castor settings set federation.sirtfi 2";
    if !first && !second {
        point.advise(
            "The metadata does not declare Sirtfi. InCommon and some services demand it.",
            remedy,
        );
        return point;
    }
    if !first {
        point.wrong(
            "The metadata declares version 2 of Sirtfi without version 1.",
            remedy,
        );
    }
    if entity.contacts("security").is_empty() {
        point.wrong(
            "Sirtfi needs a security contact.",
            set("federation.contacts.security", SECURITY),
        );
    }
    point.leaves("whether your institution does what Sirtfi promises")
}

fn error_page(entity: &Entity, opened: &Opened) -> Point {
    let mut point = Point::new(10, "error page");
    let url = entity.error_url().unwrap_or_default();
    let page = url.split('?').next().unwrap_or_default();
    if !page.starts_with("https://") {
        point.wrong(
            "There is no errorURL with https.",
            set("http.public_url", "https://sso.example.org/cas"),
        );
        return point;
    }
    if entity.contacts("support").is_empty() {
        let remedy = set(
            "federation.contacts.support",
            "'Help desk <help@example.org>'",
        );
        point.advise(
            "The page has no email address for users whom a service has refused.",
            remedy,
        );
    }
    match &opened.status {
        Ok(200) => point,
        Ok(status) => {
            point.wrong(
                format!("{page} answers with status {status}."),
                "Make the reverse proxy forward all paths below /idp.",
            );
            point
        }
        Err(why) => point.untested(format!(
            "this host gets no answer from {page}: {why}; open it in a browser"
        )),
    }
}

pub(super) fn categories(entity: &Entity, released: &[String]) -> Point {
    let mut point = Point::new(11, "entity categories");
    let announced = entity.values(CATEGORY_SUPPORT);
    let announce = match released {
        [] => "castor settings unset federation.categories".to_owned(),
        _ => format!(
            "castor settings set federation.categories {}",
            released.join(",")
        ),
    };
    for category in announced
        .iter()
        .filter(|one| !released.iter().any(|own| own == **one))
    {
        let says = format!(
            "The metadata announces {category}, but no definition releases all attributes of this category."
        );
        point.wrong(
            says,
            format!("Release them in the federation's definition, or run: {announce}"),
        );
    }
    let silent = released.iter().map(String::as_str);
    let silent: Vec<&str> = silent.filter(|one| !announced.contains(one)).collect();
    if !silent.is_empty() {
        let says = format!(
            "Some services list only institutions that announce their category. Missing: {}.",
            silent.join(", ")
        );
        point.advise(says, format!("Run: {announce}"));
    } else if announced.is_empty() {
        let says = "No definition releases attributes by category, so most services of a \
            federation receive none.";
        point.advise(
            says,
            "Run: castor saml federation add URL --certificate FILE",
        );
    }
    point.leaves(
        "whether users have these attributes; castor accounts test NAME --saml --service \
         ENTITY-ID shows it",
    )
}

pub(super) fn keys(entity: &Entity, now: Timestamp) -> Point {
    let mut point = Point::new(12, "keys");
    let keys = entity.keys("signing");
    if keys.is_empty() {
        point.wrong("There is no signing key.", NEW_KEY);
    }
    for (place, certificates) in keys.iter().enumerate() {
        let [one] = certificates[..] else {
            point.wrong("A KeyDescriptor has no certificate, or several.", NEW_KEY);
            continue;
        };
        let Ok(certificate) = Certificate::read(one) else {
            point.wrong(
                "A key is neither RSA of at least 2048 bits nor P-256.",
                NEW_KEY,
            );
            continue;
        };
        let id = key_id(&certificate);
        let remedy = match place {
            0 => NEW_KEY.to_owned(),
            _ => format!("When no SP needs it, run: castor saml keys retire {id}"),
        };
        let end = certificate.not_after();
        if end.duration_since(now) < ENDS_SOON {
            let verb = if end < now { "ended" } else { "ends" };
            point.wrong(
                format!(
                    "The certificate of the key {id} {verb} on {}.",
                    end.strftime("%Y-%m-%d")
                ),
                remedy,
            );
        } else if let Some(bits) = certificate.rsa_bits().filter(|bits| *bits < BITS_ADVISED) {
            point.advise(format!("The key {id} has {bits} bits. That is enough, but SWAMID recommends {BITS_ADVISED}."), remedy);
        }
    }
    point
}

/// The id of a key in `castor saml list`.
pub(super) fn key_id(certificate: &Certificate) -> String {
    certificate.fingerprint().chars().take(16).collect()
}

fn addresses(entity: &Entity) -> Point {
    let mut point = Point::new(13, "addresses");
    let remedy = set("http.public_url", "https://sso.example.org/cas");
    let addresses = entity.addresses();
    let mut locations = addresses.iter().map(|address| address.location);
    if let Some(url) = locations.find(|url| !url.starts_with("https://") || url.contains(' ')) {
        point.wrong(format!("{url} is not an https URL."), &remedy);
    }
    if !addresses
        .iter()
        .any(|one| one.service == "SingleSignOnService" && one.binding == REDIRECT)
    {
        point.wrong(
            "There is no SSO endpoint with the binding HTTP-Redirect.",
            &remedy,
        );
    }
    point
}

fn tls(opened: &Opened) -> Point {
    let mut point = Point::new(14, "TLS");
    let grade =
        "the TLS grade needs an external test, such as that of SSL Labs; InCommon requires A";
    let Some(certificate) = &opened.certificate else {
        return point.untested(format!(
            "this host got no certificate from the public URL, and {grade}"
        ));
    };
    match &certificate.problem {
        Some(problem) => {
            let says =
                format!("This host does not trust the certificate of the public URL: {problem}.");
            point.wrong(
                says,
                "Give the reverse proxy a certificate from a public CA for this name, with its \
                 full chain.",
            );
            point.leaves(grade)
        }
        None => point.untested(format!("this host trusts the certificate, but {grade}")),
    }
}

fn end(entity: &Entity) -> Point {
    let mut point = Point::new(15, "no validUntil");
    if entity.ends() {
        point.wrong(
            "The metadata has a validUntil, after which services would refuse it.",
            "Remove it: the federation adds its own.",
        );
    }
    point
}
