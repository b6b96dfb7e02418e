//! One registered service, read from a JSON definition in the format of Apereo CAS.
//!
//! Existing definitions work unchanged or are refused with a message. A setting that Castor does not
//! support and that would change who gets in or what is released is an error with line and key. A
//! setting that only changes the appearance, or no longer has a meaning, is a warning. Castor also
//! notes which URLs a refused or skipped definition covers: see [`DefinitionStatus`]. Nothing here reads
//! files.

mod access;
mod consent;
mod datetime;
mod document;
mod lifetimes;
mod login_policies;
mod logout;
mod oidc;
mod participation;
mod protocol;
mod proxy;
mod reader;
mod release;
mod saml;
mod status;
mod username;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use castor_proto::ids::WallMs;

use super::access::{AccessDecision, AccessRequest, AccessStrategy};
use super::factor_policy::FactorPolicy;
use super::handlers::HandlerPolicy;
use super::json::{self, JsonError, JsonNode};
use super::key::ServicePublicKey;
use super::oidc::OidcClientSettings;
use super::participation::{SessionFacts, SsoParticipation};
use super::pattern::{LiteralSet, MatchMode, Pattern, UndecidableMatchError};
use super::proxy::ProxyPolicy;
use super::release::{
    AttributeRelease, AttributeSelection, ReleasedAttributes, RequestingSp, UsernameProvider,
};
use super::rules::{AttributeCondition, Truth};
use super::saml::SpSettings;
use castor_config::types::AccessProtocol;
use castor_user::User;
use castor_util::text::look_alike_hint;
use reader::{FieldReader, UnknownKeys};

pub use document::{DefinitionOutline, mask_secrets, to_json_with_secrets};
pub use lifetimes::ServiceLifetimes;
pub use logout::LogoutType;
pub use protocol::ServiceProtocol;
pub use reader::{DefinitionDiagnostic, DefinitionReport};
pub use saml::FEDERATION_POLICY;
pub use status::DefinitionStatus;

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
enum ServiceMatcher {
    Pattern(Pattern),
    Literal { ignore_case: bool },
    Prefix { prefix: String },
}

impl ServiceMatcher {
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
    pub status: DefinitionStatus,
    /// The protocol of its applications.
    pub protocol: ServiceProtocol,
    /// The terms for service providers; there are some when it is in force and for SAML 2.
    pub saml: Option<Arc<SpSettings>>,
    /// The terms for clients; there are some when it is in force and for OpenID Connect or OAuth 2.
    pub oidc: Option<Arc<OidcClientSettings>>,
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
    pub lifetimes: ServiceLifetimes,
    /// What the application learns.
    pub release: AttributeRelease,
    /// Who gets in.
    pub access: AccessStrategy,
    /// The handlers whose people may use it.
    pub handlers: HandlerPolicy,
    /// The second factors that it wants.
    pub factors: FactorPolicy,
    /// The user name that the application gets.
    pub username: UsernameProvider,
    /// Whether an existing session is enough.
    pub participation: SsoParticipation,
    /// Whether it may proxy.
    pub proxy: ProxyPolicy,
    /// The time from which it is refused.
    pub expires: Option<WallMs>,
    /// The definition as it was written, including keys without effect here, without secrets.
    pub document: serde_json::Value,
    public_key: Option<PublicKeyLocation>,
    key: Option<ServicePublicKey>,
    matcher: ServiceMatcher,
}

impl fmt::Debug for RegisteredService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegisteredService({}, {:?})", self.id, self.name)
    }
}

/// Where an application's public key is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKeyLocation {
    /// Absolute path of the file.
    pub path: String,
    /// The line of the definition that names it.
    pub line: u32,
}

/// Whether Apereo CAS would run a text as a script.
fn is_script(text: &str) -> bool {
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
                .any(|extension| text.ends_with(extension)))
}

impl RegisteredService {
    /// Reads a definition that is to be in force; errors and warnings go to `report`.
    ///
    /// Returns `None` when the report has errors, and for an application that uses another protocol.
    pub fn parse(text: &str, report: &mut DefinitionReport) -> Option<Self> {
        Self::parse_lenient(text, report)
            .filter(|service| service.status == DefinitionStatus::Valid)
    }

    /// Reads a definition as far as possible; its standing says whether it can be used. `None` when
    /// the URLs that it covers cannot be found out.
    pub fn parse_lenient(text: &str, report: &mut DefinitionReport) -> Option<Self> {
        Self::from_parse_result(text, &json::parse(text), report)
    }

