//! The rules for tickets, cookies, single sign-on and logout.

use super::super::rule::Rule::{Dropped, DroppedUnless, Internal, Manual, ManualUnless};
use super::super::rule::{FALSE_VALUES, Rules, TRUE_VALUES};

pub(super) const RULES: Rules = &[
    // Tickets.
    (
        &["cas.ticket.tgt.timeout.*"],
        Manual(
            "sessions may now last longer: set tickets.tgt.idle to this timeout. They also end at \
             tickets.tgt.max_life",
        ),
    ),
    (
        &["cas.ticket.tgt.hard-timeout.*"],
        Manual(
            "sessions may now last longer: set tickets.tgt.max_life and tickets.tgt.idle to this \
             timeout",
        ),
    ),
    (
        &["cas.ticket.tgt.throttled-timeout.*"],
        Manual(
            "sessions may now last longer and be used at any rate: set tickets.tgt.idle, and \
             limit the rate at the reverse proxy",
        ),
    ),
    (
        &[
            "cas.ticket.tgt.remember-me.supported-user-agents",
            "cas.ticket.tgt.remember-me.supported-ip-addresses",
        ],
        ManualUnless(
            &[".*"],
            "users can now choose remember-me in every browser and at every IP address, unless \
             you turn off tickets.remember_me.enabled",
        ),
    ),
    (
        &[
            "cas.ticket.tgt.core.only-track-most-recent-session",
            "cas.ticket.tgt.only-track-most-recent-session",
        ],
        ManualUnless(
            TRUE_VALUES,
            "SLO uses only a service's most recent ticket in the session",
        ),
    ),
    (
        &["cas.ticket.tgt.core.service-tracking-policy"],
        ManualUnless(
            &["most_recent"],
            "SLO uses only a service's most recent ticket in the session",
        ),
    ),
    (
        &[
            "cas.ticket.tgt.core.max-length",
            "cas.ticket.tgt.max-length",
            "cas.ticket.st.max-length",
            "cas.ticket.pgt.max-length",
        ],
        Dropped("the length of ticket ids cannot be changed"),
    ),
    (
        &[
            "cas.ticket.st.number-of-uses",
            "cas.ticket.pt.number-of-uses",
        ],
        ManualUnless(
            &["1"],
            "service tickets and proxy tickets are always single-use",
        ),
    ),
    (
        &["cas.ticket.tst.*"],
        Dropped("the login form keeps its own state, for web.login_flow_lifetime"),
    ),
    (
        &["cas.ticket.crypto.*"],
        Internal("the cluster's key ring replaces these keys: replication is always encrypted"),
    ),
    (
        &["cas.ticket.registry.*"],
        Internal("Castor has a built-in, replicated ticket registry"),
    ),
    (
        &[
            "cas.ticket.registry.hazelcast.cluster.network.members",
            "cas.ticket.registry.hazelcast.cluster.members",
        ],
        Dropped(
            "write the addresses of Castor's nodes into the plan that `castor setup plan` makes",
        ),
    ),
    (
        &["cas.ticket.registry.cleaner.*"],
        Dropped(
            "there is no cleaner; services are notified of an expired session only with \
             logout.on_expiry",
        ),
    ),
    (
        &[
            "cas.ticket.track-descendant-tickets",
            "cas.logout.remove-descendant-tickets",
        ],
        DroppedUnless(
            TRUE_VALUES,
            "tickets and tokens end with their session, except those with offline_access",
        ),
    ),
    // Cookies.
    (
        &["cas.tgc.crypto.*"],
        Internal("the cluster's key ring replaces these keys: cookies are always encrypted"),
    ),
    // The import replaces this result if Castor can apply the value.
    (
        &["cas.tgc.remember-me-max-age"],
        Manual(
            "users are now remembered for longer: set tickets.remember_me.max_life, whose minimum is 1h, \
             or turn off tickets.remember_me.enabled",
        ),
    ),
    (
        &["cas.tgc.name"],
        ManualUnless(&["tgc"], "the cookie is called TGC"),
    ),
    (
        &["cas.warning-cookie.name"],
        ManualUnless(&["casprivacy"], "the cookie is called CASPRIVACY"),
    ),
    (
        &["cas.tgc.path", "cas.warning-cookie.path"],
        Dropped("the cookie's path is http.prefix"),
    ),
    (
        &[
            "cas.tgc.auto-configure-cookie-path",
            "cas.warning-cookie.auto-configure-cookie-path",
        ],
        DroppedUnless(TRUE_VALUES, "the cookie's path is http.prefix"),
    ),
    (
        &["cas.tgc.domain", "cas.warning-cookie.domain"],
        Manual("the cookie is host-only, so other hosts of the domain do not receive it"),
    ),
    (
        &["cas.tgc.secure", "cas.warning-cookie.secure"],
        ManualUnless(
            TRUE_VALUES,
            "the cookie is always Secure, so SSO works only over HTTPS",
        ),
    ),
    (
        &["cas.tgc.http-only", "cas.warning-cookie.http-only"],
        DroppedUnless(
            TRUE_VALUES,
            "the cookie is always HttpOnly, so scripts cannot read it",
        ),
    ),
    (
        &["cas.tgc.comment", "cas.warning-cookie.comment"],
        Internal("browsers ignore the comment of a cookie"),
    ),
    (
        &["cas.tgc.allowed-ip-addresses-pattern"],
        Dropped(
            "a pinned cookie (web.cookie.pin_to_address) works only from its original IP address",
        ),
    ),
    (
        &["cas.tgc.geo-locate-client-session"],
        ManualUnless(
            FALSE_VALUES,
            "there is no geolocation; web.cookie.pin_to_address ties the cookie to its IP address \
             instead",
        ),
    ),
    (
        &["cas.warning-cookie.*"],
        Dropped(
            "the cookie CASPRIVACY has the lifetime and the SameSite attribute of the session \
             cookie",
        ),
    ),
    // Single sign-on.
    (
        &["cas.sso.sso-enabled"],
        ManualUnless(
            TRUE_VALUES,
            "users now get into every service without entering their password again: set \
             ssoEnabled to false in the accessStrategy of each service definition",
        ),
    ),
    (
        &["cas.sso.renew-authn-enabled"],
        ManualUnless(TRUE_VALUES, "renew is always honored"),
    ),
    (
        &["cas.sso.create-sso-cookie-on-renew-authn"],
        ManualUnless(
            TRUE_VALUES,
            "a login with renew now starts an SSO session: set ssoEnabled to false in the \
             accessStrategy of the services that must not use it",
        ),
    ),
    (
        &["cas.sso.proxy-authn-enabled"],
        ManualUnless(
            TRUE_VALUES,
            "every service whose definition has a proxyPolicy can now get proxy tickets: remove \
             those policies",
        ),
    ),
    (
        &[
            "cas.sso.allow-missing-service-parameter",
            "cas.sso.services.allow-missing-service-parameter",
        ],
        ManualUnless(
            TRUE_VALUES,
            "users can now log in without a service, which gives them a session but no ticket. To \
             prevent that, refuse such requests at the reverse proxy",
        ),
    ),
    (
        &[
            "cas.sso.services.required-service-pattern",
            "cas.sso.required-service-pattern",
        ],
        Manual(
            "users can now log in to any service without having visited this one first: check \
             that in the login hook (hook.url)",
        ),
    ),
    (
        &["cas.sso.mail.*", "cas.sso.sms.*"],
        Dropped("Castor does not notify users of a new session"),
    ),
    (
        &["cas.sso.*"],
        Manual("has no equivalent: see docs/operating/sessions.md"),
    ),
    // Logout.
    (
        &["cas.logout.redirect-parameter"],
        ManualUnless(
            &["service"],
            "the parameter is service: change the logout links that use another one",
        ),
    ),
    (
        &["cas.slo.asynchronous"],
        DroppedUnless(
            TRUE_VALUES,
            "logout requests are always sent in the background",
        ),
    ),
    (
        &["cas.slo.logout-propagation-type"],
        Dropped("front-channel logout uses an image and a link for each service"),
    ),
];
