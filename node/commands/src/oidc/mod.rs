//! `castor oidc`: registers OpenID Connect clients, and manages the provider's signing keys.

mod add;

use std::path::PathBuf;

use anyhow::Context as _;
use castor_api::oidc::{NewOidcKey, OidcKey, OidcKeyRequest, OidcKeys};
use castor_api::selector::Selector;
use castor_api::services::ServiceSummary;
use castor_oidc::jwk;
use castor_services::connect::pattern_to_uris;
use clap::{Args, Subcommand, ValueEnum};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize};
use serde::Serialize;
use serde_json::Value;
use zeroize::Zeroizing;

use super::client::{AdminClient, CommonArgs, parse_response};
use super::services::effective::fetch_services;
use super::table::{self, Column, cell};
use super::{CommandError, CommandResult, print, print_json};

const API_PATH: &str = "/admin/v1/oidc";

/// Registers OpenID Connect (OIDC) clients, and manages the OIDC signing keys on all nodes.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  castor oidc keys init && castor oidc add --for gitlab https://gitlab.example.org"
)]
pub(super) struct OidcArgs {
    #[command(subcommand)]
    command: OidcCommand,
}

#[derive(Debug, Subcommand)]
enum OidcCommand {
    /// Registers an OIDC client: generates a client id and a secret, and prints the settings to
    /// enter in the application.
    #[command(
        after_help = "Examples:\n  castor oidc add https://wiki.example.org/oauth2/callback --name Wiki\n  castor oidc add --for \
        gitlab https://gitlab.example.org\n  castor oidc add --public org.example.app:/callback --name 'Campus app'\n\n\
        The service definition is stored in the cluster. Use castor services to show, change or \
        delete it, or to see its history. Exits with 2 if a redirect URI is not usable."
    )]
    Add(add::AddClientArgs),
    /// Lists the OIDC and OAuth 2 clients, without their secrets.
    #[command(after_help = "Example:\n  castor oidc list")]
    List(CommonArgs),
    /// Prints the settings of a registered OIDC client again.
    #[command(
        after_help = "Examples:\n  castor oidc show wiki-k7m2xq\n  castor oidc show wiki-k7m2xq --for grafana\n\n\
        To rotate the secret, open the client under Services in the console."
    )]
    Show(add::ShowClientArgs),
    /// Lists and rotates the signing keys.
    #[command(subcommand)]
    Keys(OidcKeysCommand),
}

/// Signature algorithm for tokens.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SigningAlgorithmArg {
    /// RSA with 2048 bits, which every client supports.
    Rs256,
    /// ECDSA with P-256, for service definitions that request it. Signing is ten times as fast.
    Es256,
}

#[derive(Debug, Subcommand)]
enum OidcKeysCommand {
    /// Lists the signing keys.
    #[command(after_help = "Example:\n  castor oidc keys list --json")]
    List(CommonArgs),
    /// Generates a signing key. The first key is active immediately; later keys are only published
    /// until you activate them.
    #[command(
        after_help = "Examples:\n  castor oidc keys init\n  castor oidc keys init --algorithm es256"
    )]
    Init {
        /// Signature algorithm.
        #[arg(long, value_enum, default_value = "rs256")]
        algorithm: SigningAlgorithmArg,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Imports the signing keys of an Apereo CAS installation with their key ids, so that clients
    /// need no changes.
    #[command(after_help = "Example:\n  castor oidc keys import /etc/cas/config/keystore.jwks")]
    Import {
        /// The JWKS file named in `cas.authn.oidc.jwks.file-system.jwks-file`.
        file: PathBuf,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Makes another key the active signing key on all nodes.
    #[command(
        after_help = "Example:\n  castor oidc keys activate 3f2a9c01d2e4b687\n\n\
        Wait two days after generating the key, because some clients fetch new keys only once a \
        day."
    )]
    Activate {
        /// Key id, as shown by `castor oidc keys list`.
        #[arg(allow_hyphen_values = true)]
        kid: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Removes an inactive signing key.
    #[command(
        after_help = "Example:\n  castor oidc keys retire 3f2a9c01d2e4b687\n\n\
            Wait two days after activating another key."
    )]
    Retire {
        /// Key id, as shown by `castor oidc keys list`.
        #[arg(allow_hyphen_values = true)]
        kid: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
}

