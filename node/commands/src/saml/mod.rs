//! `castor saml list|add|federation|metadata|keys|import|import-ids`.

mod add;
mod federation;
mod id_conflicts;
mod import_ids;
pub(crate) mod metadata;
mod shibpid;
mod user_sample;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::client::{AdminClient, CommonArgs, parse_response};
use super::table::{self, Column, cell, sanitize};
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::saml::{
    SamlKeyInfo, SamlKeysChanged, SamlReport, ServiceProviderInfo, SigningKeyState,
};
use castor_api::selector::Selector;
use castor_util::clock::Clock;

/// Manages the SAML IdP: its SPs, its metadata, and its signing keys on all nodes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor saml keys init && castor saml list")]
pub(super) struct SamlArgs {
    #[command(subcommand)]
    command: SamlCommand,
}

#[derive(Debug, Subcommand)]
enum SamlCommand {
    /// Lists the signing keys and the SPs, with any problems in an SP's metadata.
    #[command(after_help = "Example:\n  castor saml list --json")]
    List(CommonArgs),
    /// Registers an SP from its metadata on all nodes. If the SP is already registered, replaces
    /// its metadata.
    #[command(
        after_help = "Examples:\n  castor saml add metadata.xml\n  castor saml add metadata.xml --name Wiki --attributes \
        mail,displayName\n  curl -s https://wiki.example.org/Shibboleth.sso/Metadata | castor saml add -\n\n\
        The metadata is stored in the service definition. Use castor services to show, change or \
        delete the definition, or to see its history."
    )]
    Add(add::AddSpArgs),
    /// Registers the SPs of a federation.
    #[command(subcommand)]
    Federation(federation::FederationCommand),
    /// Shows and checks the IdP metadata.
    #[command(subcommand)]
    Metadata(metadata::MetadataCommand),
    /// Manages the signing keys.
    #[command(subcommand)]
    Keys(SamlKeysCommand),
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
        common: CommonArgs,
    },
    ImportIds(import_ids::ImportIdsArgs),
}

