//! One registered service, read from a JSON definition in the format of Apereo CAS.
//!
//! Existing definitions work unchanged or are refused with a message. A setting that Castor does not
//! support and that would change who gets in or what is released is an error with line and key. A
//! setting that only changes the appearance, or no longer has a meaning, is a warning. Castor also
//! notes which URLs a refused or skipped definition covers: see [`Standing`]. Nothing here reads
//! files.

mod access;
mod consent;
mod document;
mod lifetimes;
mod logout;
mod moment;
mod oidc;
mod participation;
mod protocol;
mod proxy;
mod reader;
mod release;
mod saml;
mod sign_in_policies;
mod standing;
mod username;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use castor_proto::ids::WallMs;

use super::access::{Access, AccessStrategy, Asking};
use super::factor_policy::FactorPolicy;
use super::handlers::Handlers;
use super::json::{self, JsonError, Node};
use super::key::EncryptingKey;
use super::oidc::OidcTerms;
use super::participation::{Participation, SessionFacts};
use super::pattern::{Extent, Needles, Pattern, TooHard};
use super::proxy::ProxyPolicy;
use super::release::{AttributeRelease, Choice, Provider, Released, UsernameProvider};
use super::rules::{Condition, Truth};
use super::saml::SamlTerms;
use castor_config::types::SignInProtocol;
use castor_user::User;
use castor_util::text::look_alike;
use reader::{Fields, Unknown};

pub use document::{Outline, hide_secrets, whole};
pub use lifetimes::Lifetimes;
pub use logout::LogoutType;
pub use protocol::Protocol;
pub use reader::{Finding, Report};
pub use saml::FEDERATION_POLICY;
pub use standing::Standing;

/// How the ticket is sent to the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseType {
    /// 302 with `ticket` in the query.
    Redirect,
    /// A page with a form that is posted.
    Post,
    /// Response headers.
    Header,
}

impl ResponseType {
    /// Reads the protocol's `method` and the definition's `responseType`, in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        [
            ("get", Self::Redirect),
            ("redirect", Self::Redirect),
            ("post", Self::Post),
            ("header", Self::Header),
        ]
        .into_iter()
        .find_map(|(name, kind)| text.eq_ignore_ascii_case(name).then_some(kind))
    }
}

/// What `serviceId` is compared with, and how.
#[derive(Debug, Clone)]
enum Matcher {
    Pattern(Pattern),
    Literal { ignore_case: bool },
    Prefix { begins: String },
}

impl Matcher {
    fn pattern(&self) -> Option<&Pattern> {
        match self {
            Self::Pattern(pattern) => Some(pattern),
            Self::Literal { .. } | Self::Prefix { .. } => None,
        }
    }
}

/// A registered service.
#[derive(Clone)]
pub struct RegisteredService {
    /// Whether it is in force, or only keeps other definitions from the URLs that it covers.
    pub standing: Standing,
    /// The protocol of its applications.
    pub protocol: Protocol,
    /// The terms for service providers; there are some when it is in force and for SAML 2.
    pub saml: Option<Arc<SamlTerms>>,
    /// The terms for clients; there are some when it is in force and for OpenID Connect or OAuth 2.
    pub oidc: Option<Arc<OidcTerms>>,
    /// Unique number.
    pub id: i64,
    /// A name for people; at most 255 characters. Without one in the definition, its description or
    /// pattern.
    pub name: String,
    /// The pattern as written, for service URLs or for entity ids.
    pub service_id: String,
    /// Definitions with lower numbers are tried first.
    pub evaluation_order: i32,
    /// Shown on the login page.
    pub description: Option<String>,
    /// Picture shown on the login page: an https URL or a path below `/cas`.
    pub logo: Option<String>,
    /// Name of the theme of its login pages, among `web.themes`.
    pub theme: Option<String>,
    /// Link for people who want to know more.
    pub information_url: Option<String>,
    /// Link to a privacy statement.
    pub privacy_url: Option<String>,
    /// How the ticket is sent by default; a request's `method` has priority.
    pub response_type: Option<ResponseType>,
    /// Replaces the service URL as the target of the redirect.
    pub redirect_url: Option<String>,
    /// How the application is told of a logout.
    pub logout_type: LogoutType,
    /// Where logout requests go, when not to the service URL.
    pub logout_urls: Vec<String>,
    /// The application's own lifetimes.
    pub lifetimes: Lifetimes,
    /// What the application learns.
    pub release: AttributeRelease,
    /// Who gets in.
    pub access: AccessStrategy,
    /// The handlers whose people may use it.
    pub handlers: Handlers,
    /// The second factors that it wants.
    pub factors: FactorPolicy,
    /// The user name that the application gets.
    pub username: UsernameProvider,
    /// Whether an existing session is enough.
    pub participation: Participation,
    /// Whether it may proxy.
    pub proxy: ProxyPolicy,
    /// The time from which it is refused.
    pub expires: Option<WallMs>,
    /// The definition as it was written, including keys without effect here, without secrets.
    pub document: serde_json::Value,
    public_key: Option<KeyPlace>,
    key: Option<EncryptingKey>,
    matcher: Matcher,
}

