//! The keys of a provider of OpenID Connect, and of GitHub.

use toml::{Table, Value};

use super::super::group::{OFF, Rule, Rules};
use super::super::judge::Verdict;
use super::kinds::Kind;
use super::people::with_anybody;
use super::{KEY, Provider, refusal};

const DISCOVERY: &str = "/.well-known/openid-configuration";
const ENTRA: &str = "https://login.microsoftonline.com/";

const RULES: Rules = &[
    (
        &["allowunsignedidtokens"],
        Rule::Only(
            OFF,
            "is refused: an unsigned token can be forged. Configure the IdP to sign with RS256 or \
             ES256",
        ),
    ),
    (
        &["responsetype"],
        Rule::Only(
            &["code"],
            "is refused: tokens that pass through the browser can be stolen. Castor uses the \
             authorization code flow: allow it at the IdP",
        ),
    ),
    (
        &["usenonce", "disablepkce"],
        Rule::Anyway("has no effect: Castor always uses a nonce and PKCE"),
    ),
    (
        &["responsemode"],
        Rule::Anyway("has no effect: Castor chooses the response mode"),
    ),
    (
        &["preferredjwsalgorithm"],
        Rule::Only(
            &["rs256", "es256"],
            "Castor accepts ID tokens signed with RS256 or ES256: choose one of them at the IdP",
        ),
    ),
    (
        &["clientauthenticationmethod"],
        Rule::Only(
            &["client_secret_basic", "client_secret_post"],
            "Castor authenticates with a client secret: allow client_secret_basic or \
             client_secret_post at the IdP",
        ),
    ),
    (
        &["supportedclientauthenticationmethods"],
        Rule::Anyway("Castor authenticates with a client secret"),
    ),
    (
        &["includeaccesstokenclaims"],
        Rule::Only(
            OFF,
            "Castor reads no claims from access tokens: configure the IdP to put them into the ID \
             token or userinfo",
        ),
    ),
    (
        &["expiresessionwithtoken"],
        Rule::Only(
            OFF,
            "a session does not end when the IdP's token expires: see tickets.tgt.max_life",
        ),
    ),
    (
        &["tokenexpirationadvance"],
        Rule::Anyway("Castor needs the tokens only during login"),
    ),
    (
        &["connecttimeout", "readtimeout"],
        Rule::Anyway("Castor uses its own timeout for external IdPs"),
    ),
    (
        &["validatelogouttoken"],
        Rule::Anyway("has no effect: logout tokens are always checked"),
    ),
    (
        &["logouturl"],
        Rule::Dropped("Castor uses the logout URL in the discovery document"),
    ),
    (
        &["discoveryuri", "realm", "baseuri"],
        Rule::Anyway("other properties name the issuer"),
    ),
];

const OF_GITHUB: Rules = &[(
    &["scope"],
    Rule::Dropped("Castor asks GitHub only for the profile and the email address"),
)];

impl Provider {
    pub(super) fn read_github(&mut self) {
        self.read_client("github");
        self.group.apply(OF_GITHUB);
    }

    pub(super) fn read_oidc(&mut self) {
        self.read_client("oidc");
        self.read_issuer();
        self.read_client_authentication();
        self.read_scope();
        self.read_parameters();
        self.read_skew("maxclockskew");
        self.read_attributes("mappedclaims");
        self.group.apply(RULES);
    }

    fn read_client(&mut self, protocol: &str) {
        self.copy("id", &format!("{protocol}.client_id"));
        let file = self.file(".secret");
        self.set(&format!("{protocol}.client_secret_file"), &*file, &[]);
        if self.group.has("secret") {
            let why = format!("write this secret, in plain text, into {file}");
            self.group.refuse("secret", why);
        } else {
            let why = format!("Castor needs a client secret from the IdP: write it into {file}");
            self.questions.push(why);
        }
    }

