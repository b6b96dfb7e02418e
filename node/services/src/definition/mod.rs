//! Parses a service definition in the JSON format of Apereo CAS.
//!
//! An existing definition either works unchanged or is rejected with a message. An unsupported
//! setting that affects access or attribute release is an error, reported with its line and key. A
//! cosmetic or obsolete setting is a warning. A rejected or skipped definition still records which
//! URLs it matches; see [`DefinitionStatus`]. This module does no file I/O.

mod access;
mod consent;
mod datetime;
mod document;
mod fields;
mod lifetimes;
mod login_policies;
mod logout;
mod matcher;
mod oidc;
mod participation;
mod placement;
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

use super::access::{AccessDecision, AccessRequest, AccessStrategy};
use super::factor_policy::FactorPolicy;
use super::handlers::HandlerPolicy;
use super::json::{self, JsonError, JsonNode};
use super::key::ServicePublicKey;
use super::last_use::LastUse;
use super::oidc::OidcClientSettings;
use super::participation::{SessionFacts, SsoParticipation};
use super::pattern::{LiteralSet, UndecidableMatchError};
use super::proxy::ProxyPolicy;
use super::release::{
    AttributeRelease, AttributeSelection, ReleasedAttributes, RequestingSp, UsernameProvider,
};
use super::rules::{AttributeCondition, Truth};
use super::saml::SpSettings;
use castor_config::types::AccessProtocol;
use castor_oidc::claims::ClaimMapping;
use castor_proto::time::WallMs;
use castor_user::User;
use castor_util::text::look_alike_hint;
use matcher::{ServiceMatcher, prefix_pattern, read_matcher};
use reader::{FieldReader, ReadLog, UnknownKeys};

pub use document::{DefinitionOutline, mask_secrets, to_json_with_secrets};
pub use lifetimes::ServiceLifetimes;
pub use logout::LogoutType;
pub use protocol::ServiceProtocol;
pub use reader::{DefinitionDiagnostic, DefinitionReport};
pub use saml::FEDERATION_POLICY;
pub use status::DefinitionStatus;

/// How the ticket is sent to the service.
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
    /// Parses the `method` parameter or a definition's `responseType`, ignoring case.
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

/// A registered service.
#[derive(Clone)]
pub struct RegisteredService {
    /// Whether the definition is usable, or only keeps other definitions from serving its URLs.
    pub status: DefinitionStatus,
    /// The protocol that the service uses.
    pub protocol: ServiceProtocol,
    /// The SP settings. Present in a valid SAML 2 definition.
    pub saml: Option<Arc<SpSettings>>,
    /// The client settings. Present in a valid OIDC or OAuth 2 definition.
    pub oidc: Option<Arc<OidcClientSettings>>,
    /// The unique id of the definition.
    pub id: i64,
    /// The display name, at most 255 bytes if set in the definition. Defaults to the description or
    /// the pattern.
    pub name: String,
    /// The pattern as written, for service URLs or for entity ids.
    pub service_id: String,
    /// Definitions with lower numbers are tried first.
    pub evaluation_order: i32,
    /// Shown on the login page.
    pub description: Option<String>,
    /// The image on the login page: an https URL or a path below `/cas`.
    pub logo: Option<String>,
    /// The theme of the login pages, one of `web.themes`.
    pub theme: Option<String>,
    /// Link to more information about the service.
    pub information_url: Option<String>,
    /// Link to a privacy statement.
    pub privacy_url: Option<String>,
    /// How the ticket is sent by default; a request's `method` has priority.
    pub response_type: Option<ResponseType>,
    /// Replaces the service URL as the target of the redirect.
    pub redirect_url: Option<String>,
    /// How the service is notified of a logout.
    pub logout_type: LogoutType,
    /// Where logout requests are sent instead of the service URL.
    pub logout_urls: Vec<String>,
    /// Ticket lifetimes that override the defaults.
    pub lifetimes: ServiceLifetimes,
    /// Which attributes the service receives.
    pub release: AttributeRelease,
    /// Who may use the service.
    pub access: AccessStrategy,
    /// The authentication handlers that the service accepts.
    pub handlers: HandlerPolicy,
    /// The MFA requirements.
    pub factors: FactorPolicy,
    /// Produces the user name that the service receives.
    pub username: UsernameProvider,
    /// When the service accepts an existing SSO session.
    pub participation: SsoParticipation,
    /// Whether the service may proxy.
    pub proxy: ProxyPolicy,
    /// When the definition expires.
    pub expires: Option<WallMs>,
    /// The definition as written, including ignored keys, with secrets masked.
    pub document: serde_json::Value,
    /// When access to the service was last granted.
    pub last_use: LastUse,
    /// The warnings about names that match nothing, from [`crate::names`].
    pub(crate) name_warnings: Vec<DefinitionDiagnostic>,
    key_location: Option<PublicKeyLocation>,
    key: Option<ServicePublicKey>,
    matcher: ServiceMatcher,
}

