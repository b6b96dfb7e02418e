//! `castor saml federation add`: writes the one definition that serves all services of a federation.
//!
//! All identifiers of people depend on the salt in it. So a second run keeps the salt, and a second federation gets the same.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use castor_saml::keys::Certificate;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::NodeAndFormat;
use super::add::{attribute, tell_what_is_missing};
use crate::client::{Client, read_answer};
use crate::documents::{self, SERVICES, Sent};
use crate::table::harmless;
use crate::{Done, print, print_json, say};
use castor_api::documents::{Change, Changed};
use castor_config::pem;
use castor_config::source::read_bounded;
use castor_services::definition::{FEDERATION_POLICY, whole};
use castor_services::{json as source, uploaded};
use castor_util::clock::{Clock, Rng};
use castor_util::text;

/// Behind all other definitions. Those from Apereo CAS often have orders of several thousands.
const ORDER: i64 = 2_000_000_000;
const POLICY: &str = "attributeReleasePolicy";
const PROVIDER: &str = "usernameAttributeProvider";
const GENERATOR: &str = "persistentIdGenerator";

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
    Add(Box<AddArgs>),
}

#[derive(Debug, Args)]
pub(super) struct AddArgs {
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
    #[arg(long, value_name = "ATTRIBUTES", value_delimiter = ',', value_parser = attribute)]
    withheld: Vec<String>,
    /// File with the salt for user identifiers, such as Shibboleth's `idp.persistentId.salt`.
    /// Defaults to the salt of another federation, or else a new salt.
    #[arg(long, value_name = "FILE", requires = "encoding")]
    salt_file: Option<PathBuf>,
    /// Source attribute for user identifiers. Its value must never change or be reassigned to
    /// another user. Defaults to the user name.
    #[arg(long, value_name = "ATTRIBUTE", value_parser = attribute)]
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
    asked: NodeAndFormat,
}

pub(super) fn run(FederationCommand::Add(args): &FederationCommand) -> Done {
    let location = location(args);
    let (certificate, signers) = signers(&args.certificate)?;
    let client = Client::new(&args.asked.node)?;
    let known = federations(&documents::all(&client, SERVICES)?);
    let former = known
        .iter()
        .find(|(_, one, _)| one["metadataLocation"] == location);
    let (key, mut document, seen) = former.cloned().unwrap_or_else(|| {
        let id = Clock::system().wall_ms();
        (id.to_string(), begin(id, &location), "none".to_owned())
    });
    document["metadataSignatureLocation"] = json!(format!("file:{}", certificate.display()));
    if let Some(name) = &args.name {
        document["name"] = json!(name);
    }
    set_policy(&mut document, args);
    let mut others = former
        .into_iter()
        .chain(&known)
        .map(|(_, one, _)| &one[PROVIDER]);
    let before = others.find(|provider| provider[GENERATOR]["salt"].is_string());
    document[PROVIDER] = provider(before, args)?;
    if before.is_some_and(|before| *before != document[PROVIDER]) && !args.change_identifiers {
        return Err(anyhow!(
            "nothing was changed: services would receive different identifiers for the same \
             users. If that is what you want, add --change-identifiers"
        )
        .into());
    }
    let change = Change {
        key: key.clone(),
        content: Some(format!("{document:#}")),
        seen: Some(seen),
    };
    let answer = documents::send(&client, SERVICES, &[change])?;
    if args.asked.json {
        return print_json(&answer);
    }
    let Changed { changed, .. } = read_answer(&answer)?;
    let verb = match (former, changed.is_empty()) {
        (None, _) => "added",
        (Some(_), false) => "changed",
        (Some(_), true) => "unchanged:",
    };
    let name = harmless(document["name"].as_str().unwrap_or_default());
    let location = harmless(&location);
    print(&format!(
        "{verb} {name}, definition {key}, for the services in {location}\n"
    ))?;
    for signer in signers {
        let fingerprint = signer.fingerprint();
        say(&format!(
            "compare with what the federation publishes: the certificate has the SHA-256 fingerprint {fingerprint}"
        ));
    }
    say(&format!("every node needs {}", certificate.display()));
    if former.is_none() && !known.is_empty() {
        say(
            "its release policy comes only from these options: --categories, --requested-from and \
             --withheld of other federations do not apply",
        );
    }
    tell_of_identifiers(before, &document[PROVIDER], args);
    tell_of_scopes(&client);
    tell_what_is_missing(&client);
    Ok(())
}

fn location(args: &AddArgs) -> String {
    let url = args.url.trim();
    if !args.mdq || url.contains("{0}") {
        return url.to_owned();
    }
    let base = url.trim_end_matches('/');
    let base = base.strip_suffix("/entities").unwrap_or(base);
    format!("{base}/entities/{{0}}")
}

/// The absolute path of the file, and its certificates.
fn signers(file: &Path) -> anyhow::Result<(PathBuf, Vec<Certificate>)> {
    let name = || file.display().to_string();
    let text = pem::read_certificate_text(file).with_context(name)?;
    let all = Certificate::read_all(&text).with_context(name)?;
    let unused = text.matches("-----BEGIN").count().saturating_sub(all.len());
    if unused > 0 {
        say(&format!(
            "{}: {unused} of the certificates cannot verify metadata: the key is neither RSA with 2048 to 8192 bits nor EC P-256",
            name()
        ));
    }
    Ok((std::path::absolute(file)?, all))
}