    fn read_client_authentication(&mut self) {
        const FIELD: &str = "clientauthenticationmethod";
        let Some(method) = self
            .group
            .text(FIELD)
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
            Kind::Azure if has("tenant") || !has("discoveryuri") => {
                let tenant = self.group.text("tenant");
                self.read_tenant(tenant.as_deref().unwrap_or("common"), "tenant", false);
            }
            Kind::Keycloak if has("realm") && has("baseuri") => {
                if let (Some(base), Some(realm)) =
                    (self.address("baseuri"), self.group.text("realm"))
                {
                    let issuer = format!("{}/realms/{realm}", base.trim_end_matches('/'));
                    self.set("oidc.issuer", issuer, &["baseuri", "realm"]);
                }
            }
            Kind::Google | Kind::GoogleOAuth if !has("discoveryuri") => {
                self.set("oidc.issuer", "https://accounts.google.com", &[]);
            }
            Kind::Orcid => self.set("oidc.issuer", "https://orcid.org", &[]),
            _ => {
                let Some(url) = self.address("discoveryuri") else {
                    return;
                };
                let issuer = url
                    .split_once(DISCOVERY)
                    .map_or(&*url, |(issuer, _)| issuer);
                if !url.ends_with(DISCOVERY) {
                    self.set("oidc.discovery_url", &*url, &[]);
                }
                if let Some(path) = issuer.strip_prefix(ENTRA).filter(|_| issuer != url) {
                    let (tenant, version) = path.split_once('/').unwrap_or((path, ""));
                    return self.read_tenant(tenant, "discoveryuri", version == "v2.0");
                }
                self.set("oidc.issuer", issuer, &["discoveryuri"]);
                if issuer == url {
                    self.lacks("set oidc.issuer to the issuer in the IdP's discovery document");
                }
            }
        }
    }

    /// The issuer of Entra ID has the tenant's id, also where its domain leads to the discovery document.
    fn read_tenant(&mut self, tenant: &str, field: &str, was_v2: bool) {
        let is_id = tenant.len() == 36 && tenant.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
        let id = match is_id {
            true => tenant.to_ascii_lowercase(),
            false => "TENANT-ID".to_owned(),
        };
        let issuer = format!("{ENTRA}{id}/v2.0");
        self.set("oidc.issuer", &*issuer, &[field]);
        if ["common", "organizations", "consumers"].contains(&&*tenant.to_ascii_lowercase()) {
            self.lacks(
                "an issuer for all tenants is refused, because anyone can create a tenant with \
                 any user names: put your tenant ID into oidc.issuer, or use `organizations` and \
                 list the tenant IDs in oidc.tenants",
            );
        } else if !is_id {
            self.lacks(
                "put the tenant ID into oidc.issuer: tokens do not contain the tenant's domain",
            );
        } else if !was_v2 {
            self.check(field, format!(
                "oidc.issuer = {issuer:?}. If Apereo CAS used version 1.0 of Entra ID, as CAS 6 does, some claims such as upn \
                 come only as optional claims now: check with `castor accounts test --upstream`"
            ));
        }
    }

    fn read_scope(&mut self) {
        let scope = self.group.text("scope");
        let scope = match (self.kind, scope) {
            (Kind::Orcid, _) => String::new(),
            (_, None) => return,
            // EMAIL, PROFILE or EMAIL_AND_PROFILE.
            (Kind::GoogleOAuth, Some(scope)) => scope.to_ascii_lowercase().replace("_and_", " "),
            (_, Some(scope)) => scope,
        };
        let words = scope.split([' ', ',']);
        let words = words.filter(|word| !["", "openid"].contains(word));
        let words: Vec<&str> = ["openid"].into_iter().chain(words).collect();
        self.set("oidc.scope", words.join(" "), &["scope"]);
    }

    fn read_parameters(&mut self) {
        let mut all = Table::new();
        for field in self.group.below("customparams") {
            let written = self.group.fields.iter().find(|one| one.name == field);
            let Some(name) = written.and_then(|one| parameter(&one.written)) else {
                continue;
            };
            if ["secret", "password"].iter().any(|it| field.contains(it)) {
                let why = "is skipped, because parameters are visible in the browser: if it is not a \
                     secret, add it to oidc.parameters";
                self.group.refuse(&field, why);
                continue;
            }
            let Some(value) = self.group.text(&field) else {
                continue;
            };
            let one = Table::from_iter([(name, Value::String(value))]);
            match refusal(vec![with_parameters(one.clone())]) {
                Some(why) => {
                    // Without max_age, an old sign-in at the provider counts.
                    let security = field.contains("maxage");
                    let verdict = Verdict::NotSupported { security };
                    self.group.say(&field, verdict, format!("skipped: {why}"));
                }
                None => {
                    all.extend(one.clone());
                    self.group.map(&field, KEY, "oidc.parameters", &one.into());
                }
            }
        }
        if !all.is_empty() {
            self.set("oidc.parameters", all, &[]);
        }
    }
}

/// What follows `custom-params` in the name of a property, as written.
fn parameter(property: &str) -> Option<String> {
    let at = property.to_ascii_lowercase().find("params")? + "params".len();
    let name = property.get(at..)?.trim_matches(['.', '[', ']']);
    (!name.is_empty()).then(|| name.to_owned())
}

/// A table in which only these parameters can be wrong.
fn with_parameters(parameters: Table) -> Value {
    let oidc = ["issuer", "client_id", "client_secret_file"];
    let mut oidc = Table::from_iter(oidc.map(|key| (key.to_owned(), "https://localhost".into())));
    oidc.insert("parameters".to_owned(), parameters.into());
    let table = Table::from_iter([
        ("name".to_owned(), "any".into()),
        ("oidc".to_owned(), oidc.into()),
    ]);
    with_anybody(&table).into()
}
