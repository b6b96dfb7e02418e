//! `castor config check|show|confirm|reference|import`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{Client, NodeArgs, read_answer};
use super::services::metadata;
use super::source::{SourceArgs, checked};
use super::{Done, Failure, confirm, import, print, print_json, say};
use castor_api::settings::Running;
use castor_config::{self as config, reference};
use castor_preflight as preflight;
use castor_services::file;
use castor_util::clock::{Clock, Rng};
use castor_util::words::count_of;

/// Checks, shows and explains the configuration.
#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Loads the configuration and all files that it refers to, as `castor serve` does, and lists
    /// any errors.
    #[command(after_help = "Example:\n  castor config check --config ./castor.toml")]
    Check {
        #[command(flatten)]
        source: SourceArgs,
    },
    /// Shows the value and the source of every setting. Secrets are hidden.
    #[command(
        after_help = "Examples:\n  castor config show | grep -v default\n  castor config show --running\n\n\
        Without --running, the command reads the file as a node does at startup. With --running, \
        it queries the local node, so the output includes the cluster-wide settings.\n\n\
        Passwords and parameter values are hidden in the URLs that Castor connects to. A secret in \
        the path of a URL or in an SQL query is not recognized."
    )]
    Show {
        #[command(flatten)]
        source: SourceArgs,
        /// Queries the running node for its effective values.
        #[arg(long, conflicts_with = "set")]
        running: bool,
        /// Administration socket of the node. Defaults to the socket in the configuration file, if
        /// one is given, then to CASTOR_OPS__ADMIN_SOCKET, then to /run/castor/admin.sock.
        #[arg(long, value_name = "PATH", requires = "running")]
        socket: Option<PathBuf>,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    Confirm(confirm::ConfirmArgs),
    /// Prints all settings with their description, range and default, as a configuration template.
    #[command(after_help = "Example:\n  castor config reference > castor.toml")]
    Reference {
        /// Prints a Markdown page instead of a configuration file.
        #[arg(long)]
        markdown: bool,
    },
    /// Converts an Apereo CAS properties or YAML file to castor.toml, and reports how each property
    /// was handled.
    #[command(
        after_help = "Examples:\n  castor config import cas.properties > castor.toml\n  castor config import \
        /etc/cas/config/cas.properties --out castor.toml\n  castor config import cas.properties --into \
        /etc/castor/castor.toml\n\n\
        The first table lists what you must do or check before users log in. If it has any \
        entries, the command exits with 1, but still writes the settings. The second table lists \
        all other properties with their result: mapped, default anyway, overridden by a later \
        line, or not supported. A file with no Apereo CAS properties is rejected, also with exit \
        code 1."
    )]
    Import(import::ImportArgs),
}

fn show_running(node: &NodeArgs, json: bool) -> Done {
    let answer = Client::new(node)?.get("/admin/v1/config")?;
    let running: Running<reference::Shown> = read_answer(&answer)?;
    for line in &running.left_out {
        say(&format!("warning: not in effect: {line}"));
    }
    if json {
        return print_json(&read_answer::<Running<Value>>(&answer)?.settings);
    }
    let settings = running.settings.iter();
    print(&settings.map(reference::Shown::line).collect::<String>())
}

/// The SAML applications of a folder that nobody can sign in to, because of their metadata.
fn without_metadata(folder: &Path) -> Vec<String> {
    let files = file::examine(folder).files.into_iter();
    let told = files.filter_map(|one| {
        let says = metadata::problem(one.service.as_ref()?)?;
        Some(format!("{}: {says}", one.path.display()))
    });
    told.collect()
}

/// The services that get the default look, because the settings lack their theme.
fn unknown_themes(checked: &preflight::Checked) -> Vec<String> {
    let themes = checked.loaded.config.web.themes.as_ref();
    let services = checked.services.registry().snapshot();
    let unknown = services.iter().filter_map(|service| {
        let (name, theme) = (&service.name, service.theme.as_ref()?);
        let is_known = themes.is_some_and(|themes| themes.0.contains_key(theme));
        (!is_known).then(|| format!("service {name:?}: web.themes has no theme {theme:?}"))
    });
    unknown.collect()
}

pub(super) fn run(args: ConfigArgs) -> Done {
    match args.command {
        ConfigCommand::Check { source } => {
            let file = source.config.display().to_string();
            let checked = checked(&source.sources(), &Clock::system(), &Rng::system())?;
            for warning in preflight::warnings(&checked.loaded) {
                say(&format!("warning: {warning}"));
            }
            for warning in unknown_themes(&checked) {
                say(&format!("warning: {warning}"));
            }
            // One application that has gone must not keep a node from being installed.
            let closed = without_metadata(checked.services.path());
            for says in &closed {
                say(&format!("warning: {says}"));
            }
            let left_out = checked.left_out();
            if !left_out.is_empty() {
                let says = left_out.into_iter().map(|(_, says)| says);
                let says = says.collect::<Vec<_>>().join("\n");
                let rest = "a node starts without these parts and reports that it is degraded";
                return Err(Failure::Usage(format!("{says}\n{rest}")));
            }
            let verdict = match closed.len() {
                0 => "no errors".to_owned(),
                closed => format!(
                    "logins to {} are refused",
                    count_of(closed, "service", "services")
                ),
            };
            print(&format!("{file}: {verdict}, for node {}\n", checked.node))
        }
        ConfigCommand::Show {
            source,
            running: true,
            socket,
            json,
        } => {
            let node = NodeArgs::new(socket, source.config);
            show_running(&node, json)
        }
        ConfigCommand::Show { source, json, .. } => {
            let loaded = config::load(&source.sources())
                .map_err(|error| Failure::Usage(error.to_string()))?;
            if json {
                print_json(&reference::Shown::all(&loaded.resolved))
            } else {
                print(&reference::show(&loaded.resolved))
            }
        }
        ConfigCommand::Confirm(args) => confirm::run(&args),
        ConfigCommand::Import(args) => import::run(&args),
        ConfigCommand::Reference { markdown: true } => print(&reference::as_markdown()),
        ConfigCommand::Reference { markdown: false } => print(&reference::as_toml()),
    }
}
