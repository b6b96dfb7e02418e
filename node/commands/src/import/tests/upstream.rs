//! Tests the import of external IdPs: values that IdPs and services depend on are preserved, and
//! user names cannot collide.

use super::super::report::{render_json, render_text, status_label};
use super::{ConfigImport, import, load_config, outcome_for};
use castor_config::upstream::{
    CallbackUrlStyle, LocalAccountPolicy, UpstreamConfig, UpstreamLogoutMode,
    UpstreamProtocolConfig,
};

const SERVER: &str = "cas.server.prefix=https://sso.example.edu/cas\n";
const LDAP: &str = "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
    cas.authn.ldap[0].base-dn=dc=example\ncas.authn.ldap[0].search-filter=uid={user}\n";
const TENANT: &str = "11111111-2222-3333-4444-555555555555";
const CLIENT: &str = "client-name=Partner id=castor secret=s3cret";
const DISCOVERY: &str = "discovery-uri=https://id.example.edu/.well-known/openid-configuration";
const SAML: &str = "client-name=Partner keystore-path=file:///etc/cas/sp.jks keystore-password=s3cret \
    private-key-password=s3cret metadata.identity-provider-metadata-path=https://idp.example.edu/metadata";
const CAS: &str = "client-name=Partner login-url=https://cas.other.edu/cas/login";

/// Expands whitespace-separated fields to the property lines of one provider.
fn provider_lines(provider: &str, fields: &str) -> String {
    let line = |field| format!("cas.authn.pac4j.{provider}.{field}\n");
    fields.split_whitespace().map(line).collect()
}

fn generic_oidc(extra: &str) -> String {
    provider_lines("oidc[0].generic", &format!("{CLIENT} {DISCOVERY} {extra}"))
}

fn saml(extra: &str) -> String {
    provider_lines("saml[0]", &format!("{SAML} {extra}"))
}

/// Returns the import and the enabled IdPs. Asserts that the output loads and contains no secret.
fn import_idps(text: &str) -> (ConfigImport, Vec<UpstreamConfig>) {
    let import = import(&format!("{SERVER}{text}")).unwrap();
    let toml = import.to_toml("cas.properties");
    let output = format!("{}{}", render_text(&import), render_json(&import, &toml));
    assert!(!output.contains("s3cret"), "{output}");
    let idps = load_config(&toml).authn.upstream.0;
    (import, idps)
}

fn import_single(text: &str) -> (ConfigImport, UpstreamConfig) {
    let (import, mut idps) = import_idps(text);
    assert_eq!(idps.len(), 1, "{}", render_text(&import));
    (import, idps.remove(0))
}

/// Uncomments the incomplete tables and the choices that start with one of `chosen`, as an operator
/// would.
fn uncomment_and_load(import: &ConfigImport, chosen: &[&str]) -> Vec<UpstreamConfig> {
    let toml = import.to_toml("cas.properties");
    let (active, comments) = toml.split_once("# Not complete").unwrap();
    let lines = comments
        .lines()
        .skip(1)
        .filter_map(|line| line.strip_prefix("# "));
    let lines = lines.map(|line| match line.strip_prefix("#   ") {
        Some(choice) if chosen.iter().any(|prefix| choice.starts_with(prefix)) => choice,
        _ => line,
    });
    let lines: Vec<&str> = lines
        .filter(|line| !line.starts_with("Not complete"))
        .collect();
    load_config(&format!("{active}{}", lines.join("\n")))
        .authn
        .upstream
        .0
}

#[test]
fn oidc_provider_is_imported() {
    let (import, idp) = import_single(&generic_oidc(
        "display-name=Campus autoRedirectType=SERVER scope=profile,groups max-clock-skew=PT10M use-nonce=false \
         disable-pkce=true custom-params.domain_hint=example.edu custom-params[max_age]=60 \
         custom-params.client_secret=s3cret mapped-claims[0]=given_name->givenName mapped-claims[1]=login->uid \
         principal-id-attribute=uid",
    ));
    let Some(UpstreamProtocolConfig::Oidc(oidc)) = idp.protocol() else {
        panic!("{idp:?}");
    };
    assert_eq!((&*idp.name, &*oidc.client_id), ("Partner", "castor"));
    assert_eq!(oidc.issuer, "https://id.example.edu");
    assert_eq!(oidc.scope, "openid profile groups");
    assert_eq!(Vec::from_iter(oidc.parameters.keys()), ["domain_hint"]);
    assert_eq!(idp.title.as_ref().unwrap().0["en"], "Campus");
    assert!(idp.automatic && idp.sign_out == UpstreamLogoutMode::Always);
    assert_eq!(idp.allowed_clock_skew().as_secs(), 300);
    assert_eq!(idp.attributes["given_name"], "givenName");
    assert_eq!(
        idp.user, "login",
        "`user` must be the IdP's name for the claim"
    );
    assert_eq!(
        (idp.account, idp.prefix.as_deref()),
        (LocalAccountPolicy::None, Some(""))
    );
    let file = oidc.client_secret_file.display().to_string();
    assert!(outcome_for(&import, ".secret").note.contains(&file));
    assert_eq!(status_label(outcome_for(&import, "skew")), "to check");
    assert!(outcome_for(&import, "[max_age]").needs_attention());
    for field in ["use-nonce", "disable-pkce"] {
        assert_eq!(status_label(outcome_for(&import, field)), "not supported");
    }
}

