//! `castor oidc`: applications that speak OpenID Connect, and the keys with which the provider signs.

mod add;

use std::path::PathBuf;

use anyhow::Context as _;
use castor_api::oidc::{NamedOidcKey, NewOidcKey, OidcKey, OidcKeys};
use castor_oidc::jwk;
use clap::{Args, Subcommand, ValueEnum};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, RsaKeySize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::client::{Client, NodeArgs, read_answer};
use super::table::{self, Column, cell};
use super::{Done, Failure, print, print_json};

const PATH: &str = "/admin/v1/oidc";

/// Registers OpenID Connect (OIDC) clients, and manages the OIDC signing keys on all nodes.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  castor oidc keys init && castor oidc add --for gitlab https://gitlab.example.org"
)]
pub(super) struct OidcArgs {
    #[command(subcommand)]
    command: OidcCommand,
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
enum OidcCommand {
    /// Registers an OIDC client: generates a client id and a secret, and prints the settings to
    /// enter in the application.
    #[command(
        after_help = "Examples:\n  castor oidc add https://wiki.example.org/oauth2/callback --name Wiki\n  castor oidc add --for \
        gitlab https://gitlab.example.org\n  castor oidc add --public org.example.app:/callback --name 'Campus app'\n\n\
        The service definition is stored in the cluster. Use castor services to show, change or \
        delete it, or to see its history. Exits with 2 if a redirect URI is not usable."
    )]
    Add(add::AddArgs),
    /// Prints the settings of a registered OIDC client again.
    #[command(
        after_help = "Examples:\n  castor oidc show wiki-k7m2xq\n  castor oidc show wiki-k7m2xq --for grafana\n\n\
        To change the secret, edit clientSecret with castor services get and put, and update the \
        application."
    )]
    Show(add::ShowArgs),
    /// Lists and rotates the signing keys.
    #[command(subcommand)]
    Keys(KeysCommand),
}

/// Signature algorithm for tokens.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Algorithm {
    /// RSA with 2048 bits, which every client supports.
    Rs256,
    /// ECDSA with P-256, for service definitions that request it. Signing is ten times as fast.
    Es256,
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Lists the signing keys.
    #[command(after_help = "Example:\n  castor oidc keys list --json")]
    List(NodeAndFormat),
    /// Generates a signing key. The first key is active immediately; later keys are only published
    /// until you activate them.
    #[command(
        after_help = "Examples:\n  castor oidc keys init\n  castor oidc keys init --algorithm es256"
    )]
    Init {
        /// Signature algorithm.
        #[arg(long, value_enum, default_value = "rs256")]
        algorithm: Algorithm,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Imports the signing keys of an Apereo CAS installation with their key ids, so that clients
    /// need no changes.
    #[command(after_help = "Example:\n  castor oidc keys import /etc/cas/config/keystore.jwks")]
    Import {
        /// The JWKS file named in `cas.authn.oidc.jwks.file-system.jwks-file`.
        file: PathBuf,
        #[command(flatten)]
        asked: NodeAndFormat,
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
        kid: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Removes an inactive signing key.
    #[command(
        after_help = "Example:\n  castor oidc keys retire 3f2a9c01d2e4b687\n\n\
            Wait two days after activating another key."
    )]
    Retire {
        /// Key id, as shown by `castor oidc keys list`.
        #[arg(allow_hyphen_values = true)]
        kid: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
}

pub(super) fn run(args: &OidcArgs) -> Done {
    match &args.command {
        OidcCommand::Add(args) => add::add(args),
        OidcCommand::Show(args) => add::show(args),
        OidcCommand::Keys(command) => keys(command),
    }
}

fn keys(command: &KeysCommand) -> Done {
    match command {
        KeysCommand::List(asked) => tell(asked, &Client::new(&asked.node)?.get(PATH)?),
        KeysCommand::Init { algorithm, asked } => {
            let private_key = make(*algorithm)?;
            let new = NewOidcKey {
                kid: None,
                private_key: private_key.to_string(),
            };
            tell(asked, &post(asked, "/keys", &json!(new))?)
        }
        KeysCommand::Import { file, asked } => import(file, asked),
        KeysCommand::Activate { kid, asked } => change(asked, "/keys/activate", kid),
        KeysCommand::Retire { kid, asked } => change(asked, "/keys/retire", kid),
    }
}

fn make(algorithm: Algorithm) -> anyhow::Result<Zeroizing<String>> {
    let key = match algorithm {
        Algorithm::Rs256 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048),
        Algorithm::Es256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
    };
    Ok(key?.serialize_pem().into())
}

fn post(asked: &NodeAndFormat, path: &str, body: &Value) -> Result<Value, Failure> {
    let client = Client::new(&asked.node)?;
    Ok(client.post_json(&format!("{PATH}{path}"), body)?)
}

fn change(asked: &NodeAndFormat, path: &str, kid: &str) -> Done {
    let named = NamedOidcKey {
        kid: kid.to_owned(),
    };
    tell(asked, &post(asked, path, &json!(named))?)
}

/// The key that signed there signs here, too.
fn import(file: &std::path::Path, asked: &NodeAndFormat) -> Done {
    let shown = || file.display().to_string();
    let text = castor_config::source::read_bounded(file).map(Zeroizing::new);
    let mut keys = jwk::read_keystore(&text.with_context(shown)?).with_context(shown)?;
    keys.sort_by_key(|key| key.state != jwk::State::Current);
    let mut answer = Value::Null;
    for key in &keys {
        let pem = key
            .key
            .to_pem()
            .map_err(|_| anyhow::anyhow!("a key cannot be written"))?;
        let new = NewOidcKey {
            kid: Some(key.kid.clone()),
            private_key: pem.to_string(),
        };
        answer = post(asked, "/keys", &json!(new))?;
    }
    if let Some(current) = keys.iter().find(|key| key.state == jwk::State::Current) {
        return change(asked, "/keys/activate", &current.kid);
    }
    tell(asked, &answer)
}

fn tell(asked: &NodeAndFormat, answer: &Value) -> Done {
    if asked.json {
        return print_json(answer);
    }
    let known: OidcKeys = read_answer(answer)?;
    let columns: [Column<OidcKey>; 3] = [
        ("KEY", |one| cell(&one.kid)),
        ("STATE", |one| cell(&one.state)),
        ("ALGORITHM", |one| cell(&one.algorithm)),
    ];
    print(&table::of(&columns, &known.keys))
}
