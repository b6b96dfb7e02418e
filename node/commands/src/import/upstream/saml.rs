//! The keys of a provider of SAML 2, and the commands that take Castor's key out of Java's key store.

use super::super::group::{OFF, Rule, Rules};
use super::super::judge::Verdict;
use super::super::values;
use super::Provider;

/// The entity id of every Apereo CAS that has not set one.
const ENTITY_ID: &str = "https://apereo.org/cas/samlsp";

/// For how long a sign-in at the provider counts in Apereo CAS by default.
const LIFETIME_MS: u64 = 3_600_000;

const RULES: Rules = &[
    (
        &["allsignaturevalidationdisabled"],
        Rule::Only(
            OFF,
            "is refused: anyone could forge a response and log in as any user. Castor always \
             verifies the signature: configure the IdP to sign with a key from its metadata",
        ),
    ),
    (
        &["wantsassertionssigned", "wantsresponsessigned"],
        Rule::Anyway("the response or the assertion must always be signed"),
    ),
    (
        &["keystorepassword", "privatekeypassword", "keystorealias"],
        Rule::Anyway("only needed by the commands that create the PEM file"),
    ),
    (
        &["forceauth"],
        Rule::Only(
            OFF,
            "Castor sends ForceAuthn only when a service requires a new login: set ssoEnabled to \
             false in the accessStrategy of those services",
        ),
    ),
    (
        &["passive"],
        Rule::Only(
            OFF,
            "passive login is not supported: the IdP may always show its pages",
        ),
    ),
    (
        &["authncontextclassref"],
        Rule::Only(
            &[
                "urn:oasis:names:tc:saml:2.0:ac:classes:passwordprotectedtransport",
                "urn:oasis:names:tc:saml:2.0:ac:classes:password",
                "urn:oasis:names:tc:saml:2.0:ac:classes:unspecified",
            ],
            "Castor requests an authentication context only when MFA is required: add it to \
             `factors` in this table, and set factors.demanded_of",
        ),
    ),
    (
        &["authncontextcomparisontype"],
        Rule::Anyway("only the authentication contexts in `factors` apply"),
    ),
    (
        &["serviceprovidermetadatapath", "metadata.serviceprovider"],
        Rule::Anyway("Castor generates its SP metadata, and serves it at /sp/NAME/metadata"),
    ),
    (
        &["messagestorefactory"],
        Rule::Anyway("a response is accepted only once, and only in the browser that requested it"),
    ),
    (
        &["certificate", "forcekeystoregeneration"],
        Rule::Anyway("Castor does not generate a key: it uses saml.key_files"),
    ),
    (
        &["requestedattributes", "attributeconsumingserviceindex"],
        Rule::Dropped("Castor does not request attributes: agree on them with the IdP's operator"),
    ),
    (
        &["saml2attributeconverter"],
        Rule::Only(
            &[],
            "Castor runs no custom code: rename attributes in `attributes`",
        ),
    ),
    (
        &[
            "assertionconsumerserviceindex",
            "blockedsignature",
            "destinationbinding",
            "logoutre",
            "metadatasignerstrategy",
            "nameidpolicyallowcreate",
            "partiallogout",
            "providername",
            "requestinitiatorurl",
            "response",
            "sign",
            "singlelogout",
            "supportedprotocols",
            "usenamequalifier",
        ],
        Rule::Dropped(
            "the message format is not configurable: test it with `castor accounts test \
             --upstream`, and give the IdP Castor's metadata if it fails",
        ),
    ),
    (
        &[
            "identityprovidermetadatapath",
            "metadata.identityprovidermetadataaggregate",
            "nameidattribute",
        ],
        Rule::Anyway("other properties determine this"),
    ),
];

impl Provider {
    pub(super) fn read_saml(&mut self) {
        self.set("saml.entity_id", ENTITY_ID, &[]);
        self.copy("serviceproviderentityid", "saml.entity_id");
        self.copy("nameidpolicyformat", "saml.name_id_format");
        self.read_metadata();
        self.read_key();
        // The default of Apereo CAS.
        self.set("clock_skew", "5m", &[]);
        self.read_skew("acceptedskew");
        self.read_attributes("mappedattributes");
        let field = "maximumauthenticationlifetime";
        if let Some(value) = self.group.peek(field) {
            let ms = values::duration_ms(value, 1_000);
            let security = ms.is_ok_and(|ms| (1..LIFETIME_MS).contains(&ms));
            let why = "the age of the login at the IdP is checked only when a service requires a new \
                 login";
            self.group
                .say(field, Verdict::NotSupported { security }, why);
        }
        self.group.apply(RULES);
    }

