//! `castor saml list|add|federation|metadata|keys|import|import-ids`.

mod add;
mod federation;
mod import_ids;
mod looked_up;
pub(crate) mod metadata;
mod owners;
mod shibpid;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::client::{Client, NodeArgs, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json, say};
use castor_api::saml::{Application, Changed, Key, KeyState, Report};
use castor_util::clock::Clock;

/// Manages the SAML IdP: its SPs, its metadata, and its signing keys on all nodes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor saml keys init && castor saml list")]
pub(super) struct SamlArgs {
    #[command(subcommand)]
    command: SamlCommand,
}

#[derive(Debug, Args)]
struct NodeAndFormat {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum SamlCommand {
    /// Lists the signing keys and the SPs, with any problems in an SP's metadata.
    #[command(after_help = "Example:\n  castor saml list --json")]
    List(NodeAndFormat),
    /// Registers an SP from its metadata on all nodes. If the SP is already registered, replaces
    /// its metadata.
    #[command(
        after_help = "Examples:\n  castor saml add metadata.xml\n  castor saml add metadata.xml --name Wiki --attributes \
        mail,displayName\n  curl -s https://wiki.example.org/Shibboleth.sso/Metadata | castor saml add -\n\n\
        The metadata is stored in the service definition. Use castor services to show, change or \
        delete the definition, or to see its history."
    )]
    Add(add::AddArgs),
    /// Registers the SPs of a federation.
    #[command(subcommand)]
    Federation(federation::FederationCommand),
    /// Shows and checks the IdP metadata.
    #[command(subcommand)]
    Metadata(metadata::MetadataCommand),
    /// Manages the signing keys.
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Imports the signing key of an Apereo CAS or Shibboleth installation.
    #[command(
        after_help = "Examples:\n  castor saml import /etc/cas/saml\n  castor saml import /opt/shibboleth-idp\n\n\
        Reads idp-signing.key and idp-signing.crt from the directory or its subdirectory \
        credentials. Reads the entity ID from idp-metadata.xml in the directory or its \
        subdirectory metadata."
    )]
    Import {
        /// Directory to import from.
        folder: PathBuf,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    ImportIds(import_ids::ImportIdsArgs),
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Generates a signing key. The first key is active immediately; later keys are only published
    /// until you activate them.
    #[command(
        after_help = "Examples:\n  castor saml keys init\n  castor saml keys init --bits 2048"
    )]
    Init {
        /// RSA key size in bits: 2048, 3072 or 4096.
        #[arg(long, default_value = "3072")]
        bits: u32,
        /// Validity of the certificate in days. Some SPs reject an expired certificate.
        #[arg(long, default_value = "3650")]
        days: u32,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Adds an existing signing key.
    #[command(after_help = "Example:\n  castor saml keys add idp-signing.key idp-signing.crt")]
    Add {
        /// PEM file with the private key: RSA, or EC P-256 in PKCS#8 form.
        key: PathBuf,
        /// PEM file with the key's certificate.
        certificate: PathBuf,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Makes another key the active signing key on all nodes.
    #[command(
        after_help = "Example:\n  castor saml keys activate 3f2a9c01d2e4b687\n\n\
        Wait until all SPs have the new metadata. Allow a day for SPs that fetch it \
        automatically, and send it to the others yourself."
    )]
    Activate {
        /// Key id, as shown by `castor saml list`.
        id: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Removes an inactive signing key.
    #[command(after_help = "Example:\n  castor saml keys retire 3f2a9c01d2e4b687")]
    Retire {
        /// Key id, as shown by `castor saml list`.
        id: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
}

pub(super) fn run(args: &SamlArgs) -> Done {
    match &args.command {
        SamlCommand::List(asked) => list(asked),
        SamlCommand::Add(args) => add::run(args),
        SamlCommand::Federation(command) => federation::run(command),
        SamlCommand::Metadata(command) => metadata::run(command),
        SamlCommand::Import { folder, asked } => import(folder, asked),
        SamlCommand::ImportIds(args) => import_ids::run(args),
        SamlCommand::Keys(KeysCommand::Init { bits, days, asked }) => {
            let (key, certificate) = make(*bits, *days)?;
            add(asked, &key, &certificate).map(drop)
        }
        SamlCommand::Keys(KeysCommand::Add {
            key,
            certificate,
            asked,
        }) => add(asked, &read_pem(key)?, &read_pem(certificate)?).map(drop),
        SamlCommand::Keys(KeysCommand::Activate { id, asked }) => {
            change(asked, "activate", id, "all nodes sign with the key")
        }
        SamlCommand::Keys(KeysCommand::Retire { id, asked }) => {
            change(asked, "retire", id, "removed the key")
        }
    }
}

fn read_pem(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    castor_config::pem::read_text(path).with_context(|| path.display().to_string())
}

/// A new key, and a certificate for it that only carries the key: applications compare it with the metadata.
pub fn make(bits: u32, days: u32) -> Result<(Zeroizing<String>, Zeroizing<String>), Failure> {
    let size = match bits {
        2048 => RsaKeySize::_2048,
        3072 => RsaKeySize::_3072,
        4096 => RsaKeySize::_4096,
        _ => {
            return Err(Failure::Usage(
                "--bits must be 2048, 3072 or 4096".to_owned(),
            ));
        }
    };
    let made = || {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, size)?;
        let mut params = CertificateParams::new(Vec::new())?;
        params
            .distinguished_name
            .push(DnType::CommonName, "SAML identity provider");
        let now = i64::try_from(Clock::system().wall_ms() / 1000).unwrap_or_default();
        let date = |seconds: i64| {
            let date = jiff::Timestamp::from_second(seconds).unwrap_or_default();
            let date = date.to_zoned(jiff::tz::TimeZone::UTC);
            let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
            rcgen::date_time_ymd(date.year().into(), month, day)
        };
        params.not_before = date(now - 86_400);
        params.not_after = date(now + i64::from(days) * 86_400);
        let certificate = params.self_signed(&key)?;
        Ok::<_, rcgen::Error>((key.serialize_pem(), certificate.pem()))
    };
    let (key, certificate) = made().map_err(anyhow::Error::from)?;
    Ok((key.into(), certificate.into()))
}