pub(super) fn run(args: &OidcArgs) -> CommandResult {
    match &args.command {
        OidcCommand::Add(args) => add::add(args),
        OidcCommand::List(common) => list_clients(common),
        OidcCommand::Show(args) => add::show(args),
        OidcCommand::Keys(command) => run_keys(command),
    }
}

fn list_clients(common: &CommonArgs) -> CommandResult {
    let listing = fetch_services(&AdminClient::new(&common.node)?)?;
    if !listing.rejected.is_empty() {
        crate::print_stderr("warning: invalid definitions are not listed; see `castor status`");
    }
    let mut clients = listing.services;
    clients.retain(|service| service.client_id.is_some());
    if common.json {
        return print_json(&clients);
    }
    if clients.is_empty() {
        return print("no clients; register one with `castor oidc add`\n");
    }
    let columns: [Column<ServiceSummary>; 5] = [
        ("CLIENT ID", |client| cell(&client.client_id)),
        ("NAME", |client| cell(&client.name)),
        ("SERVICE ID", |client| cell(client.id)),
        ("FROM", |client| cell(client.source())),
        ("REDIRECT URIS", |client| {
            pattern_to_uris(&client.pattern)
                .map_or_else(|| client.pattern.clone(), |uris| uris.join(" "))
        }),
    ];
    print(&table::render(&columns, &clients))
}

fn run_keys(command: &OidcKeysCommand) -> CommandResult {
    match command {
        OidcKeysCommand::List(common) => {
            print_keys(common, &AdminClient::new(&common.node)?.get(API_PATH)?)
        }
        OidcKeysCommand::Init { algorithm, common } => {
            let private_key = generate_key(*algorithm)?;
            let request = NewOidcKey {
                kid: None,
                private_key: private_key.to_string(),
            };
            print_keys(common, &post(common, "/keys", &request)?)
        }
        OidcKeysCommand::Import { file, common } => import_keys(file, common),
        OidcKeysCommand::Activate { kid, common } => change_key(common, "/keys/activate", kid),
        OidcKeysCommand::Retire { kid, common } => change_key(common, "/keys/retire", kid),
    }
}

fn generate_key(algorithm: SigningAlgorithmArg) -> anyhow::Result<Zeroizing<String>> {
    let key = match algorithm {
        SigningAlgorithmArg::Rs256 => {
            KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048)
        }
        SigningAlgorithmArg::Es256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
    };
    Ok(key?.serialize_pem().into())
}

fn post(common: &CommonArgs, path: &str, body: &impl Serialize) -> Result<Value, CommandError> {
    let client = AdminClient::new(&common.node)?;
    Ok(client.post_json(&format!("{API_PATH}{path}"), body)?)
}

fn change_key(common: &CommonArgs, path: &str, kid: &str) -> CommandResult {
    let request = OidcKeyRequest {
        kid: kid.parse().map_err(CommandError::usage)?,
    };
    print_keys(common, &post(common, path, &request)?)
}

/// Imports all keys, and activates the one that was current in Apereo CAS.
fn import_keys(file: &std::path::Path, common: &CommonArgs) -> CommandResult {
    let file_name = || file.display().to_string();
    let text = castor_config::source::read_bounded(file).map(Zeroizing::new);
    let mut keys = jwk::parse_keystore(&text.with_context(file_name)?).with_context(file_name)?;
    keys.sort_by_key(|key| key.state != jwk::KeystoreKeyState::Current);
    let mut response = Value::Null;
    for key in &keys {
        let pem = key
            .key
            .to_pem()
            .map_err(|_| anyhow::anyhow!("a key cannot be written"))?;
        let request = NewOidcKey {
            kid: Some(key.kid.clone()),
            private_key: pem.to_string(),
        };
        response = post(common, "/keys", &request)?;
    }
    if let Some(current) = keys
        .iter()
        .find(|key| key.state == jwk::KeystoreKeyState::Current)
    {
        return change_key(common, "/keys/activate", &current.kid);
    }
    print_keys(common, &response)
}

fn print_keys(common: &CommonArgs, response: &Value) -> CommandResult {
    if common.json {
        return print_json(response);
    }
    let listing: OidcKeys = parse_response(response)?;
    let columns: [Column<OidcKey>; 3] = [
        ("KEY", |key| cell(&key.kid)),
        ("STATE", |key| cell(&key.state)),
        ("ALGORITHM", |key| cell(&key.algorithm)),
    ];
    print(&table::render(&columns, &listing.keys))
}