impl fmt::Debug for RegisteredService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegisteredService({}, {:?})", self.id, self.name)
    }
}

/// The location of a service's public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKeyLocation {
    /// Absolute path of the file.
    pub path: String,
    /// The line of the definition that names it.
    pub line: u32,
}

/// Returns whether Apereo CAS would run this value as a script.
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
    /// Parses a definition, and adds errors and warnings to `report`.
    ///
    /// Returns `None` if there are errors or the protocol is not supported.
    pub fn parse(text: &str, report: &mut DefinitionReport) -> Option<Self> {
        Self::parse_lenient(text, report)
            .filter(|service| service.status == DefinitionStatus::Valid)
    }

    /// Parses as much of a definition as possible. Its `status` shows whether it is usable. Returns
    /// `None` if the URLs that it matches cannot be determined.
    pub fn parse_lenient(text: &str, report: &mut DefinitionReport) -> Option<Self> {
        Self::from_parse_result(text, &json::parse(text), report)
    }

    /// Like `parse_lenient`, for text that has already been through a parser.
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

    /// Builds a placeholder for a definition with a syntax error. Returns `None` if the URLs that
    /// it matches cannot be determined.
    pub(super) fn from_malformed(text: &str) -> Option<Self> {
        status::placeholder_from_text(text)
    }

    /// Reads a parsed definition, in JSON or another format with the same structure.
    pub(super) fn from_document(node: &JsonNode, report: &mut DefinitionReport) -> Option<Self> {
        let mut log = ReadLog::default();
        let mut fields = FieldReader::from_document(node, report, &mut log)?;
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
        placement::check(node, &log, report);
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
            last_use: LastUse::default(),
            name_warnings: Vec::new(),
            key_location: read_public_key(fields),
            key: None,
            service_id,
            matcher: matcher?,
        };
        service.derive_rule_attributes(&ClaimMapping::default());
        access::warn_of_undecidable_rules(fields, &service);
        service.check_consistency(fields);
        Some(service)
    }

    /// Returns the SP's entity id, if the definition embeds its metadata.
    pub fn entity_id(&self) -> Option<&str> {
        let uploaded = self.saml.as_ref()?.metadata.uploaded()?;
        Some(&uploaded.entity_id)
    }

    /// Returns the client id, even if the definition was rejected.
    pub fn client_id(&self) -> Option<&str> {
        match &self.oidc {
            Some(settings) => Some(&settings.client_id),
            None if self.protocol.has_clients() => self.document["clientId"].as_str(),
            None => None,
        }
    }

    /// Orders definitions that share a client id. The lowest value wins, which is the oldest if ids
    /// are assigned in order.
    pub(super) fn client_precedence(&self) -> (i64, bool) {
        (self.id, self.status != DefinitionStatus::Valid)
    }

    /// Reports settings that contradict each other.
    fn check_consistency(&mut self, fields: &mut FieldReader<'_, '_>) {
        if self.id < 0 {
            fields.error_at("id", "must be a number from 0 upwards");
        }
        // OIDC clients are exempt, because they also use `logoutUrl` for post-logout redirects.
        if self.logout_type == LogoutType::None
            && !self.logout_urls.is_empty()
            && self.oidc.is_none()
        {
            fields.warn_at("logoutUrl", "has no effect with logoutType NONE");
        }
        if self.uses_encryption() && self.key_location.is_none() {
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

    /// Returns the lowercase name, which orders definitions with the same `evaluationOrder`.
    pub(super) fn sort_name(&self) -> String {
        match &self.document["name"] {
            serde_json::Value::String(name) => name.to_lowercase(),
            serde_json::Value::Number(name) => name.to_string(),
            _ => String::new(),
        }
    }

    fn uses_encryption(&self) -> bool {
        let encrypted = |policy: &super::release::ReleasePolicy| {
            matches!(policy.selection, AttributeSelection::Encrypted(_))
        };
        self.username.encrypt || self.release.policies.iter().any(encrypted)
    }

    /// Returns the location of the public key, if the service uses encryption. The caller must load
    /// the key and pass it to [`Self::set_key`].
    pub fn required_key(&self) -> Option<&PublicKeyLocation> {
        self.key_location
            .as_ref()
            .filter(|_| self.uses_encryption())
    }

    /// Sets the service's public key.
    pub fn set_key(&mut self, key: ServicePublicKey) {
        self.key = Some(key);
    }

    fn key(&self) -> Option<&ServicePublicKey> {
        self.key.as_ref()
    }

    /// Returns the user name and attributes that this service receives. `service` is its URL
    /// without `;jsessionid`, or its entity id. Returns `None` if no user name can be produced, in
    /// which case the caller must deny access.
    pub fn release(&self, principal: &User, service: &str) -> Option<ReleasedAttributes> {
        let principal = &self.factors.duo.apply_phantom_mode(self.id, principal);
        self.release
            .release_to(principal, &self.username, service, self.key(), None)
    }

    /// Like `release`, for an SP whose metadata is known.
    pub fn release_to_sp(
        &self,
        principal: &User,
        provider: &RequestingSp<'_>,
    ) -> Option<ReleasedAttributes> {
        let service = &provider.metadata.entity_id;
        self.release.release_to(
            principal,
            &self.username,
            service,
            self.key(),
            Some(provider),
        )
    }

    /// Returns the protocol that browsers use to log in to this service.
    pub fn login_protocol(&self) -> Option<AccessProtocol> {
        match self.protocol {
            // Castor's own pages have negative ids and no definition.
            _ if self.id < 0 => None,
            ServiceProtocol::Cas => Some(AccessProtocol::Cas),
            ServiceProtocol::Saml => Some(AccessProtocol::Saml),
            ServiceProtocol::Oidc | ServiceProtocol::OAuth => Some(AccessProtocol::Oidc),
            ServiceProtocol::Unsupported(_) | ServiceProtocol::Unknown => None,
        }
    }

    /// Returns whether the definition is valid, enabled and not expired.
    pub fn is_active(&self, now: WallMs) -> bool {
        self.status == DefinitionStatus::Valid
            && self.expires.is_none_or(|expires| now < expires)
            && self.access.is_enabled()
    }

    /// Returns whether the service is active and allows this request, regardless of the user.
    pub fn allows_request(&self, request: &AccessRequest<'_>) -> bool {
        self.is_active(request.now) && self.access.allows_request(request)
    }

    /// Decides whether a user who was authenticated by `handler` may use this service.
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

    /// Returns the attribute conditions of all policies.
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

    /// Returns whether the service accepts an existing session. If not, the user must log in again.
    pub fn accepts_session(&self, session: &SessionFacts<'_>) -> bool {
        let forces_login = self.factors.force_login
            && !self.factors.required_factors(session.principal).is_empty();
        !forces_login
            && self.accepts_method_of(session.principal)
            && self.access.sso_enabled()
            && self.participation.accepts(session)
    }

    /// Returns whether the pattern needs the backtracking engine, which can be slow.
    pub fn backtracks(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(pattern) if pattern.backtracks())
    }

    /// Returns whether `serviceId` is matched as a regular expression.
    pub(super) fn is_pattern(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(_))
    }

    /// Returns sets of lowercase literals. Every matching URL contains at least one literal from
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

    /// Returns whether this definition matches a service URL.
    ///
    /// # Errors
    /// Returns [`UndecidableMatchError`] if matching exceeds its limits. The caller must then deny
    /// access.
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

    /// Returns whether the definition matches `url` and spells out its host, so that an attacker
    /// cannot substitute another host.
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

    /// Returns whether all matching URLs are on one literal host. For SPs, a list of entity ids
    /// also qualifies.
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

    /// Returns whether the definition is skipped, because of an unsupported protocol or a duplicate
    /// id.
    pub fn is_skipped(&self) -> bool {
        self.status == DefinitionStatus::Skipped
    }

    /// Returns whether `serviceId` is matched as a literal string.
    pub(super) fn is_literal(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Literal { .. })
    }

    /// Returns whether a CAS pattern matches only a fixed URL, and so excludes queries and other
    /// pages. For entity ids that is normal.
    pub(super) fn matches_single_url(&self) -> bool {
        self.protocol == ServiceProtocol::Cas && self.is_bounded()
    }

    fn is_bounded(&self) -> bool {
        matches!(&self.matcher, ServiceMatcher::Pattern(pattern) if pattern.is_bounded())
    }

    /// Returns whether logout requests go to service URLs whose host the pattern leaves open. Such
    /// requests are not sent to private addresses.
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

/// The length to which a description or pattern is truncated when it is used as the name.
const MAX_FALLBACK_NAME_CHARS: usize = 100;

/// Reads `name`. Returns `None` if it is empty, which Apereo CAS allows.
fn read_name(fields: &mut FieldReader<'_, '_>) -> Option<String> {
    if fields.is_blank("name") {
        let message = "is empty: users see the description, or else serviceId";
        fields.warn_at("name", message);
        fields.ignore(&["name"]);
        return None;
    }
    fields.required_text("name", 255)
}

/// Reads a string and trims it. No URL has surrounding spaces, so they are a typo.
fn read_trimmed(fields: &mut FieldReader<'_, '_>, key: &str) -> Option<String> {
    let text = fields.required_text(key, super::pattern::MAX_PATTERN_BYTES)?;
    let trimmed = text.trim();
    if trimmed.len() < text.len() {
        fields.warn_at(key, "begins or ends with a space, which Castor removes");
    }
    Some(trimmed.to_owned())
}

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
