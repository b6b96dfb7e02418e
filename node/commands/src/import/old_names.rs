//! Maps the property names of CAS 3 and 4 to the names used since CAS 5.

/// Old and new canonical prefixes. The first match applies.
const RENAMED_PREFIXES: &[(&str, &str)] = &[
    ("server.name", "cas.server.name"),
    ("server.prefix", "cas.server.prefix"),
    (
        "cas.securitycontext.ticketvalidator.casserverurlprefix",
        "cas.server.prefix",
    ),
    ("cas.securitycontext", "cas.monitor.endpoints"),
    (
        "cas.adminpagessecurity.ip",
        "cas.monitor.endpoints.requiredipaddresses",
    ),
    ("host.name", "cas.host.name"),
    // Lifetimes and tickets.
    (
        "tgt.maxtimetoliveinseconds",
        "cas.ticket.tgt.primary.maxtimetoliveinseconds",
    ),
    (
        "tgt.timetokillinseconds",
        "cas.ticket.tgt.primary.timetokillinseconds",
    ),
    ("tgt.throttled", "cas.ticket.tgt.throttledtimeout"),
    ("tgt.ticket.maxlength", "cas.ticket.tgt.maxlength"),
    ("tgt", "cas.ticket.tgt"),
    ("st.ticket.maxlength", "cas.ticket.st.maxlength"),
    ("st", "cas.ticket.st"),
    ("pt", "cas.ticket.pt"),
    ("pgt.ticket.maxlength", "cas.ticket.pgt.maxlength"),
    ("lt", "cas.ticket.tst"),
    ("ticket.encryption", "cas.ticket.crypto"),
    ("ticket.signing", "cas.ticket.crypto"),
    ("ticket.registry", "cas.ticket.registry"),
    ("ticketreg", "cas.ticket.registry"),
    ("default.ticket.registry", "cas.ticket.registry"),
    // Cookies and the login form.
    ("tgc.encryption", "cas.tgc.crypto"),
    ("tgc.signing", "cas.tgc.crypto"),
    ("tgc.remember.me.maxage", "cas.tgc.remembermemaxage"),
    ("tgc", "cas.tgc"),
    ("warn.cookie", "cas.warningcookie"),
    ("webflow.encryption", "cas.webflow.crypto"),
    ("webflow.signing", "cas.webflow.crypto"),
    ("webflow", "cas.webflow"),
    (
        "create.sso.renewed.authn",
        "cas.sso.createssocookieonrenewauthn",
    ),
    (
        "create.sso.missing.service",
        "cas.sso.allowmissingserviceparameter",
    ),
    ("slo.callbacks", "cas.slo"),
    // Authentication.
    (
        "cas.throttle.failure.range.seconds",
        "cas.authn.throttle.failure.rangeseconds",
    ),
    ("cas.throttle", "cas.authn.throttle"),
    ("cas.authn.pm.enabled", "cas.authn.pm.core.enabled"),
    ("cas.authn.pac4j.lazyinit", "cas.authn.pac4j.core.lazyinit"),
    (
        "cas.authn.pac4j.replicatesessions",
        "cas.authn.pac4j.core.replicatesessions",
    ),
    ("cas.authn.pac4j.name", "cas.authn.pac4j.core.name"),
    ("cas.authn.pac4j.order", "cas.authn.pac4j.core.order"),
    ("cas.mfa", "cas.authn.mfa"),
    ("cas.jdbc", "cas.authn.jdbc"),
    ("cas.x509", "cas.authn.x509"),
    ("cas.wsfed", "cas.authn.wsfed"),
    ("cas.principal", "cas.persondirectory"),
    ("cas.attrs", "cas.persondirectory"),
    ("ldap", "cas.authn.ldap"),
    ("accept.authn.users", "cas.authn.accept.users"),
    ("reject.authn", "cas.authn.reject"),
    ("file.authn", "cas.authn.file"),
    ("shiro.authn", "cas.authn.shiro"),
    ("ip.address.range", "cas.authn.remoteaddress"),
    ("password.policy", "cas.authn.passwordpolicy"),
    // Service definitions.
    (
        "service.registry.config.location",
        "cas.serviceregistry.json.location",
    ),
    ("service.registry.quartz", "cas.serviceregistry.schedule"),
    ("svcreg", "cas.serviceregistry.jpa"),
    ("mongodb", "cas.serviceregistry.mongo"),
    // SAML, outbound HTTP, operations and pages.
    ("cas.saml.response.issuer", "cas.samlcore.issuer"),
    ("cas.saml.googleapps", "cas.googleapps"),
    ("cas.saml", "cas.samlcore"),
    ("cas.samlidp", "cas.authn.samlidp"),
    ("http.client.read.timeout", "cas.httpclient.readtimeout"),
    (
        "http.client.connection.timeout",
        "cas.httpclient.connectiontimeout",
    ),
    ("http.client", "cas.httpclient"),
    ("cas.http", "cas.httpwebrequest"),
    ("httpresponse.header", "cas.httpwebrequest.header"),
    ("httprequest.web.encoding", "spring.http.encoding"),
    ("cas.audit.singleline", "cas.audit.slf4j"),
    ("database", "spring.datasource"),
    ("scheduler", "spring.scheduler"),
    ("log4j", "logging"),
    ("metrics", "cas.metrics"),
    ("locale", "cas.locale"),
    ("message.bundle", "cas.messagebundle"),
    ("cas.themeresolver", "cas.theme"),
    ("cas.viewresolver", "cas.view"),
];

/// Translates a canonical name from any version to the current one. Properties that are repeated
/// for each type of registry or endpoint map to a single name.
pub(super) fn current_name(name: &str) -> String {
    let name = replace_prefix(name);
    let registry = name.strip_prefix("cas.ticket.registry.");
    if let Some((_, rest)) = registry.and_then(|rest| rest.split_once(".crypto")) {
        return format!("cas.ticket.crypto{rest}");
    }
    if name.starts_with("cas.monitor.endpoints.") && name.contains(".requiredipaddresses") {
        return "cas.monitor.endpoints.requiredipaddresses".to_owned();
    }
    name
}

fn replace_prefix(name: &str) -> String {
    for (old, new) in RENAMED_PREFIXES {
        if let Some(rest) = name.strip_prefix(old)
            && (rest.is_empty() || rest.starts_with(['.', '[']))
        {
            return format!("{new}{rest}");
        }
    }
    name.to_owned()
}
