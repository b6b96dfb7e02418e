//! `castor factors import`: registers the apps and security keys that people have used with Apereo CAS.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use super::exported::Exported;
use crate::client::{Client, NodeArgs, read_answer};
use crate::table::harmless;
use crate::{Done, Failure, print, print_json, say};
use castor_api::factors::Imported;
use castor_util::words::count_of;

/// People in one request.
const PEOPLE_AT_ONCE: usize = 500;

/// Imports TOTP authenticator apps and WebAuthn security keys from Apereo CAS, so that users can
/// keep using them.
///
/// Export them from the actuator endpoints gauthCredentialRepository/export and
/// webAuthnDevices/export, and unpack the ZIP files. Import both directories in one run, because
/// users who have or once had a second factor in Castor are skipped. Recovery codes cannot be
/// imported; users generate new ones at /account.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  curl -su admin https://cas.example.edu/cas/actuator/gauthCredentialRepository/export \
    -o apps.zip\n  curl -su admin https://cas.example.edu/cas/actuator/webAuthnDevices/export -o keys.zip\n  unzip apps.zip \
    -d apps\n  unzip keys.zip -d keys\n  castor factors import apps keys --key-host cas.example.edu --dry-run\n  castor \
    factors import apps keys --key-host cas.example.edu\n\n\
    Delete the exports afterwards: anyone who has the TOTP secrets can generate every user's \
    codes.\n\nExit codes: 0 all users were imported or already have other factors; 1 some could \
    not be imported."
)]
pub(super) struct ImportArgs {
    /// The unpacked directories, or JSON files from them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Relying party ID that the security keys were registered for:
    /// cas.authn.mfa.web-authn.core.relying-party-id.
    #[arg(long, value_name = "HOST")]
    key_host: Option<String>,
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ImportArgs) -> Done {
    let mut found = Exported::read(&args.files)?;
    if found.has_keys() && args.key_host.is_none() {
        return Err(Failure::Usage(
            "the export has security keys, which work only for the host that they were registered \
             for: pass it with --key-host. It is cas.authn.mfa.web-authn.core.relying-party-id in \
             the properties of Apereo CAS"
                .to_owned(),
        ));
    }
    let client = Client::new(&args.node)?;
    let (mut taken, mut kept) = (0, Vec::new());
    for some in found.people().chunks(PEOPLE_AT_ONCE) {
        let mut body = json!({ "people": some, "trial": args.dry_run });
        if let Some(host) = &args.key_host {
            body["key_host"] = json!(host);
        }
        let answer = client.post_json("/admin/v1/factors/import", &body)?;
        let some: Imported = read_answer(&answer)?;
        taken += some.taken;
        found
            .refused
            .extend(some.refused.iter().map(|why| harmless(why)));
        kept.extend(some.known.iter().map(|name| {
            let name = harmless(name);
            format!(
                "{name}: skipped, because the user already has or had a second factor in Castor"
            )
        }));
    }
    if args.json {
        print_json(&json!({
            "taken": taken,
            "kept": kept,
            "refused": found.refused,
            "dry_run": args.dry_run,
        }))?;
    } else {
        let said = kept.iter().chain(&found.refused);
        said.for_each(|why| say(why));
        let verb = if args.dry_run {
            "would be imported"
        } else {
            "imported"
        };
        print(&format!(
            "second factors of {} {verb}\n",
            count_of(taken, "user", "users")
        ))?;
    }
    match found.refused.len() {
        0 => Ok(()),
        refused => Err(anyhow!("not imported: {refused}").into()),
    }
}
