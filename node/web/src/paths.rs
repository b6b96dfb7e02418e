//! Paths of the endpoints, below the prefix. The table of routes assigns their handlers.

/// Signing in.
pub const LOGIN: &str = "/login";
/// Where the provider with this name sends people back to.
pub const LOGIN_CALLBACK: &str = "/login/{name}";
/// Links that begin a sign-in at another provider.
pub const CLIENT_REDIRECT: &str = "/clientredirect";
/// Castor's metadata for a SAML provider, and for the first one.
pub const SP_METADATA: [&str; 2] = ["/sp/{name}/metadata", "/sp/metadata"];
/// The metadata of these providers.
pub const SP_PROVIDER_METADATA: [&str; 2] = ["/sp/{name}/idp/metadata", "/sp/idp/metadata"];
/// Where Duo sends people back to.
pub const DUO: &str = "/duo";
/// Signing out.
pub const LOGOUT: &str = "/logout";
/// CAS 1 validation.
pub const VALIDATE: &str = "/validate";
/// CAS 2 validation.
pub const SERVICE_VALIDATE: &str = "/serviceValidate";
/// CAS 3 validation.
pub const P3_SERVICE_VALIDATE: &str = "/p3/serviceValidate";
/// CAS 2 validation of service and proxy tickets.
pub const PROXY_VALIDATE: &str = "/proxyValidate";
/// CAS 3 validation of service and proxy tickets.
pub const P3_PROXY_VALIDATE: &str = "/p3/proxyValidate";
/// Proxy tickets.
pub const PROXY: &str = "/proxy";
/// SAML 1.1 validation.
pub const SAML_VALIDATE: &str = "/samlValidate";
/// Starts a session for a program.
pub const REST_TICKETS: &str = "/v1/tickets";
/// The session of a program.
pub const REST_TICKET: &str = "/v1/tickets/{id}";
/// Checks credentials for a program, without a session.
pub const REST_USERS: &str = "/v1/users";
/// Metadata of the SAML 2 identity provider.
pub const SAML_METADATA: &str = "/idp/metadata";
/// The same, where a Shibboleth identity provider has it.
pub const SAML_SHIBBOLETH: &str = "/idp/shibboleth";
/// Where SAML applications send people whose sign-in has failed there.
pub const SAML_ERROR: &str = "/idp/error";
/// Requests for a sign-in in the query.
pub const SAML_REDIRECT_SSO: &str = "/idp/profile/SAML2/Redirect/SSO";
/// Requests for a sign-in in a form.
pub const SAML_POST_SSO: &str = "/idp/profile/SAML2/POST/SSO";
/// The same, with the signature beside the message, or in the query.
pub const SAML_SIMPLE_SIGN_SSO: &str = "/idp/profile/SAML2/POST-SimpleSign/SSO";
/// Requests that a program without a browser brings, with the user name and the password.
pub const SAML_ECP: &str = "/idp/profile/SAML2/SOAP/ECP";
/// Links that begin a sign-in at a SAML application.
pub const SAML_UNSOLICITED: &str = "/idp/profile/SAML2/Unsolicited/SSO";
/// Logout messages in the query.
pub const SAML_REDIRECT_SLO: &str = "/idp/profile/SAML2/Redirect/SLO";
/// Logout messages in a form.
pub const SAML_POST_SLO: &str = "/idp/profile/SAML2/POST/SLO";
/// What the OpenID Connect provider can do. The first spelling of each path is in this document; the others stand in the settings
/// of applications that knew Apereo CAS.
pub const OIDC_DISCOVERY: [&str; 3] = [
    "/oidc/.well-known/openid-configuration",
    "/oidc/.well-known",
    "/oidc/.well-known/oauth-authorization-server",
];
/// Its public keys.
pub const OIDC_JWKS: [&str; 1] = ["/oidc/jwks"];
/// Requests for a sign-in.
pub const OIDC_AUTHORIZE: [&str; 3] = [
    "/oidc/oidcAuthorize",
    "/oidc/authorize",
    "/oauth2.0/authorize",
];
/// Tokens for applications.
pub const OIDC_TOKEN: [&str; 6] = [
    "/oidc/oidcAccessToken",
    "/oidc/accessToken",
    "/oidc/token",
    "/oidc/oidcToken",
    "/oauth2.0/accessToken",
    "/oauth2.0/token",
];
/// What an application learns about a person.
pub const OIDC_USERINFO: [&str; 3] = ["/oidc/oidcProfile", "/oidc/profile", "/oauth2.0/profile"];
/// Whether a token is good.
pub const OIDC_INTROSPECT: [&str; 2] = ["/oidc/introspect", "/oauth2.0/introspect"];
/// Signs people out.
pub const OIDC_LOGOUT: [&str; 2] = ["/oidc/oidcLogout", "/oidc/logout"];
/// Ends tokens.
pub const OIDC_REVOKE: [&str; 2] = ["/oidc/revoke", "/oauth2.0/revoke"];
/// Where devices without a browser begin.
pub const OIDC_DEVICE_AUTHORIZATION: [&str; 1] = ["/oidc/deviceAuthorization"];
/// Where people type the code that a device shows.
pub const OIDC_DEVICE: [&str; 2] = ["/oauth2.0/device", "/oidc/device"];
/// The pages for operators, and everything below.
pub const CONSOLE: &str = "/console";
/// Everybody's own page, and everything below.
pub const ACCOUNT: &str = "/account";
/// Style sheets and pictures.
pub const ASSETS: &str = "/assets/{name}";