/// The stored definitions with Castor's policy for federations: id, what it says, and version.
fn federations(known: &[Sent]) -> Vec<(String, Value, String)> {
    let all = known.iter().filter_map(|one| {
        let mut document = whole(&source::parse(one.content.as_deref()?).ok()?);
        own_policy(document.get_mut(POLICY)?)?;
        Some((one.key.clone(), document, one.version.clone()))
    });
    all.collect()
}

/// Castor's policy, or the first such one in a chain.
fn own_policy(policy: &mut Value) -> Option<&mut Value> {
    if policy["@class"] == FEDERATION_POLICY {
        return Some(policy);
    }
    match policy {
        Value::Array(list) => list.iter_mut().find_map(own_policy),
        chain => own_policy(chain.get_mut("policies")?),
    }
}

fn begin(id: u64, location: &str) -> Value {
    let mut document = uploaded::begin(id);
    document["serviceId"] = json!(".+");
    document["name"] = json!("Federation");
    document["evaluationOrder"] = json!(ORDER);
    document["metadataLocation"] = json!(location);
    // Federations publish keys for this, and expect it.
    document["encryptAssertions"] = json!(true);
    document["encryptionOptional"] = json!(true);
    document[POLICY] = json!({
        "@class": FEDERATION_POLICY,
        "categories": ["access", "research-and-scholarship", "code-of-conduct", "european-student-identifier"],
    });
    document
}

fn set_policy(document: &mut Value, args: &AddArgs) {
    let lists = [
        ("categories", &args.categories),
        ("requestedFrom", &args.requested_from),
        ("withheld", &args.withheld),
    ];
    if let Some(policy) = own_policy(&mut document[POLICY]) {
        for (key, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            policy[key] = json!(list);
        }
    }
}

/// The `usernameAttributeProvider` with the salt: the one that there is, as far as the options say nothing else.
fn provider(before: Option<&Value>, args: &AddArgs) -> anyhow::Result<Value> {
    let mut provider = before.cloned().unwrap_or_else(|| {
        let salt = Rng::system().bytes::<32>().map(|byte| format!("{byte:02x}"));
        json!({
            "@class": "org.apereo.cas.services.AnonymousRegisteredServiceUsernameAttributeProvider",
            GENERATOR: {
                "@class": "org.apereo.cas.authentication.principal.ShibbolethCompatiblePersistentIdGenerator",
                "salt": salt.concat(),
                "encoding": "BASE32",
            },
        })
    });
    let generator = &mut provider[GENERATOR];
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

/// Blanks within a salt belong to it; a byte-order mark and the end of the line do not.
fn read_salt(file: &Path) -> anyhow::Result<String> {
    let text = zeroize::Zeroizing::new(read_bounded(file)?);
    let salt = text.trim_end_matches(['\n', '\r']);
    if salt.contains('\n') || salt.contains("idp.persistentId") {
        bail!("this file must contain only the salt: the value of idp.persistentId.salt");
    }
    if let Some(hidden) = text::find_invisible(salt) {
        bail!(
            "the salt has the blank or invisible character U+{:04X}, which changes all identifiers: remove it. If the old \
             server did use it, write the salt into the definition with castor services put",
            u32::from(hidden)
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

fn tell_of_identifiers(before: Option<&Value>, now: &Value, args: &AddArgs) {
    match before {
        Some(before) if before == now => return,
        Some(_) => {
            say("the federation's services will receive different user identifiers than before")
        }
        None if args.salt_file.is_some() => {}
        None => say(
            "user identifiers depend on the new salt in this definition: keep backups. If \
             services already have identifiers from another IdP, run this again with --salt-file \
             and --change-identifiers before anyone logs in",
        ),
    }
    if now[GENERATOR]["attribute"].is_null() {
        say(
            "identifiers are derived from user names. If a user name can change or be reassigned, \
             run this again with --id-attribute and --change-identifiers",
        );
    }
}

fn tell_of_scopes(client: &Client) {
    let Ok(settings) = documents::all(client, crate::settings::SETTINGS) else {
        return;
    };
    let mut settings = settings.iter();
    if !settings.any(|one| one.key == "saml.scopes" && one.content.is_some()) {
        say(
            "identifiers and affiliations need your domain as their scope. Unless it is set in \
             the nodes' files, run: castor settings set saml.scopes DOMAIN",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> anyhow::Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read_salt(file.path())
    }

    #[test]
    fn invisible_parts_of_a_salt_file_are_dropped_or_named() {
        let salt = "Kq7-vb2_Hn9xTz4Lm0Rw";
        let saved = format!("\u{feff}{salt}\r\n");
        let wide: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(saved.as_bytes()).unwrap(), salt);
        assert_eq!(read(&wide).unwrap(), salt);
        assert_eq!(read(b"a salt with blanks\n").unwrap(), "a salt with blanks");
        for (text, says) in [
            (format!("{salt} \r\n"), "U+0020"),
            (format!("\t{salt}"), "U+0009"),
            (format!("a\u{200b}{salt}"), "U+200B"),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(says) && !error.contains(salt), "{error}");
        }
    }
}