    /// The same for a text that was parsed elsewhere.
    pub(super) fn from_parse_result(
        text: &str,
        parsed: &Result<JsonNode, JsonError>,
        report: &mut DefinitionReport,
    ) -> Option<Self> {
        match parsed {
            Ok(node) => Self::from_document(node, report),
            Err(e) => {
                let line = text.lines().nth(e.line.saturating_sub(1) as usize);
                let hint = look_alike_hint(line.unwrap_or_default());
                report.error(e.line, "", &format!("{}{hint}", e.message));
                Self::from_malformed(text)
            }
        }
    }

    /// The replacement for a definition whose text is broken; `None` when the URLs that it covers cannot
    /// be found out.
    pub(super) fn from_malformed(text: &str) -> Option<Self> {
        status::placeholder_from_text(text)
    }

    /// Reads a parsed definition, in JSON or another format with the same structure.
    pub(super) fn from_document(node: &JsonNode, report: &mut DefinitionReport) -> Option<Self> {
        document::warn_of_duplicate_keys(node, "", report);
        let mut fields = FieldReader::from_document(node, report)?;
        let class = fields.class().unwrap_or_default();
        let protocol = ServiceProtocol::from_class(&class);
        if let ServiceProtocol::Unsupported(protocol_name) = protocol {
            fields.warn_at("@class", &protocol::skipped_message(protocol_name));
            fields.ignore_rest();
            return status::placeholder_from_json(node, DefinitionStatus::Skipped, protocol);
        }
        if protocol == ServiceProtocol::Unknown {
            fields.error_at("@class", &protocol::unknown_class_message(&class));
            fields.ignore_rest();
            return status::placeholder_from_json(node, DefinitionStatus::Rejected, protocol);
        }
        if class.starts_with("org.jasig.") {
            fields.warn_at("@class", protocol::legacy_class_message(protocol));
        }
        let service = Self::from_fields(&mut fields, document::to_masked_json(node), protocol);
        fields.finish(UnknownKeys::RejectPolicies);
        report.sort();
        if report.errors.is_empty() {
            return service;
        }
        status::placeholder_from_json(node, DefinitionStatus::Rejected, protocol)
    }

