//! `castor saml federation add`: writes a single definition for all SPs of a federation.
//!
//! Every user identifier depends on the salt in that definition. Running the command again
//! therefore keeps the salt, and a second federation reuses it.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use castor_saml::keys::Certificate;
use castor_util::placeholder::check_fixed_secret;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::add::{change_verb, parse_attribute_name, warn_if_idp_incomplete};
use crate::client::{AdminClient, CommonArgs, parse_response};
use crate::documents::{self, FetchedVersion, SERVICES};
use crate::table::sanitize;
use crate::{CommandResult, print, print_json, print_stderr};
use castor_api::documents::DocumentChangeRequest;
use castor_config::pem;
use castor_config::source::read_bounded;
use castor_services::definition::{FEDERATION_POLICY, to_json_with_secrets};
use castor_services::{json as source, uploaded};
use castor_util::clock::{Clock, Rng};
use castor_util::text;

/// Sorts after all other definitions. Those from Apereo CAS often have orders in the thousands.
const EVALUATION_ORDER: i64 = 2_000_000_000;
const POLICY_FIELD: &str = "attributeReleasePolicy";
const USERNAME_FIELD: &str = "usernameAttributeProvider";
const GENERATOR_FIELD: &str = "persistentIdGenerator";

#[derive(Debug, Subcommand)]
pub(super) enum FederationCommand {
    /// Registers all SPs in a federation's signed metadata. Each SP receives the attributes of its
    /// entity categories.
    #[command(
        after_help = "Examples:\n  castor saml federation add https://mdq.example.org --mdq --certificate \
        /etc/castor/saml/federation.crt\n  castor saml federation add https://metadata.example.org/all.xml --certificate \
        /etc/castor/saml/federation.crt \\\n    --salt-file salt.txt --id-attribute uid --encoding BASE64\n\n\
        Running the command again with the same URL changes only the options that you pass. Use \
        castor services to show, change or delete the service definition."
    )]
    Add(Box<AddFederationArgs>),
}