impl fmt::Debug for RegisteredService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegisteredService({}, {:?})", self.id, self.name)
    }
}

/// Where an application's public key is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPlace {
    /// Absolute path of the file.
    pub path: String,
    /// The line of the definition that names it.
    pub line: u32,
}

/// Whether Apereo CAS would run a text as a script.
fn scripted(text: &str) -> bool {
    let text = text.trim();
    let inline = text
        .strip_prefix("groovy")
        .is_some_and(|rest| rest.trim_start().starts_with('{'));
    let is_file = ["file:", "classpath:", "http:", "https:"]
        .iter()
        .any(|scheme| text.starts_with(scheme));
    inline
        || (is_file
            && [".groovy", ".js", ".py", ".rb"]
                .iter()
                .any(|end| text.ends_with(end)))
}

impl RegisteredService {
    /// Reads a definition that is to be in force; errors and warnings go to `report`.
    ///
    /// Returns `None` when the report has errors, and for an application that uses another protocol.
    pub fn read(text: &str, report: &mut Report) -> Option<Self> {
        Self::examine(text, report).filter(|service| service.standing == Standing::Good)
    }

    /// Reads a definition as far as possible; its standing says whether it can be used. `None` when
    /// the URLs that it covers cannot be found out.
    pub fn examine(text: &str, report: &mut Report) -> Option<Self> {
        Self::of_parsed(text, &json::parse(text), report)
    }

    /// The same for a text that was parsed elsewhere.
    pub(super) fn of_parsed(
        text: &str,
        parsed: &Result<Node, JsonError>,
        report: &mut Report,
    ) -> Option<Self> {
        match parsed {
            Ok(node) => Self::of_document(node, report),
            Err(e) => {
                let line = text.lines().nth(e.line.saturating_sub(1) as usize);
                let hint = look_alike(line.unwrap_or_default());
                report.error(e.line, "", &format!("{}{hint}", e.says));
                Self::of_broken(text)
            }
        }
    }

    /// The replacement for a definition whose text is broken; `None` when the URLs that it covers cannot
    /// be found out.
    pub(super) fn of_broken(text: &str) -> Option<Self> {
        standing::of_broken(text)
    }

    /// Reads a parsed definition, in JSON or another format with the same structure.
    pub(super) fn of_document(node: &Node, report: &mut Report) -> Option<Self> {
        document::warn_of_repeated(node, "", report);
        let mut fields = Fields::of_document(node, report)?;
        let class = fields.class().unwrap_or_default();
        let protocol = Protocol::of(&class);
        if let Protocol::Other(what) = protocol {
            fields.warn_at("@class", &protocol::skipped(what));
            fields.abandon();
            return standing::of_members(node, Standing::Aside, protocol);
        }
        if protocol == Protocol::Unknown {
            fields.error_at("@class", &protocol::unsupported(&class));
            fields.abandon();
            return standing::of_members(node, Standing::Refused, protocol);
        }
        if class.starts_with("org.jasig.") {
            fields.warn_at("@class", protocol::renamed(protocol));
        }
        let service = Self::from_fields(&mut fields, document::of(node), protocol);
        fields.finish(Unknown::Warn);
        report.sort();
        if report.errors.is_empty() {
            return service;
        }
        standing::of_members(node, Standing::Refused, protocol)
    }