/// Paths that are accepted in other spellings, because old bookmarks and clients use them. The paths of the REST
/// protocol are not among them, because administrators block it in the proxy by its path.
const LENIENT_PATHS: [&str; 9] = [
    LOGIN,
    LOGOUT,
    VALIDATE,
    SERVICE_VALIDATE,
    P3_SERVICE_VALIDATE,
    PROXY_VALIDATE,
    P3_PROXY_VALIDATE,
    PROXY,
    SAML_VALIDATE,
];

/// The path of an endpoint, or of the `prefix` alone, for a path with an additional slash or with parameters such as
/// `;jsessionid=…`. Escapes and dot segments are not resolved; such a path is unknown.
pub fn canonicalize(prefix: &str, path: &str) -> Option<String> {
    let segments = path
        .split('/')
        .filter_map(|segment| segment.split(';').next());
    let mut canonical = String::with_capacity(path.len());
    for name in segments.filter(|name| !name.is_empty()) {
        canonical.push('/');
        canonical.push_str(name);
    }
    if canonical.is_empty() && prefix.is_empty() {
        return Some("/".to_owned());
    }
    let endpoint = canonical.strip_prefix(prefix)?;
    (endpoint.is_empty() || LENIENT_PATHS.contains(&endpoint)).then_some(canonical)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extra_slashes_and_path_parameters_are_removed() {
        for (path, canonical) in [
            ("/cas/login/", Some("/cas/login")),
            ("/cas//login", Some("/cas/login")),
            ("/cas/login;jsessionid=AB.n1", Some("/cas/login")),
            ("//cas;x/logout//;y=/", Some("/cas/logout")),
            ("/cas/p3/serviceValidate/", Some("/cas/p3/serviceValidate")),
            ("/cas/;jsessionid=AB", Some("/cas")),
            ("/cas/x/../login", None),
            ("/cas/./login", None),
            ("/cas/%2e%2e/cas/login", None),
            ("/cas%2Flogin", None),
            ("/cas/Login", None),
            ("/cas/login/x", None),
            ("/casino", None),
            ("/login", None),
            ("/cas//v1/tickets", None),
            ("/cas/v1;x/users", None),
            ("/cas//actuator/health", None),
            ("", None),
        ] {
            assert_eq!(canonicalize("/cas", path).as_deref(), canonical, "{path}");
        }
        for (path, canonical) in [
            ("//", Some("/")),
            ("//login/", Some("/login")),
            ("/x", None),
        ] {
            assert_eq!(canonicalize("", path).as_deref(), canonical, "{path}");
        }
    }
}
