//! `castor password hash`: hashes a password for the users file.
//!
//! The password is read from standard input, without echo on a terminal. It is never an argument,
//! because all users of the machine can see those.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

use super::{CommandError, CommandResult, print};
use castor_authn::password::{DEFAULT_COST, hash};
use castor_authn::unicode::to_nfc_secret;
use castor_util::clock::Rng;
use castor_util::placeholder::check_secret;

const MAX_LINE_BYTES: u64 = 4096;

/// Generates password hashes.
#[derive(Debug, Args)]
pub(super) struct PasswordArgs {
    #[command(subcommand)]
    command: PasswordCommand,
}

#[derive(Debug, Subcommand)]
enum PasswordCommand {
    /// Reads a password from standard input and prints its Argon2id hash for the users file.
    #[command(after_help = "Examples:\n  castor password hash\n  \
        printf '%s\\n' \"$PASSWORD\" | castor password hash")]
    Hash,
}

pub(super) fn run(args: &PasswordArgs) -> CommandResult {
    let PasswordCommand::Hash = args.command;
    let hash = hash(&read_new()?, DEFAULT_COST, &Rng::system()).context("cannot hash")?;
    print(&format!("{hash}\n"))
}

/// Reads a new password, twice on a terminal. It is normalized to composed Unicode, which most
/// devices send.
pub(super) fn read_new() -> Result<Zeroizing<String>, CommandError> {
    let password = read_confirmed("Password: ")?;
    if password.is_empty() {
        return Err(CommandError::Usage(
            "the password is empty; type it, or pass it on standard input".to_owned(),
        ));
    }
    check_secret(&password)
        .map_err(|error| CommandError::Usage(format!("the password {error}")))?;
    Ok(password)
}

/// Like `read_new`, but the input may be empty.
pub(super) fn read_confirmed(prompt: &str) -> Result<Zeroizing<String>, CommandError> {
    let secret = read_secret(prompt)?;
    if std::io::stdin().is_terminal() && *secret != *prompt_hidden("Again: ")? {
        return Err(CommandError::Usage("the two entries differ".to_owned()));
    }
    Ok(to_nfc_secret(&secret))
}

/// Reads an existing password, which need not be repeated.
pub(super) fn read() -> Result<Zeroizing<String>, CommandError> {
    read_secret("Password: ")
}

/// Reads one line, without echo on a terminal.
pub(super) fn read_secret(prompt: &str) -> Result<Zeroizing<String>, CommandError> {
    if std::io::stdin().is_terminal() {
        prompt_hidden(prompt)
    } else {
        read_line()
    }
}

fn prompt_hidden(prompt: &str) -> Result<Zeroizing<String>, CommandError> {
    let terminal = std::io::stdin();
    let original = tcgetattr(&terminal).map_err(std::io::Error::from)?;
    let mut no_echo = original.clone();
    no_echo.local_modes.remove(LocalModes::ECHO);
    no_echo.local_modes.insert(LocalModes::ECHONL);
    let mut out = std::io::stderr();
    out.write_all(prompt.as_bytes())
        .and_then(|()| out.flush())?;
    tcsetattr(&terminal, OptionalActions::Flush, &no_echo).map_err(std::io::Error::from)?;
    let line = read_line();
    tcsetattr(&terminal, OptionalActions::Flush, &original).map_err(std::io::Error::from)?;
    line
}

fn read_line() -> Result<Zeroizing<String>, CommandError> {
    use std::io::Read as _;
    let mut line = Zeroizing::new(String::new());
    std::io::stdin()
        .lock()
        .take(MAX_LINE_BYTES)
        .read_line(&mut line)
        .context("cannot read the password; it must be UTF-8 text")?;
    let end = line.trim_end_matches(['\n', '\r']).len();
    line.truncate(end);
    Ok(line)
}