    fn from_fields(
        fields: &mut Fields<'_, '_>,
        document: serde_json::Value,
        protocol: Protocol,
    ) -> Option<Self> {
        let saml = (protocol == Protocol::Saml).then(|| Arc::new(saml::read(fields)));
        let handlers = sign_in_policies::read(fields);
        let id = fields.required_number("id");
        let name = name(fields);
        let service_id = trimmed(fields, "serviceId");
        let matcher = matcher(fields, service_id.as_deref());
        let service_id = service_id.unwrap_or_default();
        let oidc = protocol.has_clients().then(|| {
            let pattern = matcher.as_ref().and_then(Matcher::pattern);
            Arc::new(oidc::read(fields, protocol, &service_id, pattern))
        });
        let description = fields.text("description");
        let shown = || {
            let text = description.as_ref().unwrap_or(&service_id);
            text.chars().take(NAME_SHOWN).collect()
        };
        let mut service = Self {
            standing: Standing::Good,
            protocol,
            saml,
            oidc,
            id: id.unwrap_or_default(),
            name: name.unwrap_or_else(shown),
            evaluation_order: fields.order(),
            description: description.clone(),
            logo: fields.text("logo"),
            theme: fields.scalar("theme"),
            information_url: fields.web_url("informationUrl"),
            privacy_url: fields.web_url("privacyUrl"),
            response_type: response_type(fields),
            redirect_url: fields.web_url("redirectUrl"),
            logout_type: logout::logout_type(fields),
            logout_urls: logout::logout_urls(fields),
            lifetimes: lifetimes::read(fields),
            release: release::read(fields, protocol),
            access: access::read(fields),
            handlers,
            factors: sign_in_policies::factors(fields),
            username: username::read(fields, protocol),
            participation: participation::read(fields),
            proxy: proxy::read(fields, &service_id),
            expires: lifetimes::expiry(fields),
            document,
            public_key: public_key(fields),
            key: None,
            service_id,
            matcher: matcher?,
        };
        service.review(fields);
        Some(service)
    }

    /// The one SAML application that it is for, if it has its metadata.
    pub fn entity_id(&self) -> Option<&str> {
        let uploaded = self.saml.as_ref()?.metadata.uploaded()?;
        Some(&uploaded.entity_id)
    }

    /// The client id that it is for, also when it is refused.
    pub fn client_id(&self) -> Option<&str> {
        match &self.oidc {
            Some(terms) => Some(&terms.client_id),
            None if self.protocol.has_clients() => self.document["clientId"].as_str(),
            None => None,
        }
    }

    /// Of two definitions with one client id, the one with the lower value counts: the older one, as far as ids tell.
    pub(super) fn seniority(&self) -> (i64, bool) {
        (self.id, self.standing != Standing::Good)
    }

    /// Reports values that do not fit together.
    fn review(&mut self, fields: &mut Fields<'_, '_>) {
        if self.id < 0 {
            fields.error_at("id", "must be a number from 0 upwards");
        }
        // An OIDC client may send the browser there after a logout.
        if self.logout_type == LogoutType::None
            && !self.logout_urls.is_empty()
            && self.oidc.is_none()
        {
            fields.warn_at("logoutUrl", "has no effect with logoutType NONE");
        }
        if self.encrypts() && self.public_key.is_none() {
            let key = if self.username.encrypt {
                "usernameAttributeProvider"
            } else {
                "attributeReleasePolicy"
            };
            let says = "requires encryption, but publicKey is missing";
            fields.error_at(key, says);
        }
        if let Some(entity_id) = self.entity_id()
            && self.covers(entity_id) == Ok(false)
        {
            let says = format!("does not match {entity_id}, the entity id in `metadata`");
            fields.error_at("serviceId", &says);
        }
        if self.protocol == Protocol::Cas && self.service_id.contains(oidc::DETOUR) {
            let says = "is Apereo CAS's internal callback for OAuth and OIDC logins. Castor does \
                        not need it and skips this definition: delete it once Apereo CAS no \
                        longer reads it";
            fields.warn_at("serviceId", says);
            self.standing = Standing::Aside;
        }
        if let Some(terms) = &self.saml {
            self.handlers.wants_password |= saml::wants_password(terms);
            self.factors = saml::insist(fields, terms, std::mem::take(&mut self.factors));
            if let Some(pattern) = self.matcher.pattern() {
                saml::warn_of_plain_text(fields, pattern);
            }
        }
        saml::review(fields, self);
        if (self.saml.is_some() || self.oidc.is_some()) && self.proxy.may_proxy() {
            let says = "has no effect: only CAS services can proxy";
            fields.warn_at("proxyPolicy", says);
            self.proxy = ProxyPolicy::Refuse;
        }
    }

