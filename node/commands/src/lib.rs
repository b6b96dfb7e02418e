//! The `castor` command line, with one module per subcommand.
//!
//! Every command documents itself in `--help`, with examples. The exit code is 0 on success, 1 on
//! failure, 2 for a usage or configuration error, and 3 if the cluster is unhealthy.

mod accounts;
mod audit;
mod backup;
mod capacity;
mod client;
mod config;
mod confirm;
mod csv_rows;
pub mod demo;
mod doctor;
mod documents;
mod drain;
mod factors;
mod health;
pub mod http;
mod import;
mod journal;
mod keys;
mod mail;
mod manual;
mod members;
mod oidc;
mod outage;
mod password;
mod pki;
mod preview;
#[cfg(test)]
mod reference;
mod renewal;
mod reversal;
pub mod saml;
mod services;
mod sessions;
mod settings;
pub mod setup;
mod source;
mod status;
mod table;
mod throttle;
mod token;
mod upgrade;
mod voters;

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::LazyLock;

use castor_config::ConfigSources;
use castor_ops::metrics::{VERSION, build_kind, revision};
use clap::{Parser, Subcommand};

/// An SSO server (CAS, SAML 2, OIDC) that is its own highly available cluster.
#[derive(Debug, Parser)]
#[command(name = "castor", version, long_version = long_version(), max_term_width = 100)]
#[command(
    after_help = "Exit codes: 0 success, 1 failure, 2 usage or configuration error, 3 cluster not \
                        healthy."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(source::ServeArgs),
    Demo(demo::DemoArgs),
    Setup(setup::SetupArgs),
    Config(config::ConfigArgs),
    Pki(pki::PkiArgs),
    Token(token::TokenArgs),
    Join(token::JoinArgs),
    Keys(keys::KeysArgs),
    Status(status::StatusArgs),
    Health(health::HealthArgs),
    Doctor(doctor::DoctorArgs),
    Capacity(capacity::CapacityArgs),
    Members(members::MembersArgs),
    Upgrade(upgrade::UpgradeArgs),
    Drain(drain::DrainArgs),
    Resume(drain::ResumeArgs),
    Shutdown(drain::ShutdownArgs),
    StartAlone(outage::StartAloneArgs),
    Journal(journal::JournalArgs),
    Voters(voters::VotersArgs),
    Services(services::ServicesArgs),
    Settings(settings::SettingsArgs),
    Oidc(oidc::OidcArgs),
    Saml(saml::SamlArgs),
    Backup(backup::BackupArgs),
    Sessions(sessions::SessionsArgs),
    Throttle(throttle::ThrottleArgs),
    #[command(visible_alias = "mfa")]
    Factors(factors::FactorsArgs),
    Mail(mail::MailArgs),
    Accounts(accounts::AccountsArgs),
    Audit(audit::AuditArgs),
    Password(password::PasswordArgs),
    Manual(manual::ManualArgs),
}

/// A failure of a command. The variant determines the exit code.
#[derive(Debug)]
pub enum CommandError {
    /// Exit code 1.
    Failed(anyhow::Error),
    /// Exit code 2; one line for each problem.
    Usage(String),
    /// Exit code 3. The command has already printed the details.
    Unhealthy,
}

impl CommandError {
    fn usage(error: impl std::fmt::Display) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<anyhow::Error> for CommandError {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<std::io::Error> for CommandError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// A failure that the command has already printed as its result. It is repeated on standard error
/// only if standard output is redirected.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct PrintedError(String);

/// The result of running a command.
pub type CommandResult = Result<(), CommandError>;

/// The commands that are implemented outside this crate.
#[derive(Clone, Copy, Debug)]
pub struct EntryPoints {
    /// Runs a node.
    pub serve: fn(ConfigSources) -> CommandResult,
    /// Runs a demo cluster.
    pub demo: fn(demo::DemoArgs) -> CommandResult,
}

/// Returns what `--version` prints after the name. Scripts rely on the version being the second
/// word of a single line.
fn long_version() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| {
        format!(
            "{VERSION} (revision {}, {} build)",
            revision(),
            build_kind()
        )
    });
    &TEXT
}

/// Parses the command line and runs the command.
pub fn main(entry_points: EntryPoints) -> ExitCode {
    // clap itself exits with 2 for wrong usage and 0 for help.
    let result = match Cli::parse().command {
        Command::Serve(args) => (entry_points.serve)(args.source.into_sources()),
        Command::Demo(args) => (entry_points.demo)(args),
        Command::Setup(args) => setup::run(&args),
        Command::Config(args) => config::run(args),
        Command::Pki(args) => pki::run(&args),
        Command::Token(args) => token::run(&args),
        Command::Join(args) => token::join(&args),
        Command::Health(args) => health::run(&args),
        Command::Keys(args) => keys::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Capacity(args) => capacity::run(&args),
        Command::Members(args) => members::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Drain(args) => drain::drain(&args),
        Command::Resume(args) => drain::resume(&args),
        Command::Shutdown(args) => drain::shutdown(&args),
        Command::Voters(args) => voters::run(&args),
        Command::StartAlone(args) => outage::start_alone(&args),
        Command::Journal(args) => journal::run(&args),
        Command::Services(args) => services::run(&args),
        Command::Settings(args) => settings::run(&args),
        Command::Oidc(args) => oidc::run(&args),
        Command::Saml(args) => saml::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Sessions(args) => sessions::run(&args),
        Command::Accounts(args) => accounts::run(&args),
        Command::Throttle(args) => throttle::run(&args),
        Command::Factors(args) => factors::run(&args),
        Command::Mail(args) => mail::run(&args),
        Command::Audit(args) => audit::run(args),
        Command::Password(args) => password::run(&args),
        Command::Manual(args) => manual::run(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(CommandError::Failed(error)) => {
            if !(error.is::<PrintedError>() && std::io::stdout().is_terminal()) {
                print_stderr(&format!("{error:#}"));
            }
            ExitCode::from(1)
        }
        Err(CommandError::Usage(message)) => {
            print_stderr(&message);
            ExitCode::from(2)
        }
        Err(CommandError::Unhealthy) => ExitCode::from(3),
    }
}

/// Prints text to standard output, escaping control characters other than newlines and tabs.
fn print(text: &str) -> CommandResult {
    print_verbatim(&table::sanitize_lines(text))
}

/// Prints data that a program reads. A broken pipe, as in `castor … | head`, is not an error.
fn print_verbatim(text: &str) -> CommandResult {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints to standard error, prefixing each line with `castor:`.
fn print_stderr(text: &str) {
    use std::io::Write as _;
    for line in text.lines().map(table::sanitize_lines) {
        // A failure to write to standard error cannot be reported anywhere.
        let _ = writeln!(std::io::stderr(), "castor: {line}");
    }
}

fn print_json(value: &impl serde::Serialize) -> CommandResult {
    let text = serde_json::to_string_pretty(value).map_err(anyhow::Error::from)?;
    print_verbatim(&format!("{text}\n"))
}

#[cfg(test)]
mod tests;
