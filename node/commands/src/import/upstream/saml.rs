//! Converts the properties of SAML 2 IdPs, and generates the commands that export the SP key from a
//! Java keystore.

use super::super::convert::ImportStatus;
use super::super::rule::{FALSE_VALUES, Rule, Rules};
use super::super::values;
use super::IdpDraft;

/// The default of Apereo CAS.
const DEFAULT_ENTITY_ID: &str = "https://apereo.org/cas/samlsp";

/// How old a login at the IdP may be by default in Apereo CAS.
const DEFAULT_AUTHN_LIFETIME_MS: u64 = 3_600_000;

const RULES: Rules = &[
    (
        &["allsignaturevalidationdisabled"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "is refused: anyone could forge a response and log in as any user. Castor always \
             verifies the signature: configure the IdP to sign with a key from its metadata",
        ),
    ),
    (
        &["wantsassertionssigned", "wantsresponsessigned"],
        Rule::Dropped(
            "Castor requires a signature on the response or on the assertion, but not on both",
        ),
    ),
    (
        &["keystorepassword", "privatekeypassword", "keystorealias"],
        Rule::Internal("only needed by the commands that create the PEM file"),
    ),
    (
        &["forceauth"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "Castor sends ForceAuthn only when a service requires a new login: set ssoEnabled to \
             false in the accessStrategy of those services",
        ),
    ),
    (
        &["passive"],
        Rule::ManualUnless(
            FALSE_VALUES,
            "passive login is not supported: the IdP may always show its pages",
        ),
    ),
    (
        &["authncontextclassref"],
        Rule::ManualUnless(
            &[
                "urn:oasis:names:tc:saml:2.0:ac:classes:passwordprotectedtransport",
                "urn:oasis:names:tc:saml:2.0:ac:classes:password",
                "urn:oasis:names:tc:saml:2.0:ac:classes:unspecified",
            ],
            "Castor requests an authentication context only when MFA is required: add it to \
             `factors` in this table, and set factors.required_for",
        ),
    ),
    (
        &["authncontextcomparisontype"],
        Rule::Dropped("only the authentication contexts in `factors` apply"),
    ),
    (
        &["serviceprovidermetadatapath", "metadata.serviceprovider"],
        Rule::Internal("Castor generates its SP metadata, and serves it at /sp/NAME/metadata"),
    ),
    (
        &["messagestorefactory"],
        Rule::Internal(
            "a response is accepted only once, and only in the browser that requested it",
        ),
    ),
    (
        &["certificate", "forcekeystoregeneration"],
        Rule::Internal("Castor does not generate a key: it uses saml.key_files"),
    ),
    (
        &["requestedattributes", "attributeconsumingserviceindex"],
        Rule::Dropped("Castor does not request attributes: agree on them with the IdP's operator"),
    ),
    (
        &["saml2attributeconverter"],
        Rule::Manual("Castor runs no custom code: rename attributes in `attributes`"),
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
        Rule::Internal("other properties determine this"),
    ),
];

impl IdpDraft {
    pub(super) fn read_saml(&mut self) {
        self.set("saml.entity_id", DEFAULT_ENTITY_ID, &[]);
        self.copy_field("serviceproviderentityid", "saml.entity_id");
        self.copy_field("nameidpolicyformat", "saml.name_id_format");
        self.read_metadata();
        self.read_key();
        // The default of Apereo CAS.
        self.set("clock_skew", "5m", &[]);
        self.read_clock_skew("acceptedskew");
        self.read_attributes("mappedattributes");
        let field = "maximumauthenticationlifetime";
        if let Some(value) = self.group.peek(field) {
            let ms = values::parse_duration_ms(value, 1_000);
            let security = ms.is_ok_and(|ms| (1..DEFAULT_AUTHN_LIFETIME_MS).contains(&ms));
            let note = "the age of the login at the IdP is checked only when a service requires a new \
                 login";
            self.group
                .record(field, ImportStatus::NotSupported { security }, note);
        }
        self.group.apply_rules(RULES);
    }

    fn read_metadata(&mut self) {
        let field = if self.group.has("metadata.identityprovidermetadatapath") {
            "metadata.identityprovidermetadatapath"
        } else {
            "identityprovidermetadatapath"
        };
        let Some(location) = self.url_field(field) else {
            return;
        };
        if location.starts_with("https://") || location.starts_with("http://") {
            self.set("saml.metadata_url", location, &[field]);
        } else if let Some(path) = absolute_path(&location) {
            self.set("saml.metadata_file", path, &[field]);
        } else {
            let file = self.file_path("-metadata.xml");
            self.set("saml.metadata_file", &*file, &[]);
            let note = format!("is not an absolute path or URL: copy the metadata to {file}");
            self.group.mark_manual(field, note);
        }
        let field = "metadata.identityprovidermetadataaggregate";
        if self.group.has(field) && !self.group.is_false(field) {
            self.add_blocker(
                "its metadata has several IdPs: name one in saml.provider, or set \
                 saml.discovery_url",
            );
        }
    }

    fn read_key(&mut self) {
        let file = self.file_path("-saml.pem");
        self.set("saml.key_files", vec![&*file], &[]);
        let keystore = self.group.peek("keystorepath").and_then(absolute_path);
        let alias = self
            .group
            .peek("keystorealias")
            .filter(|name| !name.is_empty());
        let commands = key_export_script(keystore.as_deref().unwrap_or("KEYSTORE"), alias, &file);
        self.commands.push(commands);
        let mut note = format!("the IdP trusts this key: create {file} with the commands below");
        if keystore.is_none() {
            note.push_str(", replacing KEYSTORE with the path of the keystore");
        }
        if self.group.has("keystorepath") {
            self.group.mark_manual("keystorepath", note)
        } else {
            self.decisions.push(note)
        }
    }
}

/// Returns the path in a Spring resource location, if it is absolute.
fn absolute_path(location: &str) -> Option<String> {
    let path = location.strip_prefix("file:").unwrap_or(location);
    let normalize = || format!("/{}", path.trim_start_matches('/'));
    path.starts_with('/').then(normalize)
}

/// Returns bash commands that prompt for both passwords and write the key and certificate to
/// `file`.
///
/// In keystores created by Apereo CAS, the key has its own password. From a JKS file, keytool can
/// export such a key by alias. From a PKCS #12 file only OpenSSL can, and it then fails on the
/// certificate, which uses the store password.
fn key_export_script(keystore: &str, alias: Option<&str>, file: &str) -> String {
    let shell_quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let alias = alias.map_or_else(
        || r#"$(keytool -list -keystore "$store" -storepass:env STORE | grep -m1 PrivateKeyEntry | cut -d, -f1)"#.to_owned(),
        shell_quote,
    );
    let (keystore, file) = (shell_quote(keystore), shell_quote(file));
    format!(
        r#"(
  set -e; umask 077; store={keystore}; pem={file}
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