    /// The name by which definitions with the same `evaluationOrder` are sorted: as written, but in
    /// one case.
    pub(super) fn sorted_by(&self) -> String {
        match &self.document["name"] {
            serde_json::Value::String(name) => name.to_lowercase(),
            serde_json::Value::Number(name) => name.to_string(),
            _ => String::new(),
        }
    }

    /// Whether anything is encrypted for the application.
    fn encrypts(&self) -> bool {
        let encrypted =
            |policy: &super::release::ReleasePolicy| matches!(policy.choice, Choice::Encrypted(_));
        self.username.encrypt || self.release.policies.iter().any(encrypted)
    }

    /// The place of its public key, when something is encrypted for it; the code that reads files
    /// must then pass the key to [`Self::set_key`].
    pub fn wants_key(&self) -> Option<&KeyPlace> {
        self.public_key.as_ref().filter(|_| self.encrypts())
    }

    /// Sets its public key.
    pub fn set_key(&mut self, key: EncryptingKey) {
        self.key = Some(key);
    }

    fn key(&self) -> Option<&EncryptingKey> {
        self.key.as_ref()
    }

    /// What this service learns about a principal; `service` is its URL without `;jsessionid`, or its entity id. `None` when the
    /// definition cannot make a user name for this principal; treat it as a refusal.
    pub fn release(&self, principal: &User, service: &str) -> Option<Released> {
        let principal = &self.factors.duo.shown_to(self.id, principal);
        self.release
            .to(principal, &self.username, (service, self.key()), None)
    }

    /// The same for a SAML application whose metadata is known.
    pub fn release_to(&self, principal: &User, provider: &Provider<'_>) -> Option<Released> {
        let service = (&*provider.metadata.entity_id, self.key());
        self.release
            .to(principal, &self.username, service, Some(provider))
    }

    /// The protocol with which browsers come in to it.
    pub fn sign_in_protocol(&self) -> Option<SignInProtocol> {
        match self.protocol {
            // Castor's own pages have no definition, and ids below 0.
            _ if self.id < 0 => None,
            Protocol::Cas => Some(SignInProtocol::Cas),
            Protocol::Saml => Some(SignInProtocol::Saml),
            Protocol::Oidc | Protocol::OAuth => Some(SignInProtocol::Oidc),
            Protocol::Other(_) | Protocol::Unknown => None,
        }
    }

    /// Whether the definition is in force, enabled and not expired.
    pub fn is_active(&self, now: WallMs) -> bool {
        self.standing == Standing::Good
            && self.expires.is_none_or(|expires| now < expires)
            && self.access.is_enabled()
    }

    /// Whether the service may be used at all with such a request.
    pub fn is_open(&self, asking: &Asking<'_>) -> bool {
        self.is_active(asking.now) && self.access.is_open(asking)
    }

    /// Whether a principal from this handler may use this service with such a request.
    pub fn access(&self, principal: &User, handler: &str, asking: &Asking<'_>) -> Access {
        if !self.is_open(asking) {
            return Access::Closed;
        }
        match self
            .access
            .admits(principal, asking)
            .min(self.takes_sign_in(principal, handler).into())
        {
            Truth::True => Access::Granted,
            Truth::Unknown if self.access.find_unknown(principal).is_some() => Access::Unknown,
            Truth::Unknown | Truth::False => Access::Refused,
        }
    }