#[test]
fn each_client_type_keeps_issuer_callback_and_user_names() {
    use CallbackUrlStyle::{Path, Query};
    let (tenant, entra) = (
        format!("tenant={TENANT}"),
        "https://login.microsoftonline.com",
    );
    let (entra, google) = (
        format!("{entra}/{TENANT}/v2.0"),
        "https://accounts.google.com",
    );
    let realm = "realm=people base-uri=https://id.example.edu/auth/";
    for (provider, fields, issuer, style, user, class) in [
        (
            "oidc[0].generic",
            DISCOVERY,
            "https://id.example.edu",
            Path,
            "sub",
            "oidc.profile.OidcProfile",
        ),
        (
            "oidc[0].azure",
            &tenant,
            &entra,
            Query,
            "sub",
            "oidc.profile.azuread.AzureAdProfile",
        ),
        (
            "oidc[0].google",
            "",
            google,
            Query,
            "sub",
            "oidc.profile.google.GoogleOidcProfile",
        ),
        (
            "oidc[0].keycloak",
            realm,
            "https://id.example.edu/auth/realms/people",
            Query,
            "sub",
            "oidc.profile.keycloak.KeycloakOidcProfile",
        ),
        (
            "google",
            "scope=EMAIL_AND_PROFILE",
            google,
            Query,
            "sub",
            "oauth.profile.google2.Google2Profile",
        ),
        (
            "orcid",
            "",
            "https://orcid.org",
            Query,
            "sub",
            "oauth.profile.orcid.OrcidProfile",
        ),
        (
            "github",
            "",
            "",
            Query,
            "id",
            "oauth.profile.github.GitHubProfile",
        ),
        (
            "saml[0]",
            SAML,
            "",
            Query,
            "NameID",
            "saml.profile.SAML2Profile",
        ),
        (
            "cas[0]",
            CAS,
            "https://cas.other.edu/cas",
            Path,
            "user",
            "cas.profile.CasProfile",
        ),
    ] {
        let text = provider_lines(provider, &format!("{CLIENT} {fields}"));
        let (_, idp) = import_single(&format!(
            "{text}{LDAP}cas.authn.pac4j.core.typed-id-used=true\n"
        ));
        let idp_url = match idp.protocol() {
            Some(UpstreamProtocolConfig::Oidc(oidc)) => &*oidc.issuer,
            Some(UpstreamProtocolConfig::Cas(cas)) if cas.version == 2 => &*cas.url,
            _ => "",
        };
        assert_eq!(
            (idp_url, idp.callback_style(), &*idp.user),
            (issuer, style, user)
        );
        assert_eq!(idp.prefix, Some(format!("org.pac4j.{class}#")));
    }
}

#[test]
fn callback_url_is_preserved_or_reported() {
    let login = "callback-url=https://sso.example.edu/cas/login";
    for (extra, style, is_preserved) in [
        (
            "callback-url-type=QUERY_PARAMETER",
            CallbackUrlStyle::Query,
            true,
        ),
        (login, CallbackUrlStyle::Path, true),
        (
            &format!("{login}?client_name=Partner callback-url-type=NONE"),
            CallbackUrlStyle::Query,
            true,
        ),
        ("callback-url-type=NONE", CallbackUrlStyle::Path, false),
        (
            "callback-url=https://old.example.edu/cas/login",
            CallbackUrlStyle::Path,
            false,
        ),
    ] {
        let (import, idp) = import_single(&generic_oidc(extra));
        assert_eq!(idp.callback_style(), style, "{extra}");
        let must_register =
            render_text(&import).contains("register https://sso.example.edu/cas/login/Partner");
        assert_eq!(must_register, !is_preserved, "{extra}");
    }
    let (import, idp) = import_single(&provider_lines("github", "id=castor secret=s3cret"));
    assert_eq!(idp.name, "github");
    let expected_note = "register https://sso.example.edu/cas/login?client_name=github";
    assert!(render_text(&import).contains(expected_note));
}

