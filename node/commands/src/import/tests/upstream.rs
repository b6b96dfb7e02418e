//! Tests of other providers: what they and the applications know stays, and nobody gets another's name.

use super::super::report::{as_json, as_text, verdict};
use super::{Import, import, loaded, row};
use castor_config::upstream::{Account, Protocol, ReturnBy, SignOut, Upstream};

const SERVER: &str = "cas.server.prefix=https://sso.example.edu/cas\n";
const LDAP: &str = "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\n\
    cas.authn.ldap[0].base-dn=dc=example\ncas.authn.ldap[0].search-filter=uid={user}\n";
const TENANT: &str = "11111111-2222-3333-4444-555555555555";
const CLIENT: &str = "client-name=Partner id=castor secret=s3cret";
const DISCOVERY: &str = "discovery-uri=https://id.example.edu/.well-known/openid-configuration";
const SAML: &str = "client-name=Partner keystore-path=file:///etc/cas/sp.jks keystore-password=s3cret \
    private-key-password=s3cret metadata.identity-provider-metadata-path=https://idp.example.edu/metadata";
const CAS: &str = "client-name=Partner login-url=https://cas.other.edu/cas/login";

/// The lines for one provider, from fields with blanks between them.
fn lines(provider: &str, fields: &str) -> String {
    let line = |field| format!("cas.authn.pac4j.{provider}.{field}\n");
    fields.split_whitespace().map(line).collect()
}

fn generic(more: &str) -> String {
    lines("oidc[0].generic", &format!("{CLIENT} {DISCOVERY} {more}"))
}

fn saml(more: &str) -> String {
    lines("saml[0]", &format!("{SAML} {more}"))
}

/// The result, which Castor must read and which shows no secret, and the providers in force.
fn providers(text: &str) -> (Import, Vec<Upstream>) {
    let import = import(&format!("{SERVER}{text}")).unwrap();
    let toml = import.toml("cas.properties");
    let shown = format!("{}{}", as_text(&import), as_json(&import, &toml));
    assert!(!shown.contains("s3cret"), "{shown}");
    let all = loaded(&toml).authn.upstream.0;
    (import, all)
}

fn only(text: &str) -> (Import, Upstream) {
    let (import, mut all) = providers(text);
    assert_eq!(all.len(), 1, "{}", as_text(&import));
    (import, all.remove(0))
}

/// The result as the operator has it after removing the `#` of the tables, and of the lines that begin like `chosen`.
fn completed(import: &Import, chosen: &[&str]) -> Vec<Upstream> {
    let toml = import.toml("cas.properties");
    let (whole, comments) = toml.split_once("# Not complete").unwrap();
    let lines = comments
        .lines()
        .skip(1)
        .filter_map(|line| line.strip_prefix("# "));
    let lines = lines.map(|line| match line.strip_prefix("#   ") {
        Some(choice) if chosen.iter().any(|one| choice.starts_with(one)) => choice,
        _ => line,
    });
    let lines: Vec<&str> = lines
        .filter(|line| !line.starts_with("Not complete"))
        .collect();
    loaded(&format!("{whole}{}", lines.join("\n")))
        .authn
        .upstream
        .0
}

#[test]
fn a_provider_of_openid_connect_moves_over() {
    let (import, one) = only(&generic(
        "display-name=Campus autoRedirectType=SERVER scope=profile,groups max-clock-skew=PT10M use-nonce=false \
         disable-pkce=true custom-params.domain_hint=example.edu custom-params[max_age]=60 \
         custom-params.client_secret=s3cret mapped-claims[0]=given_name->givenName mapped-claims[1]=login->uid \
         principal-id-attribute=uid",
    ));
    let Some(Protocol::Oidc(oidc)) = one.protocol() else {
        panic!("{one:?}");
    };
    assert_eq!((&*one.name, &*oidc.client_id), ("Partner", "castor"));
    assert_eq!(oidc.issuer, "https://id.example.edu");
    assert_eq!(oidc.scope, "openid profile groups");
    assert_eq!(Vec::from_iter(oidc.parameters.keys()), ["domain_hint"]);
    assert_eq!(one.title.as_ref().unwrap().0["en"], "Campus");
    assert!(one.automatic && one.sign_out == SignOut::Always);
    assert_eq!(one.skew().as_secs(), 300);
    assert_eq!(one.attributes["given_name"], "givenName");
    assert_eq!(one.user, "login", "the name before the renaming");
    assert_eq!(
        (one.account, one.prefix.as_deref()),
        (Account::None, Some(""))
    );
    let file = oidc.client_secret_file.display().to_string();
    assert!(row(&import, ".secret").note.contains(&file));
    assert_eq!(verdict(row(&import, "skew")), "to check");
    assert!(row(&import, "[max_age]").matters());
    for field in ["use-nonce", "disable-pkce"] {
        assert_eq!(verdict(row(&import, field)), "default anyway");
    }
}

