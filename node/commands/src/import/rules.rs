//! The table of rules for the properties of Apereo CAS.
//!
//! Names are those of Apereo CAS 7; different names in versions 5 and 6 are next to them. A rule that
//! ends in `.*` applies to all names below it that have no rule of their own; the longest name has
//! priority.

use super::old_names::today;
use super::properties::canonical;
use super::sign_in;
use super::values::{self, Mapped};

/// The result that a rule gives.
#[derive(Clone, Copy)]
pub(super) enum What {
    /// Castor has these keys for it. The flag says whether a value that does not fit matters to security.
    Map(fn(&str) -> Mapped, bool),
    /// Castor does this without a key, or does not need it.
    Anyway(&'static str),
    /// Castor does this without a key when the value is one of these (an empty one means unset); otherwise it
    /// matters to security.
    AnywayIf(&'static [&'static str], &'static str),
    /// Not supported, and somebody may rely on it to keep people out.
    Missing(&'static str),
    /// Not supported, without any effect on who gets in.
    Dropped(&'static str),
}

const NODES: &str =
    "write the addresses of Castor's nodes into the plan that `castor setup plan` makes";

const RULES: &[(&str, What)] = &[
    // The address of the server.
    (
        "cas.server.name",
        What::Anyway("used with cas.server.prefix for http.public_url"),
    ),
    ("cas.server.prefix", What::Map(values::server_prefix, true)),
    (
        "server.servlet.context-path",
        What::Map(values::context_path, false),
    ),
    (
        "server.context-path",
        What::Map(values::context_path, false),
    ),
    ("server.port", What::Map(values::port, false)),
    (
        "cas.host.name",
        What::Dropped("set node.name; the default is the host name"),
    ),
    (
        "server.ssl.*",
        What::Missing(
            "set http.tls.certificate and http.tls.key; convert keystores to PEM with `openssl \
             pkcs12`",
        ),
    ),
    (
        "server.ssl.enabled",
        What::AnywayIf(
            &["false"],
            "plain HTTP is allowed only on loopback and Unix sockets",
        ),
    ),
    (
        "server.forward-headers-strategy",
        What::Missing("set http.trusted_proxies to the reverse proxy's addresses"),
    ),
    (
        "server.use-forward-headers",
        What::Missing("set http.trusted_proxies to the reverse proxy's addresses"),
    ),
    (
        "server.tomcat.*",
        What::Dropped("there is no Tomcat; see [http] for limits and timeouts"),
    ),
    (
        "cas.server.tomcat.*",
        What::Dropped("there is no Tomcat; see [http] for limits and timeouts"),
    ),
    (
        "server.tomcat.remoteip.*",
        What::Missing("set http.trusted_proxies to the reverse proxy's addresses"),
    ),
    (
        "server.*",
        What::Dropped("belongs to the Java server; see [http]"),
    ),
    // Lifetimes.
    (
        "cas.ticket.tgt.primary.max-time-to-live-in-seconds",
        What::Map(values::tgt_max, true),
    ),
    (
        "cas.ticket.tgt.max-time-to-live-in-seconds",
        What::Map(values::tgt_max, true),
    ),
    (
        "cas.ticket.tgt.primary.time-to-kill-in-seconds",
        What::Map(values::tgt_idle, true),
    ),
    (
        "cas.ticket.tgt.time-to-kill-in-seconds",
        What::Map(values::tgt_idle, true),
    ),
    (
        "cas.ticket.tgt.remember-me.enabled",
        What::Map(values::remember_enabled, true),
    ),
    (
        "cas.ticket.tgt.remember-me.time-to-kill-in-seconds",
        What::Map(values::remember_life, true),
    ),
    (
        "cas.ticket.tgt.remember-me.supported-user-agents",
        What::AnywayIf(&["", ".*"], "remember-me works with every browser"),
    ),
    (
        "cas.ticket.tgt.remember-me.supported-ip-addresses",
        What::AnywayIf(&["", ".*"], "remember-me works from every IP address"),
    ),
    (
        "cas.tgc.remember-me-max-age",
        What::Anyway("the cookie lives as long as tickets.remember_me.max_life"),
    ),
    (
        "cas.ticket.tgt.timeout.*",
        What::Missing("one policy for all sessions: tickets.tgt.max_life and tickets.tgt.idle"),
    ),
    (
        "cas.ticket.tgt.hard-timeout.*",
        What::Missing("one policy for all sessions: tickets.tgt.max_life and tickets.tgt.idle"),
    ),
    (
        "cas.ticket.tgt.throttled-timeout.*",
        What::Missing("one policy for all sessions: tickets.tgt.max_life and tickets.tgt.idle"),
    ),
    (
        "cas.ticket.tgt.core.only-track-most-recent-session",
        What::AnywayIf(
            &["true"],
            "SLO uses only a service's most recent ticket in the session",
        ),
    ),
    (
        "cas.ticket.tgt.only-track-most-recent-session",
        What::AnywayIf(
            &["true"],
            "SLO uses only a service's most recent ticket in the session",
        ),
    ),
    (
        "cas.ticket.tgt.core.max-length",
        What::Anyway("ticket ids have a length that clients accept"),
    ),
    (
        "cas.ticket.tgt.max-length",
        What::Anyway("ticket ids have a length that clients accept"),
    ),
    (
        "cas.ticket.st.time-to-kill-in-seconds",
        What::Map(values::st_life, true),
    ),
    (
        "cas.ticket.st.number-of-uses",
        What::AnywayIf(&["1"], "a service ticket is always single-use"),
    ),
    (
        "cas.ticket.st.max-length",
        What::Anyway("ticket ids have a length that clients accept"),
    ),
    (
        "cas.ticket.pt.time-to-kill-in-seconds",
        What::Map(values::pt_life, true),
    ),
    (
        "cas.ticket.pt.number-of-uses",
        What::AnywayIf(&["1"], "a proxy ticket is always single-use"),
    ),
    (
        "cas.ticket.pgt.max-length",
        What::Anyway("ticket ids have a length that clients accept"),
    ),
    (
        "cas.ticket.tst.*",
        What::Dropped("the login form keeps its own state, for web.login_flow_lifetime"),
    ),
    (
        "cas.ticket.crypto.*",
        What::Anyway("the cluster's key ring replaces these keys: replication is always encrypted"),
    ),
    (
        "cas.ticket.registry.*",
        What::Anyway("Castor has a built-in, replicated ticket registry"),
    ),
    (
        "cas.ticket.registry.hazelcast.cluster.network.members",
        What::Dropped(NODES),
    ),
    (
        "cas.ticket.registry.hazelcast.cluster.members",
        What::Dropped(NODES),
    ),
    (
        "cas.ticket.track-descendant-tickets",
        What::Anyway("the tickets of a session end with it"),
    ),
    // Cookies and state in the browser.
    (
        "cas.tgc.crypto.*",
        What::Anyway("the cluster's key ring replaces these keys: cookies are always encrypted"),
    ),
    (
        "cas.webflow.crypto.*",
        What::Anyway(
            "the cluster's key ring replaces these keys: the state of the login form is always \
             encrypted",
        ),
    ),
    ("cas.webflow.*", What::Dropped("there is one login flow")),
    (
        "cas.tgc.name",
        What::AnywayIf(&["TGC", ""], "the cookie is called TGC"),
    ),
    (
        "cas.tgc.path",
        What::Anyway("the cookie's path is http.prefix"),
    ),
    (
        "cas.tgc.domain",
        What::AnywayIf(&[""], "the cookie is host-only"),
    ),
    (
        "cas.tgc.secure",
        What::Anyway("the cookie is always Secure"),
    ),
    (
        "cas.tgc.http-only",
        What::Anyway("the cookie is always HttpOnly"),
    ),
    (
        "cas.tgc.max-age",
        What::Anyway("the cookie lasts until the browser closes or remember-me ends"),
    ),
    (
        "cas.tgc.same-site-policy",
        What::Map(values::same_site, true),
    ),
    (
        "cas.tgc.pin-to-session",
        What::Map(values::pin_to_session, true),
    ),
    (
        "cas.tgc.allowed-ip-addresses-pattern",
        What::Dropped(
            "a pinned cookie (web.cookie.pin_to_address) works only from its original IP address",
        ),
    ),
    (
        "cas.tgc.auto-configure-cookie-path",
        What::Anyway("the cookie's path is http.prefix"),
    ),
    ("cas.tgc.comment", What::Anyway("the cookie has no comment")),
    (
        "cas.tgc.geo-locate-client-session",
        What::AnywayIf(&["false"], "there is no geolocation"),
    ),
    (
        "cas.warning-cookie.*",
        What::Anyway(
            "the cookie CASPRIVACY is always Secure and HttpOnly, with the path of TGC; web.offer_warn",
        ),
    ),
    (
        "cas.warning-cookie.name",
        What::AnywayIf(&["CASPRIVACY", ""], "the cookie is called CASPRIVACY"),
    ),
    (
        "cas.warning-cookie.same-site-policy",
        What::Map(values::same_site, true),
    ),
    (
        "cas.warning-cookie.domain",
        What::AnywayIf(&[""], "the cookie is host-only"),
    ),
    // Single sign-on.
    (
        "cas.sso.sso-enabled",
        What::AnywayIf(&["true"], "SSO is configured in each service definition"),
    ),
    (
        "cas.sso.renew-authn-enabled",
        What::AnywayIf(&["true"], "renew is always honored"),
    ),
    (
        "cas.sso.create-sso-cookie-on-renew-authn",
        What::AnywayIf(&["true"], "every login creates an SSO session"),
    ),
    (
        "cas.sso.proxy-authn-enabled",
        What::AnywayIf(&["true"], "each service definition sets its proxy policy"),
    ),
    (
        "cas.sso.allow-missing-service-parameter",
        What::AnywayIf(&["true"], "users may log in without a service"),
    ),
    (
        "cas.sso.services.allow-missing-service-parameter",
        What::AnywayIf(&["true"], "users may log in without a service"),
    ),
    (
        "cas.sso.*",
        What::Missing("SSO is configured in each service definition"),
    ),
    // Signing out.
    (
        "cas.logout.follow-service-redirects",
        What::Map(values::follow_redirects, false),
    ),
    (
        "cas.logout.confirm-logout",
        What::Map(values::confirm_logout, false),
    ),
    (
        "cas.logout.redirect-url",
        What::Map(values::logout_url, false),
    ),
    (
        "cas.logout.redirect-parameter",
        What::AnywayIf(&["service", ""], "the parameter is service"),
    ),
    (
        "cas.logout.remove-descendant-tickets",
        What::Anyway("the tickets of a session end with it"),
    ),
    ("cas.slo.disabled", What::Map(values::slo_disabled, true)),
    (
        "cas.slo.asynchronous",
        What::Anyway("logout requests are always sent in the background"),
    ),
    // Definitions.
    (
        "cas.service-registry.json.location",
        What::Map(values::folder, true),
    ),
    (
        "cas.service-registry.json.*",
        What::Anyway("changed files are reloaded automatically"),
    ),
    (
        "cas.service-registry.core.init-from-json",
        What::AnywayIf(&["false"], "definitions come from services.folder only"),
    ),
    (
        "cas.service-registry.init-from-json",
        What::AnywayIf(&["false"], "definitions come from services.folder only"),
    ),
    (
        "cas.service-registry.schedule.*",
        What::Anyway("changed files are reloaded automatically"),
    ),
    (
        "cas.service-registry.watcher-enabled",
        What::Anyway("changed files are reloaded automatically"),
    ),
    (
        "cas.service-registry.cache.*",
        What::Anyway("all definitions are in memory"),
    ),
    (
        "cas.service-registry.*",
        What::Missing("definitions come from JSON files: export them and set services.folder"),
    ),
    // SAML 1.1.
    ("cas.saml-core.issuer", What::Map(values::saml_issuer, true)),
    (
        "cas.saml-core.attribute-namespace",
        What::Map(values::saml_namespace, false),
    ),
    (
        "cas.saml-core.*",
        What::Dropped("the other parts of /samlValidate responses cannot be changed"),
    ),
    // Calls to applications.
    (
        "cas.http-client.connection-timeout",
        What::Map(values::connect_timeout, false),
    ),
    (
        "cas.http-client.read-timeout",
        What::Map(values::read_timeout, false),
    ),
    (
        "cas.http-client.host-name-verifier",
        What::AnywayIf(
            &["default", "DEFAULT", ""],
            "host names in certificates are always verified",
        ),
    ),
    (
        "cas.http-client.truststore.*",
        What::Missing("set outbound.ca_file to a PEM file"),
    ),
    (
        "cas.http-client.proxy-host",
        What::Dropped("set outbound.proxy"),
    ),
    (
        "cas.http-client.proxy-port",
        What::Dropped("set outbound.proxy"),
    ),
    (
        "cas.http-client.allow-local-urls",
        What::AnywayIf(&["false"], "see outbound.private_networks"),
    ),
    (
        "cas.http-client.allow-local-logout-urls",
        What::AnywayIf(&["false"], "see outbound.private_networks"),
    ),
    (
        "cas.http-client.*",
        What::Missing("requests to services are configured in [outbound]"),
    ),
    // Operators.
    (
        "cas.audit.slf4j.*",
        What::Anyway("one JSON object per line, written to audit.output"),
    ),
    (
        "cas.audit.engine.enabled",
        What::AnywayIf(&["true"], "events are always recorded"),
    ),
    (
        "cas.audit.engine.number-of-days-in-history",
        What::Anyway("a node keeps no history beyond its audit output"),
    ),
    (
        "cas.audit.*",
        What::Missing("audit.output is stdout, file or syslog"),
    ),
    (
        "cas.monitor.endpoints.*",
        What::Anyway("monitoring endpoints are on ops.listen, by default on loopback"),
    ),
    (
        "cas.monitor.*",
        What::Anyway("see /status and /metrics on ops.listen"),
    ),
    (
        "cas.monitor.endpoints.required-ip-addresses",
        What::Dropped(
            "these IP addresses cannot reach the monitoring endpoints yet: add them to ops.allow, \
             and set ops.listen",
        ),
    ),
    (
        "management.server.*",
        What::Dropped("monitoring endpoints are on ops.listen"),
    ),
    (
        "management.*",
        What::Anyway("monitoring endpoints are on ops.listen, by default on loopback"),
    ),
    (
        "spring.security.user.*",
        What::Anyway("administrators use the socket ops.admin_socket"),
    ),
    (
        "spring.security.*",
        What::Missing("administrators use the socket ops.admin_socket"),
    ),
    (
        "spring.config.*",
        What::Missing("the files that it names are not read: import each of them"),
    ),
    (
        "spring.config.activate.*",
        What::Missing(
            "the properties next to it apply only to that profile: remove those that are not for \
             this server, and import again",
        ),
    ),
    (
        "spring.profiles.*",
        What::Missing("profile files are not read: import each of them"),
    ),
    (
        "spring.cloud.*",
        What::Missing("external property sources are not read: import them as a file"),
    ),
    (
        "spring.mail.*",
        What::Dropped("set mail.server and mail.from"),
    ),
    ("spring.*", What::Dropped("belongs to the Java framework")),
    ("logging.*", What::Dropped("see log.level and log.format")),
    (
        "cas.standalone.configuration-security.*",
        What::Missing("encrypted values are not supported; put secrets in separate files"),
    ),
    ("cas.standalone.*", What::Anyway("one file, castor.toml")),
    ("cas.config.*", What::Anyway("one file, castor.toml")),
    // Pages.
    (
        "cas.theme.*",
        What::Dropped("see [web]: title, logo, colour, themes, templates"),
    ),
    (
        "cas.view.cas2.v3-forward-compatible",
        What::AnywayIf(
            &["true"],
            "/serviceValidate returns attributes: if a service must not receive them, release \
             none in its definition",
        ),
    ),
    (
        "cas.acceptable-usage-policy.*",
        What::Missing("there is no acceptable usage policy; web.notice can show a notice"),
    ),
    (
        "cas.consent.*",
        What::Missing(
            "only OIDC services ask for consent (oidc.ask_consent); SAML services can show a notice (saml.attribute_notice), and CAS services do neither",
        ),
    ),
    (
        "cas.google-recaptcha.*",
        What::Missing("there is no CAPTCHA; authn.throttle limits password guessing"),
    ),
    (
        "cas.account-registration.*",
        What::Missing("there is no self-registration"),
    ),
    (
        "cas.interrupt.*",
        What::Missing(
            "there is no interrupt module; move the logic behind the login hook (hook.url)",
        ),
    ),
    (
        "cas.view.default-redirect-url",
        What::Dropped(
            "after a login without a service, Castor shows a confirmation page and does not \
             redirect",
        ),
    ),
    (
        "cas.view.authorized-services-on-successful-login",
        What::Dropped("the page after a login without a service lists no services"),
    ),
    (
        "cas.view.cas1.attribute-renderer-type",
        What::Dropped("/validate returns two lines with the user name and no attributes"),
    ),
    (
        "cas.view.*",
        What::Dropped("see [web]: title, logo, colour, templates"),
    ),
    ("cas.locale.*", What::Dropped("set web.default_language")),
    (
        "cas.message-bundle.*",
        What::Dropped("see web.template_folder"),
    ),
    (
        "cas.http-web-request.*",
        What::Missing("security headers are fixed; CORS is off"),
    ),
    ("cas.geocode.*", What::Dropped("there is no geolocation")),
    ("cas.events.*", What::Dropped("see audit.output")),
    ("cas.metrics.*", What::Dropped("see /metrics on ops.listen")),
];

/// Words in the name of an unknown property that show that it may matter to security.
const TELLING: [&str; 22] = [
    "auth",
    "access",
    "allow",
    "deny",
    "block",
    "crypto",
    "encrypt",
    "sign",
    "key",
    "secret",
    "password",
    "cert",
    "trust",
    "ssl",
    "tls",
    "secur",
    "policy",
    "pattern",
    "captcha",
    "consent",
    "surrogate",
    "risk",
];

/// All rules.
pub(super) fn rules() -> impl Iterator<Item = &'static (&'static str, What)> {
    RULES.iter().chain(sign_in::RULES)
}

/// The rule for the canonical name of a property in any version, and its position in the table.
pub(super) fn rule(name: &str) -> Option<(usize, &'static What)> {
    let name = today(name);
    let mut best: Option<(usize, usize, &What)> = None;
    for (at, (rule, what)) in rules().enumerate() {
        let rule = canonical(rule);
        let fits = match rule.strip_suffix(".*") {
            Some(above) => name
                .strip_prefix(above)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '['])),
            // A list may be written with one line for each item.
            None => name.split('[').next() == Some(rule.as_str()),
        };
        // A complete name has priority over a rule for everything below it.
        let weight = rule.trim_end_matches(".*").len() * 2 + usize::from(!rule.ends_with(".*"));
        if fits && best.is_none_or(|(w, ..)| weight > w) {
            best = Some((weight, at, what));
        }
    }
    best.map(|(_, at, what)| (at, what))
}

/// Whether an unknown property may matter to security.
pub(super) fn is_telling(name: &str) -> bool {
    TELLING.iter().any(|word| name.contains(word))
}

/// The kind of a property: the name of its rule, or the beginning of its own name.
pub(super) fn kind(name: &str) -> String {
    match rule(&canonical(name)).and_then(|(at, _)| rules().nth(at)) {
        Some((kind, _)) => (*kind).to_owned(),
        None => {
            let beginning: Vec<&str> = name.split('.').take(2).collect();
            format!("{}.*", beginning.join("."))
        }
    }
}