#[test]
fn saml_idp_keeps_entity_id_and_key() {
    let (import, idp) = import_single(&saml(
        "mapped-attributes=urn:oid:2.5.4.42->givenName,sn->surname",
    ));
    let Some(UpstreamProtocolConfig::Saml(config)) = idp.protocol() else {
        panic!("{idp:?}");
    };
    assert_eq!(
        config.entity_id.as_deref(),
        Some("https://apereo.org/cas/samlsp")
    );
    assert_eq!(
        (idp.allowed_clock_skew().as_secs(), idp.attributes.len()),
        (300, 2)
    );
    let files = format!(
        "store='/etc/cas/sp.jks'; pem='{}'",
        config.key_files[0].display()
    );
    assert!(
        render_text(&import).contains(&files),
        "{}",
        render_text(&import)
    );

    let (import, idp) = import_single(&provider_lines(
        "saml[0]",
        "clientName=Partner keystorePath=/etc/it's.jks keystoreAlias=$(id) serviceProviderEntityId=urn:sp \
         identityProviderMetadataPath=file:/etc/cas/idp.xml acceptedSkew=30",
    ));
    let Some(UpstreamProtocolConfig::Saml(config)) = idp.protocol() else {
        panic!("{idp:?}");
    };
    assert_eq!(
        (
            config.entity_id.as_deref(),
            idp.allowed_clock_skew().as_secs()
        ),
        (Some("urn:sp"), 30)
    );
    assert_eq!(config.metadata_file, Some("/etc/cas/idp.xml".into()));
    let commands = &import.commands[0];
    assert!(commands.contains(r"'/etc/it'\''s.jks'") && commands.contains("alias='$(id)'\n"));
}

#[test]
fn possible_name_collision_requires_operator_choice() {
    let second = provider_lines(
        "cas[0]",
        "client-name=Other login-url=https://cas.other.edu/login",
    );
    let same_kind = provider_lines(
        "oidc[1].generic",
        &format!("client-name=Twin id=b {DISCOVERY}"),
    );
    for other in [
        LDAP,
        "cas.authn.accept.users=ada::s3cret\n",
        "cas.authn.jdbc.query[0].sql=SELECT 1\n",
        &second,
        &format!("{same_kind}cas.authn.pac4j.core.typed-id-used=true\n"),
    ] {
        let (import, idps) = import_idps(&format!("{}{other}", generic_oidc("")));
        assert!(idps.is_empty(), "{other}");
        let note = &outcome_for(&import, "generic.id").note;
        assert!(
            note.contains("account = \"required\", user_pattern = '.+'"),
            "{note}"
        );
        assert!(render_text(&import).contains("prefix = \"partner:\""));
        let idps = uncomment_and_load(&import, &["account = \"required\"", "user_pattern"]);
        assert_eq!(
            (&*idps[0].name, idps[0].account),
            ("Partner", LocalAccountPolicy::Required)
        );
    }
    for other in [
        "cas.authn.accept.users=\n",
        &format!("{second}cas.authn.pac4j.cas[0].enabled=false\n"),
    ] {
        import_single(&format!("{}{other}", generic_oidc("")));
    }
}

#[test]
fn unsafe_or_unreadable_property_blocks_import() {
    let azure = |extra| provider_lines("oidc[0].azure", &format!("{CLIENT} {extra}"));
    let discovery = |url| {
        generic_oidc(&format!(
            "discovery-uri={url}/.well-known/openid-configuration"
        ))
    };
    let core = |line| format!("{}cas.authn.pac4j.core.{line}\n", generic_oidc(""));
    let email_name_id =
        "name-id-policy-format=urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress";
    for (text, expected) in [
        (
            generic_oidc("principal-attribute-id=email"),
            "requires domains",
        ),
        (core("principal-id-attribute=email"), "requires domains"),
        (
            generic_oidc("principal-id-attribute=uid mapped-claims=email->uid"),
            "requires domains",
        ),
        (saml(email_name_id), "requires domains"),
        (azure("tenant=organizations"), "all tenants"),
        (azure(""), "all tenants"),
        (
            discovery("https://login.microsoftonline.com/common/v2.0"),
            "all tenants",
        ),
        (azure("tenant=example.onmicrosoft.com"), "tenant ID"),
        (discovery("http://id.example.edu"), "plain http is refused"),
        (
            discovery("https://ada:s3cret@id.example.edu"),
            "password in the URL",
        ),
        (
            provider_lines("cas[0]", "login-url=http://cas.other.edu/login"),
            "plain http is refused",
        ),
        (
            generic_oidc("principal-id-attribute=${CLAIM}"),
            "cannot be read",
        ),
        (core("typed-id-used=${TYPED}"), "cannot be read"),
        (generic_oidc("enabled=${ON}"), "cannot be read"),
        (generic_oidc(r"client-name=a\n[http]"), "control character"),
        (generic_oidc("client-name=login"), "name: must be"),
    ] {
        let (import, idps) = import_idps(&text);
        assert!(idps.is_empty(), "{text}");
        assert!(
            render_text(&import).contains(expected),
            "{}",
            render_text(&import)
        );
        assert!(import.to_toml("").contains("# [[authn.upstream]]"));
    }
    let (email_import, _) = import_idps(&generic_oidc("principal-attribute-id=email"));
    let idp = &uncomment_and_load(&email_import, &["domains"])[0];
    assert_eq!((&*idp.domains[0], &idp.prefix), ("example.edu", &None));

    let without_url = import(&generic_oidc("")).unwrap();
    assert!(
        outcome_for(&without_url, ".id")
            .note
            .contains("http.public_url")
    );
}