#[derive(Debug, Args)]
pub(super) struct AddFederationArgs {
    /// URL of the metadata, or the absolute path of a file that exists on every node. A URL with
    /// `{0}` in place of the entity ID refers to a metadata query (MDQ) server.
    url: String,
    /// Treats the URL as the base URL of an MDQ server, and appends `/entities/{0}`.
    #[arg(long)]
    mdq: bool,
    /// PEM file with the certificates that sign the metadata. It must exist at this path on every
    /// node.
    #[arg(long, value_name = "FILE")]
    certificate: PathBuf,
    /// Name of the service definition. Defaults to "Federation".
    #[arg(long)]
    name: Option<String>,
    /// Comma-separated entity categories to support: access (or anonymous, pseudonymous,
    /// personalized), research-and-scholarship, code-of-conduct, european-student-identifier.
    /// Defaults to all.
    #[arg(long, value_delimiter = ',')]
    categories: Vec<String>,
    /// Comma-separated registrars whose SPs receive their required attributes even without an
    /// entity category.
    #[arg(long, value_name = "REGISTRARS", value_delimiter = ',')]
    requested_from: Vec<String>,
    /// Comma-separated attributes that are never released.
    #[arg(long, value_name = "ATTRIBUTES", value_delimiter = ',', value_parser = parse_attribute_name)]
    withheld: Vec<String>,
    /// File with the salt for user identifiers, such as Shibboleth's `idp.persistentId.salt`.
    /// Defaults to the salt of another federation, or else a new salt.
    #[arg(long, value_name = "FILE", requires = "encoding")]
    salt_file: Option<PathBuf>,
    /// Source attribute for user identifiers. Its value must never change or be reassigned to
    /// another user. Defaults to the user name.
    #[arg(long, value_name = "ATTRIBUTE", value_parser = parse_attribute_name)]
    id_attribute: Option<String>,
    /// Encoding of persistent IDs. Defaults to BASE32. With `--salt-file`, specify the encoding
    /// that the old IdP used.
    #[arg(long, value_parser = ["BASE32", "BASE64"])]
    encoding: Option<String>,
    /// Allows changing the salt, the source attribute or the encoding. SPs then treat existing
    /// users as new users.
    #[arg(long)]
    change_identifiers: bool,
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(FederationCommand::Add(args): &FederationCommand) -> CommandResult {
    let location = metadata_location(args);
    let (certificate, signers) = read_signers(&args.certificate)?;
    let client = AdminClient::new(&args.common.node)?;
    let stored = find_federations(&documents::fetch_all(&client, SERVICES)?);
    let existing = stored
        .iter()
        .find(|(_, definition, _)| definition["metadataLocation"] == location);
    let (key, mut document, base_version) = existing.cloned().unwrap_or_else(|| {
        let id = Clock::system().wall_ms().as_millis();
        (
            id.to_string(),
            new_definition(id, &location),
            "none".to_owned(),
        )
    });
    document["metadataSignatureLocation"] = json!(format!("file:{}", certificate.display()));
    if let Some(name) = &args.name {
        document["name"] = json!(name);
    }
    set_policy(&mut document, args);
    let mut providers = existing
        .into_iter()
        .chain(&stored)
        .map(|(_, definition, _)| &definition[USERNAME_FIELD]);
    let previous = providers.find(|provider| provider[GENERATOR_FIELD]["salt"].is_string());
    document[USERNAME_FIELD] = build_username_provider(previous, args)?;
    if previous.is_some_and(|previous| *previous != document[USERNAME_FIELD])
        && !args.change_identifiers
    {
        return Err(anyhow!(
            "nothing was changed: services would receive different identifiers for the same \
             users. If that is what you want, add --change-identifiers"
        )
        .into());
    }
    let change = DocumentChangeRequest {
        key: key.clone(),
        content: Some(format!("{document:#}")),
        expected_version: Some(base_version),
    };
    let response = documents::submit_changes(&client, SERVICES, &[change])?;
    if args.common.json {
        return print_json(&response);
    }
    let verb = change_verb(&parse_response(&response)?, existing.is_none());
    let name = sanitize(document["name"].as_str().unwrap_or_default());
    let location = sanitize(&location);
    print(&format!(
        "{verb} {name}, definition {key}, for the services in {location}\n"
    ))?;
    for signer in signers {
        let fingerprint = signer.fingerprint();
        print_stderr(&format!(
            "compare with what the federation publishes: the certificate has the SHA-256 fingerprint {fingerprint}"
        ));
    }
    print_stderr(&format!("every node needs {}", certificate.display()));
    if existing.is_none() && !stored.is_empty() {
        print_stderr(
            "its release policy comes only from these options: --categories, --requested-from and \
             --withheld of other federations do not apply",
        );
    }
    warn_about_identifiers(previous, &document[USERNAME_FIELD], args);
    warn_if_scopes_unset(&client);
    warn_if_idp_incomplete(&client);
    Ok(())
}

fn metadata_location(args: &AddFederationArgs) -> String {
    let url = args.url.trim();
    if !args.mdq || url.contains("{0}") {
        return url.to_owned();
    }
    let base = url.trim_end_matches('/');
    let base = base.strip_suffix("/entities").unwrap_or(base);
    format!("{base}/entities/{{0}}")
}

/// Returns the absolute path of the file, and its certificates.
fn read_signers(file: &Path) -> anyhow::Result<(PathBuf, Vec<Certificate>)> {
    let name = || file.display().to_string();
    let text = pem::read_certificate_text(file).with_context(name)?;
    let certificates = Certificate::parse_all(&text).with_context(name)?;
    let unused = text
        .matches("-----BEGIN")
        .count()
        .saturating_sub(certificates.len());
    if unused > 0 {
        print_stderr(&format!(
            "{}: {unused} of the certificates cannot verify metadata: the key is neither RSA with 2048 to 8192 bits nor EC P-256",
            name()
        ));
    }
    Ok((std::path::absolute(file)?, certificates))
}

/// Returns the id, content and version of each stored definition that uses the federation release
/// policy.
fn find_federations(stored: &[FetchedVersion]) -> Vec<(String, Value, String)> {
    let federations = stored.iter().filter_map(|version| {
        let mut document = to_json_with_secrets(&source::parse(version.content.as_deref()?).ok()?);
        federation_policy_mut(document.get_mut(POLICY_FIELD)?)?;
        Some((version.key.clone(), document, version.version.clone()))
    });
    federations.collect()
}

/// Finds the first federation release policy, also inside a policy chain.
fn federation_policy_mut(policy: &mut Value) -> Option<&mut Value> {
    if policy["@class"] == FEDERATION_POLICY {
        return Some(policy);
    }
    match policy {
        Value::Array(list) => list.iter_mut().find_map(federation_policy_mut),
        chain => federation_policy_mut(chain.get_mut("policies")?),
    }
}

fn new_definition(id: u64, location: &str) -> Value {
    let mut document = uploaded::new_definition(id);
    document["serviceId"] = json!(".+");
    document["name"] = json!("Federation");
    document["evaluationOrder"] = json!(EVALUATION_ORDER);
    document["metadataLocation"] = json!(location);
    // Federations publish encryption keys and expect them to be used.
    document["encryptAssertions"] = json!(true);
    document["encryptionOptional"] = json!(true);
    document[POLICY_FIELD] = json!({
        "@class": FEDERATION_POLICY,
        "categories": ["access", "research-and-scholarship", "code-of-conduct", "european-student-identifier"],
    });
    document
}

fn set_policy(document: &mut Value, args: &AddFederationArgs) {
    let lists = [
        ("categories", &args.categories),
        ("requestedFrom", &args.requested_from),
        ("withheld", &args.withheld),
    ];
    if let Some(policy) = federation_policy_mut(&mut document[POLICY_FIELD]) {
        for (key, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            policy[key] = json!(list);
        }
    }
}

/// Builds the `usernameAttributeProvider` that holds the salt. It keeps the values of `previous`
/// that no option overrides.
fn build_username_provider(
    previous: Option<&Value>,
    args: &AddFederationArgs,
) -> anyhow::Result<Value> {
    let mut provider = previous.cloned().unwrap_or_else(|| {
        let salt = hex::encode(Rng::system().bytes::<32>());
        json!({
            "@class": "org.apereo.cas.services.AnonymousRegisteredServiceUsernameAttributeProvider",
            GENERATOR_FIELD: {
                "@class": "org.apereo.cas.authentication.principal.ShibbolethCompatiblePersistentIdGenerator",
                "salt": salt,
                "encoding": "BASE32",
            },
        })
    });
    let generator = &mut provider[GENERATOR_FIELD];
    if let Some(file) = &args.salt_file {
        generator["salt"] = json!(read_salt(file).with_context(|| file.display().to_string())?);
    }
    for (key, value) in [
        ("attribute", &args.id_attribute),
        ("encoding", &args.encoding),
    ] {
        if let Some(value) = value {
            generator[key] = json!(value);
        }
    }
    Ok(provider)
}

/// Spaces inside the salt are significant. A BOM and the trailing newline are not.
fn read_salt(file: &Path) -> anyhow::Result<String> {
    let text = zeroize::Zeroizing::new(read_bounded(file)?);
    let salt = text.trim_end_matches(['\n', '\r']);
    if salt.contains('\n') || salt.contains("idp.persistentId") {
        bail!("this file must contain only the salt: the value of idp.persistentId.salt");
    }
    if let Err(error) = check_fixed_secret(salt) {
        bail!("this file {error}");
    }
    if let Some(invisible) = text::find_invisible(salt) {
        bail!(
            "the salt has the blank or invisible character U+{:04X}, which changes all identifiers: remove it. If the old \
             server did use it, write the salt into the definition with castor services put",
            u32::from(invisible)
        );
    }
    if salt.len() < 16 {
        bail!(
            "the salt must have at least 16 characters, or services could find out who is behind \
             a pseudonym"
        );
    }
    Ok(salt.to_owned())
}

fn warn_about_identifiers(previous: Option<&Value>, current: &Value, args: &AddFederationArgs) {
    match previous {
        Some(previous) if previous == current => return,
        Some(_) => print_stderr(
            "the federation's services will receive different user identifiers than before",
        ),
        None if args.salt_file.is_some() => {}
        None => print_stderr(
            "user identifiers depend on the new salt in this definition: keep backups. If \
             services already have identifiers from another IdP, run this again with --salt-file \
             and --change-identifiers before anyone logs in",
        ),
    }
    if current[GENERATOR_FIELD]["attribute"].is_null() {
        print_stderr(
            "identifiers are derived from user names. If a user name can change or be reassigned, \
             run this again with --id-attribute and --change-identifiers",
        );
    }
}

fn warn_if_scopes_unset(client: &AdminClient) {
    let Ok(settings) = documents::fetch_all(client, crate::settings::SETTINGS) else {
        return;
    };
    let mut settings = settings.iter();
    if !settings.any(|setting| setting.key == "saml.scopes" && setting.content.is_some()) {
        print_stderr(
            "identifiers and affiliations need your domain as their scope. Unless it is set in \
             the nodes' files, run: castor settings set saml.scopes DOMAIN",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_salt_from(bytes: &[u8]) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read_salt(file.path())
    }

    #[test]
    fn invisible_characters_in_salt_are_stripped_or_reported() {
        let salt = "Kq7-vb2_Hn9xTz4Lm0Rw";
        let saved = format!("\u{feff}{salt}\r\n");
        let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_salt_from(saved.as_bytes()).unwrap(), salt);
        assert_eq!(read_salt_from(&utf16).unwrap(), salt);
        assert_eq!(
            read_salt_from(b"a salt with blanks\n").unwrap(),
            "a salt with blanks"
        );
        for (text, expected) in [
            (format!("{salt} \r\n"), "U+0020"),
            (format!("\t{salt}"), "U+0009"),
            (format!("a\u{200b}{salt}"), "U+200B"),
        ] {
            let error = read_salt_from(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains(salt), "{error}");
        }
    }
}