#[test]
fn each_kind_keeps_its_issuer_its_return_address_and_its_user_names() {
    use ReturnBy::{Path, Query};
    let (tenant, entra) = (
        format!("tenant={TENANT}"),
        "https://login.microsoftonline.com",
    );
    let (entra, google) = (
        format!("{entra}/{TENANT}/v2.0"),
        "https://accounts.google.com",
    );
    let realm = "realm=people base-uri=https://id.example.edu/auth/";
    for (provider, fields, issuer, by, user, class) in [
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
        let own = lines(provider, &format!("{CLIENT} {fields}"));
        let (_, one) = only(&format!(
            "{own}{LDAP}cas.authn.pac4j.core.typed-id-used=true\n"
        ));
        let address = match one.protocol() {
            Some(Protocol::Oidc(oidc)) => &*oidc.issuer,
            Some(Protocol::Cas(cas)) if cas.version == 2 => &*cas.url,
            _ => "",
        };
        assert_eq!((address, one.returns_by(), &*one.user), (issuer, by, user));
        assert_eq!(one.prefix, Some(format!("org.pac4j.{class}#")));
    }
}

#[test]
fn a_return_address_stays_or_the_operator_hears_the_new_one() {
    let login = "callback-url=https://sso.example.edu/cas/login";
    for (more, by, stays) in [
        ("callback-url-type=QUERY_PARAMETER", ReturnBy::Query, true),
        (login, ReturnBy::Path, true),
        (
            &format!("{login}?client_name=Partner callback-url-type=NONE"),
            ReturnBy::Query,
            true,
        ),
        ("callback-url-type=NONE", ReturnBy::Path, false),
        (
            "callback-url=https://old.example.edu/cas/login",
            ReturnBy::Path,
            false,
        ),
    ] {
        let (import, one) = only(&generic(more));
        assert_eq!(one.returns_by(), by, "{more}");
        let asks = as_text(&import).contains("register https://sso.example.edu/cas/login/Partner");
        assert_eq!(asks, !stays, "{more}");
    }
    let (import, one) = only(&lines("github", "id=castor secret=s3cret"));
    assert_eq!(one.name, "github");
    let address = "register https://sso.example.edu/cas/login?client_name=github";
    assert!(as_text(&import).contains(address));
}

#[test]
fn a_provider_of_saml_keeps_entity_id_and_key() {
    let (import, one) = only(&saml(
        "mapped-attributes=urn:oid:2.5.4.42->givenName,sn->surname",
    ));
    let Some(Protocol::Saml(own)) = one.protocol() else {
        panic!("{one:?}");
    };
    assert_eq!(
        own.entity_id.as_deref(),
        Some("https://apereo.org/cas/samlsp")
    );
    assert_eq!((one.skew().as_secs(), one.attributes.len()), (300, 2));
    let files = format!(
        "store='/etc/cas/sp.jks'; pem='{}'",
        own.key_files[0].display()
    );
    assert!(as_text(&import).contains(&files), "{}", as_text(&import));

    let (import, one) = only(&lines(
        "saml[0]",
        "clientName=Partner keystorePath=/etc/it's.jks keystoreAlias=$(id) serviceProviderEntityId=urn:sp \
         identityProviderMetadataPath=file:/etc/cas/idp.xml acceptedSkew=30",
    ));
    let Some(Protocol::Saml(own)) = one.protocol() else {
        panic!("{one:?}");
    };
    assert_eq!(
        (own.entity_id.as_deref(), one.skew().as_secs()),
        (Some("urn:sp"), 30)
    );
    assert_eq!(own.metadata_file, Some("/etc/cas/idp.xml".into()));
    let commands = &import.commands[0];
    assert!(commands.contains(r"'/etc/it'\''s.jks'") && commands.contains("alias='$(id)'\n"));
}

#[test]
fn where_names_can_meet_the_operator_says_who_people_are() {
    let second = lines(
        "cas[0]",
        "client-name=Other login-url=https://cas.other.edu/login",
    );
    let twin = lines(
        "oidc[1].generic",
        &format!("client-name=Twin id=b {DISCOVERY}"),
    );
    for other in [
        LDAP,
        "cas.authn.accept.users=ada::s3cret\n",
        "cas.authn.jdbc.query[0].sql=SELECT 1\n",
        &second,
        &format!("{twin}cas.authn.pac4j.core.typed-id-used=true\n"),
    ] {
        let (import, all) = providers(&format!("{}{other}", generic("")));
        assert!(all.is_empty(), "{other}");
        let note = &row(&import, "generic.id").note;
        assert!(
            note.contains("account = \"required\", user_pattern = '.+'"),
            "{note}"
        );
        assert!(as_text(&import).contains("prefix = \"partner:\""));
        let all = completed(&import, &["account = \"required\"", "user_pattern"]);
        assert_eq!(
            (&*all[0].name, all[0].account),
            ("Partner", Account::Required)
        );
    }
    for other in [
        "cas.authn.accept.users=\n",
        &format!("{second}cas.authn.pac4j.cas[0].enabled=false\n"),
    ] {
        only(&format!("{}{other}", generic("")));
    }
}