#[test]
fn properties_that_weaken_checks_are_refused() {
    let oauth2 = |extra| provider_lines("oauth2[0]", extra);
    for (text, field) in [
        (saml("all-signature-validation-disabled=true"), "disabled"),
        (generic_oidc("allow-unsigned-id-tokens=TRUE"), "tokens"),
        (generic_oidc("response-type=id_token"), "response-type"),
        (oauth2("id=a with-state=false"), "with-state"),
    ] {
        let (import, _) = import_idps(&text);
        let row = outcome_for(&import, field);
        assert!(
            row.needs_attention() && row.note.starts_with("is refused: "),
            "{row:?}"
        );
    }
    let (import, _) = import_single(&generic_oidc(
        "allow-unsigned-id-tokens=false response-type=code",
    ));
    assert!(!render_text(&import).contains("is refused"));
}

#[test]
fn unsupported_properties_suggest_remedy() {
    for (property, remedy) in [
        ("pac4j.oauth2[0].secret", "oidc.issuer"),
        ("pac4j.linked-in.secret", "oidc.issuer"),
        ("pac4j.oidc[0].apple.private-key", "broker"),
        ("pac4j.oidc[0].secret", "import the file again"),
        ("pac4j.provisioning.scim.oauth-token", "account = \"none\""),
        (
            "pac4j.core.discovery-selection.json.location",
            "from a list",
        ),
        ("trusted.remote-principal-header", "header.proxies"),
        (
            "spnego.properties[0].jcifs-service-password",
            "header.proxies",
        ),
        ("x509.principal-type", "header.proxies"),
    ] {
        let (import, idps) = import_idps(&format!("cas.authn.{property}=s3cret\n"));
        let row = outcome_for(&import, property);
        assert!(
            idps.is_empty() && row.needs_attention() && row.note.contains(remedy),
            "{row:?}"
        );
    }
}

#[test]
fn merging_idps_is_idempotent() {
    for (other, active_count) in [("", 1), (LDAP, 0)] {
        let (import, _) = import_idps(&format!("{}{other}", generic_oidc("")));
        let (once, _) = import.merge_into("[log]\nlevel = \"info\"\n").unwrap();
        assert_eq!(once.matches("[[authn.upstream]]").count(), 1, "{once}");
        assert_eq!(load_config(&once).authn.upstream.0.len(), active_count);
        assert_eq!(import.merge_into(&once).unwrap().0, once);
    }
}

#[test]
fn accounts_in_target_config_require_operator_choice() {
    use crate::import::{convert, has_account_source, properties};
    for (existing, needs_choice) in [("", false), ("[authn.file]\npath = \"users.toml\"", true)] {
        let parsed = properties::parse(&format!("{SERVER}{}", generic_oidc("")));
        let import = convert::import_with_accounts(parsed, has_account_source(existing)).unwrap();
        let text = import.to_toml("cas.properties");
        assert_eq!(
            text.contains("\naccount = \"none\""),
            !needs_choice,
            "{text}"
        );
    }
}

#[test]
fn client_auth_method_and_discovery_url_are_preserved() {
    let url = "https://id.example.edu/tenant/v2.0/.well-known/openid-configuration?appid=castor";
    let (_, provider) = import_single(&generic_oidc(&format!(
        "client-authentication-method=client_secret_basic discovery-uri={url}"
    )));
    let Some(UpstreamProtocolConfig::Oidc(oidc)) = provider.protocol() else {
        panic!("{provider:?}")
    };
    assert_eq!(
        oidc.client_authentication,
        Some(castor_config::upstream::UpstreamClientAuthMethod::Basic)
    );
    assert_eq!(
        (&*oidc.issuer, oidc.discovery_url.as_deref()),
        ("https://id.example.edu/tenant/v2.0", Some(url))
    );
}