    fn read_metadata(&mut self) {
        let field = match self.group.has("metadata.identityprovidermetadatapath") {
            true => "metadata.identityprovidermetadatapath",
            false => "identityprovidermetadatapath",
        };
        let Some(location) = self.address(field) else {
            return;
        };
        if location.starts_with("https://") || location.starts_with("http://") {
            self.set("saml.metadata_url", location, &[field]);
        } else if let Some(path) = path(&location) {
            self.set("saml.metadata_file", path, &[field]);
        } else {
            let file = self.file("-metadata.xml");
            self.set("saml.metadata_file", &*file, &[]);
            let why = format!("is not an absolute path or URL: copy the metadata to {file}");
            self.group.refuse(field, why);
        }
        let field = "metadata.identityprovidermetadataaggregate";
        if self.group.has(field) && !self.group.is_off(field) {
            self.lacks(
                "its metadata has several IdPs: name one in saml.provider, or set \
                 saml.discovery_url",
            );
        }
    }

    fn read_key(&mut self) {
        let file = self.file("-saml.pem");
        self.set("saml.key_files", vec![&*file], &[]);
        let store = self.group.peek("keystorepath").and_then(path);
        let alias = self.group.peek("keystorealias").filter(|it| !it.is_empty());
        let commands = commands(store.as_deref().unwrap_or("KEYSTORE"), alias, &file);
        self.commands.push(commands);
        let mut why = format!("the IdP trusts this key: create {file} with the commands below");
        if store.is_none() {
            why.push_str(", replacing KEYSTORE with the path of the keystore");
        }
        match self.group.has("keystorepath") {
            true => self.group.refuse("keystorepath", why),
            false => self.questions.push(why),
        }
    }
}

/// The path in a location of Spring, if it is a whole one.
fn path(location: &str) -> Option<String> {
    let path = location.strip_prefix("file:").unwrap_or(location);
    let whole = || format!("/{}", path.trim_start_matches('/'));
    path.starts_with('/').then(whole)
}

/// Commands for bash that ask for both passwords, and write key and certificate into `file`.
///
/// Apereo CAS makes stores whose key has a password of its own. In a JKS, keytool reads such a key by its alias. In a PKCS 12
/// only OpenSSL reads it, and then fails at the certificate, which has the store's password.
fn commands(store: &str, alias: Option<&str>, file: &str) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let alias = alias.map_or_else(
        || r#"$(keytool -list -keystore "$store" -storepass:env STORE | grep -m1 PrivateKeyEntry | cut -d, -f1)"#.to_owned(),
        quoted,
    );
    let (store, file) = (quoted(store), quoted(file));
    format!(
        r#"(
  set -e; umask 077; store={store}; pem={file}
  tmp=$(mktemp -d); trap 'rm -r "$tmp"' EXIT; export STORE KEY
  read -rsp 'keystore-password: ' STORE; echo; read -rsp 'private-key-password: ' KEY; echo
  alias={alias}
  pass=pass:temporary
  keytool -importkeystore -srckeystore "$store" -srcstorepass:env STORE -srcalias "$alias" -srckeypass:env KEY \
    -destkeystore "$tmp/key.p12" -deststoretype PKCS12 -deststorepass temporary -destkeypass temporary \
    || {{ echo 'Trying OpenSSL instead.'; cp "$store" "$tmp/key.p12"; pass=env:KEY; }}
  (openssl pkcs12 -in "$tmp/key.p12" -passin $pass -nomacver -nocerts -nodes 2>/dev/null || true) | openssl pkey > "$tmp/key.pem"
  keytool -exportcert -rfc -keystore "$store" -storepass:env STORE -alias "$alias" >> "$tmp/key.pem"
  install -D -m 600 "$tmp/key.pem" "$pem"; echo "Wrote $pem"
)
"#
    )
}