    /// All conditions of its rules.
    pub fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        let triggers = self.factors.trigger.iter().chain(&self.factors.bypass);
        let others = self
            .access
            .conditions()
            .into_iter()
            .chain(self.participation.conditions());
        triggers
            .flat_map(|trigger| trigger.conditions())
            .chain(others)
    }

    /// Whether an existing session is enough; otherwise the person must sign in again.
    pub fn takes_session(&self, session: &SessionFacts<'_>) -> bool {
        let wants_new =
            self.factors.force && !self.factors.wanted(session.principal, false).is_empty();
        !wants_new
            && self.takes_way_of(session.principal)
            && self.access.sso_enabled()
            && self.participation.accepts(session)
    }

    /// Whether matching a URL may need many steps.
    pub fn backtracks(&self) -> bool {
        matches!(&self.matcher, Matcher::Pattern(pattern) if pattern.backtracks())
    }

    /// Whether the URLs that it covers are decided by `serviceId` alone, as a pattern.
    pub(super) fn is_pattern(&self) -> bool {
        matches!(&self.matcher, Matcher::Pattern(_))
    }

    /// Sets of literals, in lower case: every URL that it covers contains at least one literal of
    /// each set.
    pub(super) fn needles(&self) -> Cow<'_, [Needles]> {
        let text = match &self.matcher {
            Matcher::Pattern(pattern) => return pattern.needles().into(),
            Matcher::Literal { .. } => &self.service_id,
            Matcher::Prefix { begins } => begins,
        };
        let ascii = text.bytes().take_while(u8::is_ascii);
        let literal: Vec<u8> = ascii.map(|byte| byte.to_ascii_lowercase()).collect();
        if literal.len() < 2 {
            return Vec::new().into();
        }
        vec![vec![literal]].into()
    }

    /// Whether this definition covers a service URL.
    ///
    /// # Errors
    /// [`TooHard`] when the pattern cannot be decided within its limits; treat it as a refusal.
    pub fn covers(&self, url: &str) -> Result<bool, TooHard> {
        match &self.matcher {
            Matcher::Pattern(pattern) => pattern.matches(url),
            Matcher::Literal { ignore_case: true } => Ok(self.service_id.eq_ignore_ascii_case(url)),
            Matcher::Literal { ignore_case: false } => Ok(self.service_id == url),
            Matcher::Prefix { begins } => Ok(url
                .get(..begins.len())
                .is_some_and(|begin| begin.eq_ignore_ascii_case(begins))),
        }
    }

    /// Whether the definition covers a service URL and also names its host. Then its author meant
    /// this very host, and nobody can put another one in its place.
    pub fn names_host(&self, url: &str) -> bool {
        self.covers(url) == Ok(true)
            && match &self.matcher {
                Matcher::Pattern(pattern) => pattern.names_host(url),
                Matcher::Literal { .. } => true,
                Matcher::Prefix { begins } => {
                    beginning(begins).is_some_and(|pattern| pattern.names_host(url))
                }
            }
    }

    /// Whether all URLs that it covers are on one host, which it names. For service providers, a list of entity ids is as
    /// narrow.
    pub(super) fn is_narrow(&self) -> bool {
        let is_list = self.protocol == Protocol::Saml && self.is_bounded();
        is_list
            || match &self.matcher {
                Matcher::Pattern(pattern) => pattern.has_one_host(),
                Matcher::Literal { .. } => true,
                Matcher::Prefix { begins } => {
                    beginning(begins).is_some_and(|pattern| pattern.has_one_host())
                }
            }
    }

    /// Whether it is for a protocol that Castor does not serve, or another definition has the same id.
    pub fn is_skipped(&self) -> bool {
        self.standing == Standing::Aside
    }

    /// Whether it compares URLs character by character.
    pub(super) fn is_literal(&self) -> bool {
        matches!(&self.matcher, Matcher::Literal { .. })
    }

    /// Whether its pattern covers only one URL, so that a query or another page is excluded. An entity id is never longer.
    pub fn covers_one_address(&self) -> bool {
        self.protocol == Protocol::Cas && self.is_bounded()
    }

    fn is_bounded(&self) -> bool {
        matches!(&self.matcher, Matcher::Pattern(pattern) if pattern.is_bounded())
    }

    /// Whether its applications get logout requests at their service URLs, and some of these have a
    /// host that it does not name: such an application is not told when its address is private.
    pub fn is_told_in_public_only(&self) -> bool {
        self.protocol == Protocol::Cas
            && self.logout_type == LogoutType::BackChannel
            && self.logout_urls.is_empty()
            && match &self.matcher {
                Matcher::Pattern(pattern) => pattern.leaves_host_open(),
                Matcher::Literal { .. } => false,
                Matcher::Prefix { begins } => {
                    beginning(begins).is_none_or(|pattern| pattern.leaves_host_open())
                }
            }
    }
}