#[test]
fn what_is_unsafe_or_unknown_keeps_the_provider_out() {
    let azure = |more| lines("oidc[0].azure", &format!("{CLIENT} {more}"));
    let discovery = |url| {
        generic(&format!(
            "discovery-uri={url}/.well-known/openid-configuration"
        ))
    };
    let core = |line| format!("{}cas.authn.pac4j.core.{line}\n", generic(""));
    let address = "name-id-policy-format=urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress";
    for (text, why) in [
        (generic("principal-attribute-id=email"), "requires domains"),
        (core("principal-id-attribute=email"), "requires domains"),
        (
            generic("principal-id-attribute=uid mapped-claims=email->uid"),
            "requires domains",
        ),
        (saml(address), "requires domains"),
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
            lines("cas[0]", "login-url=http://cas.other.edu/login"),
            "plain http is refused",
        ),
        (generic("principal-id-attribute=${CLAIM}"), "cannot be read"),
        (core("typed-id-used=${TYPED}"), "cannot be read"),
        (generic("enabled=${ON}"), "cannot be read"),
        (generic(r"client-name=a\n[http]"), "control character"),
        (generic("client-name=login"), "name: must be"),
    ] {
        let (import, all) = providers(&text);
        assert!(all.is_empty(), "{text}");
        assert!(as_text(&import).contains(why), "{}", as_text(&import));
        assert!(import.toml("").contains("# [[authn.upstream]]"));
    }
    let (mail, _) = providers(&generic("principal-attribute-id=email"));
    let one = &completed(&mail, &["domains"])[0];
    assert_eq!((&*one.domains[0], &one.prefix), ("example.edu", &None));

    let homeless = import(&generic("")).unwrap();
    assert!(row(&homeless, ".id").note.contains("http.public_url"));
}

#[test]
fn a_switch_that_weakens_a_check_is_refused() {
    let other = |more| lines("oauth2[0]", more);
    for (text, field) in [
        (saml("all-signature-validation-disabled=true"), "disabled"),
        (generic("allow-unsigned-id-tokens=TRUE"), "tokens"),
        (generic("response-type=id_token"), "response-type"),
        (other("id=a with-state=false"), "with-state"),
    ] {
        let (import, _) = providers(&text);
        let row = row(&import, field);
        assert!(
            row.matters() && row.note.starts_with("is refused: "),
            "{row:?}"
        );
    }
    let (import, _) = only(&generic(
        "allow-unsigned-id-tokens=false response-type=code",
    ));
    assert!(!as_text(&import).contains("is refused"));
}

#[test]
fn what_has_no_counterpart_has_a_remedy() {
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
        let (import, all) = providers(&format!("cas.authn.{property}=s3cret\n"));
        let row = row(&import, property);
        assert!(
            all.is_empty() && row.matters() && row.note.contains(remedy),
            "{row:?}"
        );
    }
}

#[test]
fn a_node_gets_each_provider_once_also_as_a_comment() {
    for (other, in_force) in [("", 1), (LDAP, 0)] {
        let (import, _) = providers(&format!("{}{other}", generic("")));
        let (once, _) = import.added_to("[log]\nlevel = \"info\"\n").unwrap();
        assert_eq!(once.matches("[[authn.upstream]]").count(), 1, "{once}");
        assert_eq!(loaded(&once).authn.upstream.0.len(), in_force);
        assert_eq!(import.added_to(&once).unwrap().0, once);
    }
}

#[test]
fn the_accounts_of_the_configuration_make_the_operator_choose() {
    use crate::import::{has_accounts, judge, properties};
    for (own, is_open) in [("", false), ("[authn.file]\npath = \"users.toml\"", true)] {
        let all = properties::parse(&format!("{SERVER}{}", generic("")));
        let import = judge::import_beside(all, has_accounts(own)).unwrap();
        let text = import.toml("cas.properties");
        assert_eq!(text.contains("\naccount = \"none\""), !is_open, "{text}");
    }
}

#[test]
fn client_authentication_and_a_discovery_url_with_parameters_are_kept() {
    let url = "https://id.example.edu/tenant/v2.0/.well-known/openid-configuration?appid=castor";
    let (_, provider) = only(&generic(&format!(
        "client-authentication-method=client_secret_basic discovery-uri={url}"
    )));
    let Some(Protocol::Oidc(oidc)) = provider.protocol() else {
        panic!("{provider:?}")
    };
    assert_eq!(
        oidc.client_authentication,
        Some(castor_config::upstream::ClientAuthentication::Basic)
    );
    assert_eq!(
        (&*oidc.issuer, oidc.discovery_url.as_deref()),
        ("https://id.example.edu/tenant/v2.0", Some(url))
    );
}