    fn from_fields(
        fields: &mut FieldReader<'_, '_>,
        document: serde_json::Value,
        protocol: ServiceProtocol,
    ) -> Option<Self> {
        let saml = (protocol == ServiceProtocol::Saml).then(|| Arc::new(saml::read(fields)));
        let handlers = login_policies::read(fields);
        let id = fields.required_number("id");
        let name = read_name(fields);
        let service_id = read_trimmed(fields, "serviceId");
        let matcher = read_matcher(fields, service_id.as_deref());
        let service_id = service_id.unwrap_or_default();
        let oidc = protocol.has_clients().then(|| {
            let pattern = matcher.as_ref().and_then(ServiceMatcher::pattern);
            Arc::new(oidc::read(fields, protocol, &service_id, pattern))
        });
        let description = fields.text("description");
        let fallback_name = || {
            let text = description.as_ref().unwrap_or(&service_id);
            text.chars().take(MAX_FALLBACK_NAME_CHARS).collect()
        };
        let mut service = Self {
            status: DefinitionStatus::Valid,
            protocol,
            saml,
            oidc,
            id: id.unwrap_or_default(),
            name: name.unwrap_or_else(fallback_name),
            evaluation_order: fields.evaluation_order(),
            description: description.clone(),
            logo: fields.text("logo"),
            theme: fields.scalar("theme"),
            information_url: fields.web_url("informationUrl"),
            privacy_url: fields.web_url("privacyUrl"),
            response_type: read_response_type(fields),
            redirect_url: fields.web_url("redirectUrl"),
            logout_type: logout::read_type(fields),
            logout_urls: logout::read_urls(fields),
            lifetimes: lifetimes::read(fields),
            release: release::read(fields, protocol),
            access: access::read(fields),
            handlers,
            factors: login_policies::read_mfa_policy(fields),
            username: username::read(fields, protocol),
            participation: participation::read(fields),
            proxy: proxy::read(fields, &service_id),
            expires: lifetimes::read_expiry(fields),
            document,
            public_key: read_public_key(fields),
            key: None,
            service_id,
            matcher: matcher?,
        };
        service.check_consistency(fields);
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
            Some(settings) => Some(&settings.client_id),
            None if self.protocol.has_clients() => self.document["clientId"].as_str(),
            None => None,
        }
    }

    /// Of two definitions with one client id, the one with the lower value counts: the older one, as far as ids tell.
    pub(super) fn client_precedence(&self) -> (i64, bool) {
        (self.id, self.status != DefinitionStatus::Valid)
    }

    /// Reports values that do not fit together.
    fn check_consistency(&mut self, fields: &mut FieldReader<'_, '_>) {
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
        if self.uses_encryption() && self.public_key.is_none() {
            let key = if self.username.encrypt {
                "usernameAttributeProvider"
            } else {
                "attributeReleasePolicy"
            };
            let message = "requires encryption, but publicKey is missing";
            fields.error_at(key, message);
        }
        if let Some(entity_id) = self.entity_id()
            && self.matches(entity_id) == Ok(false)
        {
            let message = format!("does not match {entity_id}, the entity id in `metadata`");
            fields.error_at("serviceId", &message);
        }
        if self.protocol == ServiceProtocol::Cas
            && self.service_id.contains(oidc::APEREO_CALLBACK_PATH)
        {
            let message = "is Apereo CAS's internal callback for OAuth and OIDC logins. Castor does \
                        not need it and skips this definition: delete it once Apereo CAS no \
                        longer reads it";
            fields.warn_at("serviceId", message);
            self.status = DefinitionStatus::Skipped;
        }
        if let Some(settings) = &self.saml {
            self.handlers.requires_password |= saml::requires_password(settings);
            self.factors =
                saml::require_asserted_factors(fields, settings, std::mem::take(&mut self.factors));
            if let Some(pattern) = self.matcher.pattern() {
                saml::warn_of_unescaped_entity_id(fields, pattern);
            }
        }
        saml::check_release(fields, self);
        if (self.saml.is_some() || self.oidc.is_some()) && self.proxy.may_proxy() {
            let message = "has no effect: only CAS services can proxy";
            fields.warn_at("proxyPolicy", message);
            self.proxy = ProxyPolicy::Refuse;
        }
    }

    /// The name by which definitions with the same `evaluationOrder` are sorted: as written, but in
    /// one case.
    pub(super) fn sort_name(&self) -> String {
        match &self.document["name"] {
            serde_json::Value::String(name) => name.to_lowercase(),
            serde_json::Value::Number(name) => name.to_string(),
            _ => String::new(),
        }
    }

    /// Whether anything is encrypted for the application.
    fn uses_encryption(&self) -> bool {
        let encrypted = |policy: &super::release::ReleasePolicy| {
            matches!(policy.selection, AttributeSelection::Encrypted(_))
        };
        self.username.encrypt || self.release.policies.iter().any(encrypted)
    }

    /// The place of its public key, when something is encrypted for it; the code that reads files
    /// must then pass the key to [`Self::set_key`].
    pub fn required_key(&self) -> Option<&PublicKeyLocation> {
        self.public_key.as_ref().filter(|_| self.uses_encryption())
    }

    /// Sets its public key.
    pub fn set_key(&mut self, key: ServicePublicKey) {
        self.key = Some(key);
    }

    fn key(&self) -> Option<&ServicePublicKey> {
        self.key.as_ref()
    }

    /// What this service learns about a principal; `service` is its URL without `;jsessionid`, or its entity id. `None` when the
    /// definition cannot make a user name for this principal; treat it as a refusal.
    pub fn release(&self, principal: &User, service: &str) -> Option<ReleasedAttributes> {
        let principal = &self.factors.duo.apply_phantom_mode(self.id, principal);
        self.release
            .release_to(principal, &self.username, (service, self.key()), None)
    }

    /// The same for a SAML application whose metadata is known.
    pub fn release_to_sp(
        &self,
        principal: &User,
        provider: &RequestingSp<'_>,
    ) -> Option<ReleasedAttributes> {
        let service = (&*provider.metadata.entity_id, self.key());
        self.release
            .release_to(principal, &self.username, service, Some(provider))
    }

    /// The protocol with which browsers come in to it.
    pub fn login_protocol(&self) -> Option<AccessProtocol> {
        match self.protocol {
            // Castor's own pages have no definition, and ids below 0.
            _ if self.id < 0 => None,
            ServiceProtocol::Cas => Some(AccessProtocol::Cas),
            ServiceProtocol::Saml => Some(AccessProtocol::Saml),
            ServiceProtocol::Oidc | ServiceProtocol::OAuth => Some(AccessProtocol::Oidc),
            ServiceProtocol::Unsupported(_) | ServiceProtocol::Unknown => None,
        }
    }

    /// Whether the definition is in force, enabled and not expired.
    pub fn is_active(&self, now: WallMs) -> bool {
        self.status == DefinitionStatus::Valid
            && self.expires.is_none_or(|expires| now < expires)
            && self.access.is_enabled()
    }

    /// Whether the service may be used at all with such a request.
    pub fn allows_request(&self, request: &AccessRequest<'_>) -> bool {
        self.is_active(request.now) && self.access.allows_request(request)
    }

    /// Whether a principal from this handler may use this service with such a request.
    pub fn check_access(
        &self,
        principal: &User,
        handler: &str,
        request: &AccessRequest<'_>,
    ) -> AccessDecision {
        if !self.allows_request(request) {
            return AccessDecision::Closed;
        }
        match self
            .access
            .evaluate(principal, request)
            .min(self.accepts_login(principal, handler).into())
        {
            Truth::True => AccessDecision::Granted,
            Truth::Unknown if self.access.find_unknown(principal).is_some() => {
                AccessDecision::Unknown
            }
            Truth::Unknown | Truth::False => AccessDecision::Denied,
        }
    }

    /// All conditions of its rules.
    pub fn conditions(&self) -> impl Iterator<Item = AttributeCondition<'_>> {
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
    pub fn accepts_session(&self, session: &SessionFacts<'_>) -> bool {
        let forces_login = self.factors.force
            && !self
                .factors
                .required_factors(session.principal, false)
                .is_empty();
        !forces_login
            && self.accepts_method_of(session.principal)
            && self.access.sso_enabled()
            && self.participation.accepts(session)
    }

    /// Whether matching a URL may need many steps.
    pub fn backtracks(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(pattern) if pattern.backtracks())
    }

    /// Whether the URLs that it covers are decided by `serviceId` alone, as a pattern.
    pub(super) fn is_pattern(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(_))
    }

    /// Sets of literals, in lower case: every URL that it covers contains at least one literal of
    /// each set.
    pub(super) fn required_literals(&self) -> Cow<'_, [LiteralSet]> {
        let text = match &self.matcher {
            ServiceMatcher::Pattern(pattern) => return pattern.required_literals().into(),
            ServiceMatcher::Literal { .. } => &self.service_id,
            ServiceMatcher::Prefix { prefix } => prefix,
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
    /// [`UndecidableMatchError`] when the pattern cannot be decided within its limits; treat it as a refusal.
    pub fn matches(&self, url: &str) -> Result<bool, UndecidableMatchError> {
        match &self.matcher {
            ServiceMatcher::Pattern(pattern) => pattern.matches(url),
            ServiceMatcher::Literal { ignore_case: true } => {
                Ok(self.service_id.eq_ignore_ascii_case(url))
            }
            ServiceMatcher::Literal { ignore_case: false } => Ok(self.service_id == url),
            ServiceMatcher::Prefix { prefix } => Ok(url
                .get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix))),
        }
    }

    /// Whether the definition covers a service URL and also names its host. Then its author meant
    /// this very host, and nobody can put another one in its place.
    pub fn pins_host(&self, url: &str) -> bool {
        self.matches(url) == Ok(true)
            && match &self.matcher {
                ServiceMatcher::Pattern(pattern) => pattern.pins_host(url),
                ServiceMatcher::Literal { .. } => true,
                ServiceMatcher::Prefix { prefix } => {
                    prefix_pattern(prefix).is_some_and(|pattern| pattern.pins_host(url))
                }
            }
    }

    /// Whether all URLs that it covers are on one host, which it names. For service providers, a list of entity ids is as
    /// narrow.
    pub(super) fn is_single_host(&self) -> bool {
        let is_list = self.protocol == ServiceProtocol::Saml && self.is_bounded();
        is_list
            || match &self.matcher {
                ServiceMatcher::Pattern(pattern) => pattern.is_single_host(),
                ServiceMatcher::Literal { .. } => true,
                ServiceMatcher::Prefix { prefix } => {
                    prefix_pattern(prefix).is_some_and(|pattern| pattern.is_single_host())
                }
            }
    }

    /// Whether it is for a protocol that Castor does not serve, or another definition has the same id.
    pub fn is_skipped(&self) -> bool {
        self.status == DefinitionStatus::Skipped
    }

    /// Whether it compares URLs character by character.
    pub(super) fn is_literal(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Literal { .. })
    }

    /// Whether its pattern covers only one URL, so that a query or another page is excluded. An entity id is never longer.
    pub fn matches_single_url(&self) -> bool {
        self.protocol == ServiceProtocol::Cas && self.is_bounded()
    }

    fn is_bounded(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(pattern) if pattern.is_bounded())
    }

    /// Whether its applications get logout requests at their service URLs, and some of these have a
    /// host that it does not name: such an application is not told when its address is private.
    pub fn has_unpinned_logout_host(&self) -> bool {
        self.protocol == ServiceProtocol::Cas
            && self.logout_type == LogoutType::BackChannel
            && self.logout_urls.is_empty()
            && match &self.matcher {
                ServiceMatcher::Pattern(pattern) => pattern.leaves_host_open(),
                ServiceMatcher::Literal { .. } => false,
                ServiceMatcher::Prefix { prefix } => {
                    prefix_pattern(prefix).is_none_or(|pattern| pattern.leaves_host_open())
                }
            }
    }
}

