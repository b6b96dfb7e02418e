//! The rules for authentication, its policies, and the OIDC and SAML 2 protocols.

use super::super::rule::Rule::{Dropped, DroppedUnless, Internal, Manual, ManualUnless};
use super::super::rule::{FALSE_VALUES, Rules, TRUE_VALUES};

pub(super) const RULES: Rules = &[
    // Handlers. Other modules convert directories, databases and REST services.
    (
        &[
            "cas.authn.accept.users",
            "cas.authn.file.filename",
            "cas.authn.json.location",
        ],
        Manual(
            "these users are not imported: write a users file (authn.file.path), with hashes from \
             `castor password hash`",
        ),
    ),
    (
        &["cas.authn.accept.enabled"],
        DroppedUnless(FALSE_VALUES, "there are no built-in users"),
    ),
    (
        &["cas.authn.accept.order"],
        Dropped("the users file is always asked first"),
    ),
    (
        &["cas.authn.accept.*", "cas.authn.file.*", "cas.authn.json.*"],
        Manual(
            "has no equivalent: every user in the users file can log in with the password that \
             was hashed, so leave out those who must not",
        ),
    ),
    (
        &["cas.authn.reject.*"],
        Manual(
            "the users on this list can now log in: disable their accounts, or exclude them in \
             the filter or query of their source",
        ),
    ),
    (
        &["cas.authn.ldap.*"],
        Manual("LDAP is configured in [[authn.ldap]]: see docs/operating/directory.md"),
    ),
    (
        &["cas.authn.jdbc.*"],
        Manual(
            "only cas.authn.jdbc.query and cas.authn.jdbc.search are imported: write a query for \
             [[authn.sql]], as in docs/operating/passwords.md",
        ),
    ),
    (
        &["cas.authn.rest.*"],
        Manual("has no equivalent: see docs/operating/passwords.md"),
    ),
    (
        &[
            "cas.authn.trusted.*",
            "cas.authn.spnego.*",
            "cas.authn.x509.*",
        ],
        Manual(
            "let your reverse proxy authenticate users and pass the name in a header: add a table \
             [[authn.upstream]] with header.proxies, as in docs/operating/upstream.md",
        ),
    ),
    (
        &["cas.authn.surrogate.*"],
        Manual("impersonation is not supported"),
    ),
    (
        &["cas.authn.passwordless.*"],
        Manual("login by email or SMS is not supported; for passkeys, set passkeys.allowed"),
    ),
    (
        &["cas.authn.adaptive.*"],
        Manual(
            "users can now log in from every location, IP address and browser, and at any time, \
             without further MFA: refuse them or require MFA in the login hook (hook.url)",
        ),
    ),
    (
        &["cas.authn.core.engine.*"],
        Manual(
            "Castor runs no scripts, so users whom this one refuses can now log in: move its \
             logic to the login hook (hook.url)",
        ),
    ),
    (
        &["cas.authn.core.*"],
        Manual(
            "Castor asks its sources in a fixed order for every service, so users of any source \
             can now log in: restrict them with requiredAuthenticationHandlers in the service \
             definitions",
        ),
    ),
    (
        &["cas.authn.*"],
        Manual(
            "has no equivalent: see docs/reference/apereo.md for the features and their \
             alternatives",
        ),
    ),
    // Authentication policies.
    (
        &["cas.authn.policy.required-attributes.*"],
        Manual(
            "users who lack these attributes can now log in: add the condition to the filter or \
             query of each source, or to requiredAttributes in the accessStrategy of every \
             service definition",
        ),
    ),
    (
        &["cas.authn.policy.req.*"],
        Manual(
            "users of every source can now log in, not only those of the required handler: remove \
             the other sources, or set requiredAuthenticationHandlers in every service definition",
        ),
    ),
    (
        &["cas.authn.policy.all.*", "cas.authn.policy.all-handlers.*"],
        Manual(
            "users whom only one source accepts can now log in, because the first source that has \
             a user decides alone: keep one source, and check the rest in the login hook \
             (hook.url)",
        ),
    ),
    (
        &["cas.authn.policy.any.try-all"],
        ManualUnless(
            FALSE_VALUES,
            "users whom only one source accepts can now log in, because the first source that has \
             a user decides alone: keep one source, and check the rest in the login hook \
             (hook.url)",
        ),
    ),
    (
        &["cas.authn.policy.not-prevented.*"],
        Manual(
            "users of an earlier source can now log in while a later one is down. Only the login \
             hook (hook.url) can refuse them",
        ),
    ),
    (
        &["cas.authn.policy.groovy.*", "cas.authn.policy.rest.*"],
        Manual(
            "users whom this policy refuses can now log in: move its logic to the login hook \
             (hook.url)",
        ),
    ),
    (
        &["cas.authn.policy.source-selection-enabled"],
        ManualUnless(
            FALSE_VALUES,
            "users cannot select a source: the first source that has a user decides alone",
        ),
    ),
    (
        &["cas.authn.policy.required-handler-authentication-policy-enabled"],
        DroppedUnless(
            TRUE_VALUES,
            "requiredAuthenticationHandlers in a service definition always applies",
        ),
    ),
    (
        &["cas.authn.policy.any.enabled"],
        DroppedUnless(
            TRUE_VALUES,
            "one source that accepts the password is always enough",
        ),
    ),
    (
        &[
            "cas.authn.policy.any.*",
            "cas.authn.policy.unique-principal.*",
        ],
        Dropped("policies have no names and no order"),
    ),
    (
        &[
            "cas.authn.policy.unique-principal.maximum-allowed-sessions",
            "cas.authn.policy.unique-principal.max-allowed-sessions",
        ],
        ManualUnless(
            &["0"],
            "Apereo CAS allows one session more than this number: set \
             tickets.max_sessions_per_user accordingly",
        ),
    ),
    (
        &["cas.authn.policy.*"],
        Manual(
            "this policy is not applied, so users whom it refuses can now log in: move its logic \
             to the login hook (hook.url)",
        ),
    ),
    // Throttling.
    (
        &[
            "cas.authn.throttle.core.username-parameter",
            "cas.authn.throttle.username-parameter",
        ],
        ManualUnless(
            &["username"],
            "failed logins are counted by the field username and the IP address, and by the IP \
             address alone",
        ),
    ),
    (
        &[
            "cas.authn.throttle.core.app-code",
            "cas.authn.throttle.app-code",
            "cas.authn.throttle.schedule.*",
            "cas.authn.throttle.jdbc.*",
            "cas.authn.throttle.hazelcast.*",
        ],
        Internal("Castor counts failed logins in memory, across the cluster"),
    ),
    (
        &["cas.authn.throttle.failure.code"],
        ManualUnless(
            &["authentication_failed"],
            "Castor counts only failed logins",
        ),
    ),
    (
        &["cas.authn.throttle.ldap.*"],
        Manual(
            "Castor does not lock accounts in the directory, so a throttled user can log in again \
             later: use the directory's own lockout policy",
        ),
    ),
    (
        &["cas.authn.throttle.bucket4j.*"],
        Manual("only failed logins are throttled; set rate limits in the reverse proxy"),
    ),
    (
        &["cas.authn.throttle.*"],
        Manual("has no equivalent; throttling is configured in [authn.throttle]"),
    ),
    // Attributes.
    (
        &["cas.authn.attribute-repository.stub.*"],
        Manual(
            "users now lack this attribute, so rules that test it no longer match. If services \
             need it, release it as a static attribute in their definitions",
        ),
    ),
    (
        &["cas.authn.attribute-repository.core.expiration-time"],
        Dropped("set cache in each table [[authn.attributes]]"),
    ),
    (
        &["cas.authn.attribute-repository.*"],
        Manual(
            "is not imported, so users may lack attributes, and rules that reject users or \
             require MFA by them no longer match: see authn.attributes and the login hook \
             (hook.url)",
        ),
    ),
    (
        &["cas.person-directory.*"],
        Manual(
            "is not imported, so user names and attributes may differ: compare them with `castor \
             accounts test`",
        ),
    ),
    (
        &["cas.authn.authentication-attribute-release.*"],
        Manual(
            "services now receive the authentication attributes, unless \
             authorizedToReleaseAuthenticationAttributes is false in their definitions",
        ),
    ),
    // External IdPs. The `upstream` module converts the properties of each.
    (
        &["cas.authn.pac4j.*"],
        Manual("has no equivalent: see docs/operating/upstream.md"),
    ),
    (
        &[
            "cas.authn.pac4j.core.lazy-init",
            "cas.authn.pac4j.core.order",
            "cas.authn.pac4j.core.cache-duration",
            "cas.authn.pac4j.core.cache-size",
            "cas.authn.pac4j.core.replicate-sessions",
            "cas.authn.pac4j.core.session-replication.*",
        ],
        Internal(
            "Castor uses its own order and caches for external IdPs, and users can return to any \
             node",
        ),
    ),
    (
        &["cas.authn.pac4j.core.principal-transformation.*"],
        Manual(
            "user names from external IdPs are not transformed, so services may see other names: \
             set user, user_pattern and prefix in [[authn.upstream]]",
        ),
    ),
    (
        &["cas.authn.pac4j.core.name"],
        ManualUnless(
            &["delegatedclientauthenticationhandler"],
            "the handler is always called DelegatedClientAuthenticationHandler: use that name in \
             service definitions",
        ),
    ),
    (
        &[
            "cas.authn.pac4j.core.groovy-authentication-request-customizer.*",
            "cas.authn.pac4j.core.groovy-provider-post-processor.*",
            "cas.authn.pac4j.core.groovy-redirection-strategy.*",
        ],
        Manual(
            "Castor runs no scripts, so users can now choose any IdP: restrict them with \
             delegatedAuthenticationPolicy in the service definitions. oidc.parameters adds \
             request parameters",
        ),
    ),
    (
        &["cas.authn.pac4j.core.discovery-selection.*"],
        Manual(
            "Castor does not select an IdP by the user's domain: users choose from a list, or at \
             saml.discovery_url",
        ),
    ),
    (
        &["cas.authn.pac4j.core.discovery-selection.selection-type"],
        ManualUnless(
            &["menu"],
            "users choose an IdP from a list, or at saml.discovery_url",
        ),
    ),
    (
        &["cas.authn.pac4j.cookie.*"],
        Dropped(
            "the login page lists the browser's last used IdP first, and does not redirect to it",
        ),
    ),
    (
        &["cas.authn.pac4j.provisioning.*"],
        Manual(
            "Castor does not provision accounts at login: create them beforehand, or set account \
             = \"none\" for the IdP",
        ),
    ),
    (
        &["cas.authn.pac4j.profile-selection.*"],
        Manual(
            "users cannot choose among several accounts: with account = \"required\", the \
             attribute in `user` selects one",
        ),
    ),
    // OAuth 2 and OIDC.
    (
        &[
            "cas.authn.oauth.crypto.*",
            "cas.authn.oauth.session-replication.*",
        ],
        Internal("the cluster's key ring replaces these keys, and requests can reach any node"),
    ),
    (
        &["cas.authn.oauth.access-token.time-to-kill-in-seconds"],
        Manual(
            "an unused access token now stays valid for all of oidc.access_token_life: shorten \
             that if necessary",
        ),
    ),
    (
        &["cas.authn.oauth.core.user-profile-view-type"],
        Dropped(
            "userinfo returns the claims both flat and nested, unless a service definition sets \
             FLAT",
        ),
    ),
    (
        &["cas.authn.oidc.jwks.*"],
        Manual(
            "Castor keeps its own signing keys: before services switch to it, import yours with \
             `castor oidc keys import`",
        ),
    ),
    (
        &["cas.authn.oauth.*", "cas.authn.oidc.*"],
        Manual(
            "has no global equivalent: compare docs/reference/oidc.md and the fields of a \
             client's service definition",
        ),
    ),
    // SAML 2 and WS-Federation.
    (
        &[
            "cas.authn.saml-idp.metadata.file-system.*",
            "cas.authn.saml-idp.metadata.location",
        ],
        Manual(
            "before services switch to Castor, import the key and entity ID: run `castor saml \
             import` with their folder",
        ),
    ),
    (
        &["cas.authn.saml-idp.metadata.*"],
        Manual(
            "has no equivalent: see docs/operating/saml.md for the IdP's keys and the metadata of \
             SPs",
        ),
    ),
    (
        &["cas.authn.saml-idp.*"],
        Manual(
            "has no global equivalent: compare docs/reference/saml.md and the fields of an SP's \
             service definition",
        ),
    ),
    (
        &["cas.authn.wsfed-idp.*"],
        Manual("WS-Federation is not supported"),
    ),
];