/// A prefix, as a pattern that consists of literal characters only.
fn beginning(begins: &str) -> Option<Pattern> {
    Pattern::compile(&format!("\\Q{begins}\\E.*"), Extent::Full, true).ok()
}

/// Most characters of a description that is used as a name.
const NAME_SHOWN: usize = 100;

/// `name`; `None` when it is empty, which Apereo CAS takes.
fn name(fields: &mut Fields<'_, '_>) -> Option<String> {
    if fields.is_blank("name") {
        let says = "is empty: users see the description, or else serviceId";
        fields.warn_at("name", says);
        fields.ignore(&["name"]);
        return None;
    }
    fields.required_text("name", 255)
}

/// A text without the blanks at its ends, which are a typing mistake: no URL has them.
fn trimmed(fields: &mut Fields<'_, '_>, key: &str) -> Option<String> {
    let text = fields.required_text(key, super::pattern::PATTERN_MAX)?;
    let inner = text.trim();
    if inner.len() < text.len() {
        fields.warn_at(key, "begins or ends with a space, which Castor removes");
    }
    Some(inner.to_owned())
}

fn matcher(fields: &mut Fields<'_, '_>, service_id: Option<&str>) -> Option<Matcher> {
    let mut extent = Extent::Full;
    if let Some(mut strategy) = fields.object("matchingStrategy") {
        match strategy.short_class().as_str() {
            "FullRegexRegisteredServiceMatchingStrategy" => {}
            "PartialRegexRegisteredServiceMatchingStrategy" => extent = Extent::Part,
            "LiteralRegisteredServiceMatchingStrategy" => {
                let ignore_case = strategy.flag("caseInsensitive", false);
                strategy.finish(Unknown::Refuse);
                if service_id.is_some_and(|id| id.starts_with('^') || id.contains(".*")) {
                    let says = "looks like a pattern and is compared literally";
                    fields.warn_at("serviceId", says);
                }
                return Some(Matcher::Literal { ignore_case });
            }
            "StartsWithRegisteredServiceMatchingStrategy" => {
                let begins = strategy.required_text("expectedUrl", super::pattern::PATTERN_MAX);
                strategy.finish(Unknown::Refuse);
                return begins.map(|begins| Matcher::Prefix { begins });
            }
            other => strategy.unsupported_class(
                other,
                "supported are FullRegex, PartialRegex, Literal and \
                 StartsWithRegisteredServiceMatchingStrategy",
            ),
        }
        strategy.finish(Unknown::Refuse);
    }
    match Pattern::compile(service_id?, extent, true) {
        Ok(pattern) => Some(Matcher::Pattern(pattern)),
        Err(e) => {
            fields.error_at("serviceId", &e.0);
            None
        }
    }
}

/// `publicKey`
fn public_key(fields: &mut Fields<'_, '_>) -> Option<KeyPlace> {
    let mut key = fields.object("publicKey")?;
    let line = key.line("location");
    let algorithm = key.text("algorithm");
    if algorithm.is_some_and(|name| !name.eq_ignore_ascii_case("RSA")) {
        key.error_at("algorithm", "must be RSA");
    }
    let location = key.text("location");
    key.finish(Unknown::Refuse);
    let location = location?;
    let Some(path) = reader::path_of(&location) else {
        let says = "publicKey.location must name a file, such as file:/etc/castor/keys/app.pem";
        fields.error_at("publicKey", says);
        return None;
    };
    Some(KeyPlace {
        path: path.to_owned(),
        line,
    })
}

fn response_type(fields: &mut Fields<'_, '_>) -> Option<ResponseType> {
    let text = fields.text("responseType")?;
    let parsed = ResponseType::parse(&text);
    if parsed.is_none() {
        fields.error_at("responseType", "must be REDIRECT, POST or HEADER");
    }
    parsed
}

#[cfg(test)]
mod tests;