#[derive(Debug, Subcommand)]
enum SamlKeysCommand {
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
        common: CommonArgs,
    },
    /// Adds an existing signing key.
    #[command(after_help = "Example:\n  castor saml keys add idp-signing.key idp-signing.crt")]
    Add {
        /// PEM file with the private key: RSA, or EC P-256 in PKCS#8 form.
        key: PathBuf,
        /// PEM file with the key's certificate.
        certificate: PathBuf,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Makes another key the active signing key on all nodes.
    #[command(
        after_help = "Example:\n  castor saml keys activate 3f2a9c01d2e4b687\n\n\
        Wait until all SPs have the new metadata. Allow a day for SPs that fetch it \
        automatically, and send it to the others yourself."
    )]
    Activate {
        /// Key id, as shown by `castor saml list`.
        id: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Removes an inactive signing key.
    #[command(after_help = "Example:\n  castor saml keys retire 3f2a9c01d2e4b687")]
    Retire {
        /// Key id, as shown by `castor saml list`.
        id: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
}

pub(super) fn run(args: &SamlArgs) -> CommandResult {
    match &args.command {
        SamlCommand::List(common) => list(common),
        SamlCommand::Add(args) => add::run(args),
        SamlCommand::Federation(command) => federation::run(command),
        SamlCommand::Metadata(command) => metadata::run(command),
        SamlCommand::Import { folder, common } => import_key(folder, common),
        SamlCommand::ImportIds(args) => import_ids::run(args),
        SamlCommand::Keys(SamlKeysCommand::Init { bits, days, common }) => {
            let (key, certificate) = generate_signing_key(*bits, *days)?;
            add_key(common, &key, &certificate).map(drop)
        }
        SamlCommand::Keys(SamlKeysCommand::Add {
            key,
            certificate,
            common,
        }) => add_key(common, &read_pem(key)?, &read_pem(certificate)?).map(drop),
        SamlCommand::Keys(SamlKeysCommand::Activate { id, common }) => {
            change_key(common, "activate", id, "all nodes sign with the key")
        }
        SamlCommand::Keys(SamlKeysCommand::Retire { id, common }) => {
            change_key(common, "retire", id, "removed the key")
        }
    }
}

fn read_pem(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    castor_config::pem::read_text(path).with_context(|| path.display().to_string())
}

/// Generates an RSA key and a self-signed certificate. The certificate only carries the key; SPs
/// compare it with the metadata.
pub fn generate_signing_key(
    bits: u32,
    days: u32,
) -> Result<(Zeroizing<String>, Zeroizing<String>), CommandError> {
    let size = match bits {
        2048 => RsaKeySize::_2048,
        3072 => RsaKeySize::_3072,
        4096 => RsaKeySize::_4096,
        _ => {
            return Err(CommandError::Usage(
                "--bits must be 2048, 3072 or 4096".to_owned(),
            ));
        }
    };
    let generate = || {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, size)?;
        let mut params = CertificateParams::new(Vec::new())?;
        params
            .distinguished_name
            .push(DnType::CommonName, "SAML identity provider");
        let now = i64::try_from(Clock::system().wall_ms().as_secs()).unwrap_or_default();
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
    let (key, certificate) = generate().map_err(anyhow::Error::from)?;
    Ok((key.into(), certificate.into()))
}

fn add_key(common: &CommonArgs, key: &str, certificate: &str) -> Result<Vec<String>, CommandError> {
    let request = json!({ "private_key": key, "certificate": certificate });
    let response = AdminClient::new(&common.node)?.post_json("/admin/v1/saml/keys", &request)?;
    print_added_keys(common, &response, "all nodes have the key")
}

fn change_key(common: &CommonArgs, action: &str, id: &str, message: &str) -> CommandResult {
    let path = format!("/admin/v1/saml/keys/{action}");
    let response = AdminClient::new(&common.node)?.post_json(&path, &json!({ "id": id }))?;
    if common.json {
        return print_json(&response);
    }
    print(&format!("{message} {id}\n"))
}

/// Prints the ids of the added keys, and returns them.
fn print_added_keys(
    common: &CommonArgs,
    response: &Value,
    message: &str,
) -> Result<Vec<String>, CommandError> {
    let SamlKeysChanged { keys } = parse_response(response)?;
    if common.json {
        print_json(response)?;
    } else {
        print(&format!("{message} {}\n", keys.join(", ")))?;
    }
    Ok(keys)
}

fn import_key(folder: &Path, common: &CommonArgs) -> CommandResult {
    let find = |subdirectory: &str, name: &str| {
        let candidates = [folder.join(name), folder.join(subdirectory).join(name)];
        candidates.into_iter().find(|candidate| candidate.is_file())
    };
    let missing = |name: &str| anyhow!("there is no {name} in {}", folder.display());
    let key = find("credentials", "idp-signing.key").ok_or_else(|| missing("idp-signing.key"))?;
    let certificate = find("credentials", "idp-signing.crt");
    let certificate = certificate.ok_or_else(|| missing("idp-signing.crt"))?;
    let is_shibboleth = folder.join("credentials").is_dir();
    let metadata = find("metadata", "idp-metadata.xml");
    let read =
        |path: PathBuf| add::read_metadata(&path).with_context(|| path.display().to_string());
    let text = metadata.map(read).transpose()?;
    let ids = add_key(common, &read_pem(&key)?, &read_pem(&certificate)?)?;
    let status = AdminClient::new(&common.node)?.get("/admin/v1/saml")?;
    for SamlKeyInfo { id, state, .. } in parse_response::<SamlReport>(&status)?.keys {
        if ids.contains(&id) && state != SigningKeyState::Active {
            print_stderr(&format!(
                "another key is active. SPs that trust the old IdP reject its signatures, so run: \
                 castor saml keys activate {id}"
            ));
        }
    }
    let text = text.unwrap_or_default();
    match castor_saml::metadata::entity_id(&text) {
        Some(id) => print_stderr(&format!(
            "SPs expect the entity id {id}, so run: castor settings set saml.entity_id {id}"
        )),
        None => print_stderr(
            "found no readable idp-metadata.xml: set saml.entity_id to the entity id that the SPs \
             expect",
        ),
    }
    let scopes = castor_saml::metadata::parse_scopes(&text).join(",");
    if !scopes.is_empty() {
        print_stderr(&format!(
            "SPs expect attributes with these scopes, so run: castor settings set saml.scopes \
             {scopes}"
        ));
    }
    if is_shibboleth {
        print_stderr(
            "Shibboleth names attributes by their OIDs. If SPs expect that, run: castor settings \
             set saml.oid_names true",
        );
    }
    Ok(())
}

/// Lists an SP's definitions by name and id, abbreviated because a federation can have many.
fn format_definitions(sp: &ServiceProviderInfo) -> Option<String> {
    let ids = sp.definitions.iter().flatten();
    let names = sp.names.iter().zip(ids);
    let names = names.map(|(name, id)| format!("{} ({id})", sanitize(&cell(name))));
    let names: Vec<String> = names.collect();
    match names.as_slice() {
        [] => None,
        [only] => Some(only.clone()),
        [first, others @ ..] => Some(format!("{first} and {} more", others.len())),
    }
}

fn list(common: &CommonArgs) -> CommandResult {
    let response = AdminClient::new(&common.node)?.get("/admin/v1/saml")?;
    if common.json {
        return print_json(&response);
    }
    let status: SamlReport = parse_response(&response)?;
    let keys: [Column<SamlKeyInfo>; 4] = [
        ("KEY", |row| cell(&row.id)),
        ("STATE", |row| cell(row.state)),
        ("KIND", |row| cell(&row.kind)),
        ("ENDS", |row| cell(&row.expires)),
    ];
    print(&table::render(&keys, &status.keys))?;
    let sp_columns: [Column<ServiceProviderInfo>; 6] = [
        ("SP", |row| cell(&row.entity_id)),
        ("DEFINITION", |row| cell(format_definitions(row))),
        ("SOURCE", |row| cell(&row.source)),
        ("SINCE", |row| cell(&row.since)),
        ("VALID UNTIL", |row| cell(&row.valid_until)),
        ("PROBLEM", |row| match &row.problem {
            Some(problem) => problem.clone(),
            None => cell(&row.warning),
        }),
    ];
    print("\n")?;
    print(&table::render(&sp_columns, &status.applications))
}