fn add(asked: &NodeAndFormat, key: &str, certificate: &str) -> Result<Vec<String>, Failure> {
    let new = json!({ "private_key": key, "certificate": certificate });
    let answer = Client::new(&asked.node)?.post_json("/admin/v1/saml/keys", &new)?;
    tell(asked, &answer, "all nodes have the key")
}

fn change(asked: &NodeAndFormat, what: &str, id: &str, says: &str) -> Done {
    let path = format!("/admin/v1/saml/keys/{what}");
    let answer = Client::new(&asked.node)?.post_json(&path, &json!({ "id": id }))?;
    if asked.json {
        return print_json(&answer);
    }
    say(&format!("{says} {id}"));
    Ok(())
}

/// Returns the ids of the keys in an answer.
fn tell(asked: &NodeAndFormat, answer: &Value, says: &str) -> Result<Vec<String>, Failure> {
    let Changed { keys } = read_answer(answer)?;
    if asked.json {
        print_json(answer)?;
    } else {
        say(&format!("{says} {}", keys.join(", ")));
    }
    Ok(keys)
}

fn import(folder: &Path, asked: &NodeAndFormat) -> Done {
    let find = |below: &str, name: &str| {
        let places = [folder.join(name), folder.join(below).join(name)];
        places.into_iter().find(|place| place.is_file())
    };
    let missing = |name: &str| anyhow!("there is no {name} in {}", folder.display());
    let key = find("credentials", "idp-signing.key").ok_or_else(|| missing("idp-signing.key"))?;
    let certificate = find("credentials", "idp-signing.crt");
    let certificate = certificate.ok_or_else(|| missing("idp-signing.crt"))?;
    let is_shibboleth = folder.join("credentials").is_dir();
    let metadata = find("metadata", "idp-metadata.xml");
    let read = |path: PathBuf| add::read(&path).with_context(|| path.display().to_string());
    let text = metadata.map(read).transpose()?;
    let ids = add(asked, &read_pem(&key)?, &read_pem(&certificate)?)?;
    let known = Client::new(&asked.node)?.get("/admin/v1/saml")?;
    for Key { id, state, .. } in read_answer::<Report>(&known)?.keys {
        if ids.contains(&id) && state != KeyState::Active {
            say(&format!(
                "another key is active. SPs that trust the old IdP reject its signatures, so run: \
                 castor saml keys activate {id}"
            ));
        }
    }
    let text = text.unwrap_or_default();
    match castor_saml::metadata::entity_id(&text) {
        Some(id) => say(&format!(
            "SPs expect the entity id {id}, so run: castor settings set saml.entity_id {id}"
        )),
        None => say(
            "found no readable idp-metadata.xml: set saml.entity_id to the entity id that the SPs \
             expect",
        ),
    }
    let scopes = castor_saml::metadata::scopes(&text).join(",");
    if !scopes.is_empty() {
        say(&format!(
            "SPs expect attributes with these scopes, so run: castor settings set saml.scopes \
             {scopes}"
        ));
    }
    if is_shibboleth {
        say(
            "Shibboleth names attributes by their OIDs. If SPs expect that, run: castor settings \
             set saml.oid_names true",
        );
    }
    Ok(())
}

/// The definitions of an application, by name and id; a federation has many.
fn definitions(application: &Application) -> Option<String> {
    let ids = application.definitions.iter().flatten();
    let names = application.names.iter().zip(ids);
    let names = names.map(|(name, id)| format!("{} ({id})", harmless(&cell(name))));
    let names: Vec<String> = names.collect();
    match names.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        [first, others @ ..] => Some(format!("{first} and {} more", others.len())),
    }
}

fn list(asked: &NodeAndFormat) -> Done {
    let answer = Client::new(&asked.node)?.get("/admin/v1/saml")?;
    if asked.json {
        return print_json(&answer);
    }
    let known: Report = read_answer(&answer)?;
    let keys: [Column<Key>; 4] = [
        ("KEY", |one| cell(&one.id)),
        ("STATE", |one| cell(one.state)),
        ("KIND", |one| cell(&one.kind)),
        ("ENDS", |one| cell(&one.ends)),
    ];
    print(&table::of(&keys, &known.keys))?;
    let applications: [Column<Application>; 6] = [
        ("SP", |one| cell(&one.entity_id)),
        ("DEFINITION", |one| cell(definitions(one))),
        ("SOURCE", |one| cell(&one.source)),
        ("SINCE", |one| cell(&one.since)),
        ("VALID UNTIL", |one| cell(&one.valid_until)),
        ("PROBLEM", |one| match &one.problem {
            Some(problem) => problem.clone(),
            None => cell(&one.warning),
        }),
    ];
    print("\n")?;
    print(&table::of(&applications, &known.applications))
}