/// A prefix, as a pattern that consists of literal characters only.
fn prefix_pattern(prefix: &str) -> Option<Pattern> {
    Pattern::compile(&format!("\\Q{prefix}\\E.*"), MatchMode::Full, true).ok()
}

/// Most characters of a description that is used as a name.
const MAX_FALLBACK_NAME_CHARS: usize = 100;

/// `name`; `None` when it is empty, which Apereo CAS takes.
fn read_name(fields: &mut FieldReader<'_, '_>) -> Option<String> {
    if fields.is_blank("name") {
        let message = "is empty: users see the description, or else serviceId";
        fields.warn_at("name", message);
        fields.ignore(&["name"]);
        return None;
    }
    fields.required_text("name", 255)
}

/// A text without the blanks at its ends, which are a typing mistake: no URL has them.
fn read_trimmed(fields: &mut FieldReader<'_, '_>, key: &str) -> Option<String> {
    let text = fields.required_text(key, super::pattern::MAX_PATTERN_BYTES)?;
    let trimmed = text.trim();
    if trimmed.len() < text.len() {
        fields.warn_at(key, "begins or ends with a space, which Castor removes");
    }
    Some(trimmed.to_owned())
}

fn read_matcher(
    fields: &mut FieldReader<'_, '_>,
    service_id: Option<&str>,
) -> Option<ServiceMatcher> {
    let mut extent = MatchMode::Full;
    if let Some(mut strategy) = fields.object("matchingStrategy") {
        match strategy.short_class().as_str() {
            "FullRegexRegisteredServiceMatchingStrategy" => {}
            "PartialRegexRegisteredServiceMatchingStrategy" => extent = MatchMode::Partial,
            "LiteralRegisteredServiceMatchingStrategy" => {
                let ignore_case = strategy.flag("caseInsensitive", false);
                strategy.finish(UnknownKeys::Reject);
                if service_id.is_some_and(|id| id.starts_with('^') || id.contains(".*")) {
                    let message = "looks like a pattern and is compared literally";
                    fields.warn_at("serviceId", message);
                }
                return Some(ServiceMatcher::Literal { ignore_case });
            }
            "StartsWithRegisteredServiceMatchingStrategy" => {
                let prefix =
                    strategy.required_text("expectedUrl", super::pattern::MAX_PATTERN_BYTES);
                strategy.finish(UnknownKeys::Reject);
                return prefix.map(|prefix| ServiceMatcher::Prefix { prefix });
            }
            other => strategy.unsupported_class(
                other,
                "supported are FullRegex, PartialRegex, Literal and \
                 StartsWithRegisteredServiceMatchingStrategy",
            ),
        }
        strategy.finish(UnknownKeys::Reject);
    }
    match Pattern::compile(service_id?, extent, true) {
        Ok(pattern) => Some(ServiceMatcher::Pattern(pattern)),
        Err(e) => {
            fields.error_at("serviceId", &e.0);
            None
        }
    }
}

/// `publicKey`
fn read_public_key(fields: &mut FieldReader<'_, '_>) -> Option<PublicKeyLocation> {
    let mut key = fields.object("publicKey")?;
    let line = key.line("location");
    let algorithm = key.text("algorithm");
    if algorithm.is_some_and(|name| !name.eq_ignore_ascii_case("RSA")) {
        key.error_at("algorithm", "must be RSA");
    }
    let location = key.text("location");
    key.finish(UnknownKeys::Reject);
    let location = location?;
    let Some(path) = reader::local_path(&location) else {
        let message = "publicKey.location must name a file, such as file:/etc/castor/keys/app.pem";
        fields.error_at("publicKey", message);
        return None;
    };
    Some(PublicKeyLocation {
        path: path.to_owned(),
        line,
    })
}

fn read_response_type(fields: &mut FieldReader<'_, '_>) -> Option<ResponseType> {
    let text = fields.text("responseType")?;
    let parsed = ResponseType::parse(&text);
    if parsed.is_none() {
        fields.error_at("responseType", "must be REDIRECT, POST or HEADER");
    }
    parsed
}

#[cfg(test)]
mod tests;
