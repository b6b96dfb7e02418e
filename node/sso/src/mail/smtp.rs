//! Submits a message to the SMTP server.

use std::error::Error as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use castor_util::addresses;
use castor_util::placeholder::{PlaceholderError, check_fixed_secret};
use lettre::Message;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail as Sender, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use tokio::net::{TcpStream, lookup_host};
use zeroize::Zeroizing;

use super::{SendFailureKind, SendMailError, ehlo_name};
use castor_config::pem::{PemFileError, read_certificate_text};
use castor_config::source::read_bounded;
use castor_config::{Config, MailConfig, MailSecurity, MailServer};

/// The timeout that RFC 5321 requires for the reply to the message data, which filters may inspect
/// first. A client that gives up earlier and retries causes duplicate deliveries.
const DATA_REPLY_TIMEOUT: Duration = Duration::from_secs(600);

/// An error from loading the connection parameters.
#[derive(Debug, thiserror::Error)]
enum SmtpSetupError {
    #[error("mail.password_file: {0}: {1}")]
    PasswordFile(PathBuf, std::io::Error),
    #[error("mail.password_file: {0}: {1}")]
    Placeholder(PathBuf, PlaceholderError),
    #[error("mail.ca_file: {0}: {1}")]
    CaFile(PathBuf, PemFileError),
    #[error("mail.ca_file: {0}: {1}")]
    CaCertificate(PathBuf, Error),
    #[error(transparent)]
    Tls(Error),
}

struct SmtpParameters {
    server: MailServer,
    tls: Option<TlsParameters>,
    credentials: Option<Credentials>,
    ehlo_name: ClientId,
}

/// Sends a message over a new connection.
///
/// # Errors
/// Fails if the server is unreachable or does not accept the message.
pub(super) async fn send(config: &Config, message: Message) -> Result<(), SendMailError> {
    let params = prepare(config).await?;
    let server_name = params.server.to_string();
    let timeout = config.mail.timeout.0;
    let result = match tokio::time::timeout(timeout, begin_transaction(params, timeout, &message))
        .await
    {
        Err(_) => Err(SendMailError::transient("it has not answered in time")),
        Ok(Err(error)) => Err(error),
        Ok(Ok(mut connection)) => {
            let result = send_data(&mut connection, &message, DATA_REPLY_TIMEOUT).await;
            // The result is already known, so close the connection in the background.
            tokio::spawn(async move { tokio::time::timeout(timeout, connection.abort()).await });
            result
        }
    };
    result.map_err(|error| SendMailError {
        message: format!("{server_name}: {error}"),
        ..error
    })
}

/// Connects and authenticates, but sends nothing.
pub(super) async fn probe(config: &Config) -> Result<(), SendMailError> {
    let (params, timeout) = (prepare(config).await?, config.mail.timeout.0);
    let opened = tokio::time::timeout(timeout, open_session(params, timeout)).await;
    let mut connection =
        opened.map_err(|_| SendMailError::transient("it has not answered in time"))??;
    tokio::spawn(async move { tokio::time::timeout(timeout, connection.abort()).await });
    Ok(())
}

async fn prepare(config: &Config) -> Result<SmtpParameters, SendMailError> {
    let Some(server) = config.mail.server.clone() else {
        return Err(SendMailError::permanent("mail.server is not set any more"));
    };
    let (settings, client_id) = (config.mail.clone(), ehlo_name::find(config).await);
    // Loading the parameters reads files.
    let params =
        castor_util::blocking::spawn(move || load_parameters(&settings, server, client_id));
    params
        .await
        .map_err(|error| SendMailError::transient(error.to_string()))?
        .map_err(|error| SendMailError::transient(error.to_string()))
}

/// Connects, authenticates and sends the envelope.
async fn begin_transaction(
    params: SmtpParameters,
    timeout: Duration,
    message: &Message,
) -> Result<AsyncSmtpConnection, SendMailError> {
    let mut connection = open_session(params, timeout).await?;
    if let Err(error) = send_envelope(&mut connection, message).await {
        tokio::spawn(async move { tokio::time::timeout(timeout, connection.abort()).await });
        return Err(error);
    }
    Ok(connection)
}

async fn open_session(
    params: SmtpParameters,
    timeout: Duration,
) -> Result<AsyncSmtpConnection, SendMailError> {
    let (server, name) = (&params.server, &params.ehlo_name);
    let (implicit_tls, starttls) = match server.security {
        MailSecurity::Tls => (params.tls, None),
        MailSecurity::StartTls | MailSecurity::Plain => (None, params.tls),
    };
    let resolved = lookup_host((&*server.address.host, server.address.port)).await?;
    let mut connection =
        connect(&resolved.collect::<Vec<_>>(), timeout, name, implicit_tls).await?;
    if let Some(tls) = starttls {
        connection.starttls(tls, name).await?;
    }
    if let Some(credentials) = &params.credentials {
        connection.auth(DEFAULT_MECHANISMS, credentials).await?;
    }
    Ok(connection)
}

/// Connects to the first address that responds, so that an unresponsive one causes only a short
/// delay.
async fn connect(
    resolved: &[SocketAddr],
    timeout: Duration,
    name: &ClientId,
    tls: Option<TlsParameters>,
) -> Result<AsyncSmtpConnection, SendMailError> {
    let Some(tls) = tls else {
        let stream: Result<_, std::io::Error> =
            addresses::race(resolved, timeout, TcpStream::connect).await;
        let connected = AsyncSmtpConnection::connect_with_transport(Box::new(stream?), name);
        return Ok(connected.await?);
    };
    let connect = async |address: SocketAddr| {
        let tls = Some(tls.clone());
        let connected =
            AsyncSmtpConnection::connect_tokio1(address, Some(timeout), name, tls, None);
        connected.await.map_err(SendMailError::from)
    };
    addresses::race(resolved, timeout, connect).await
}

/// Sends the message data. Without a reply, it is unknown whether the server accepted the message.
async fn send_data(
    connection: &mut AsyncSmtpConnection,
    message: &Message,
    timeout: Duration,
) -> Result<(), SendMailError> {
    let bytes = message.formatted();
    let unconfirmed_error = |reason: String| SendMailError {
        message: format!("it may have accepted the mail: {reason}"),
        kind: SendFailureKind::Unconfirmed,
    };
    match tokio::time::timeout(timeout, connection.message(&bytes)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if error.status().is_some() => Err(error.into()),
        Ok(Err(error)) => Err(unconfirmed_error(error.to_string())),
        Err(_) => Err(unconfirmed_error("it has not answered in time".to_owned())),
    }
}

/// Sends `MAIL`, `RCPT` and `DATA` one at a time, because only the reply to `RCPT` concerns the
/// recipient.
async fn send_envelope(
    connection: &mut AsyncSmtpConnection,
    message: &Message,
) -> Result<(), SendMailError> {
    let envelope = message.envelope();
    let mut addresses = envelope.from().into_iter().chain(envelope.to());
    let mut options = Vec::new();
    if !addresses.all(|address| address.to_string().is_ascii()) {
        let server = connection.server_info();
        if !server.supports_feature(Extension::SmtpUtfEight) {
            let reason = "it does not accept non-ASCII addresses (no SMTPUTF8)";
            return Err(SendMailError::permanent(reason));
        }
        let body = MailParameter::Body(MailBodyParameter::EightBitMime);
        options.extend([MailParameter::SmtpUtfEight, body]);
    }
    let sender = Sender::new(envelope.from().cloned(), options);
    let reply = connection.command(sender).await;
    reply.map_err(|error| SendMailError::transient(error.to_string()))?;
    for recipient in envelope.to() {
        let recipient = Rcpt::new(recipient.clone(), Vec::new());
        let reply = connection.command(recipient).await;
        reply.map_err(|error| classify_error(&error, true))?;
    }
    connection.command(Data).await?;
    Ok(())
}

impl From<std::io::Error> for SendMailError {
    fn from(error: std::io::Error) -> Self {
        Self::transient(error.to_string())
    }
}

impl From<Error> for SendMailError {
    fn from(error: Error) -> Self {
        classify_error(&error, false)
    }
}

fn classify_error(error: &Error, is_rcpt_reply: bool) -> SendMailError {
    let reply = error.source().map(ToString::to_string).unwrap_or_default();
    let code = error.status().filter(|_| is_rcpt_reply).map(u16::from);
    // Other rejections concern Castor's setup, which an operator may fix before the next attempt.
    if error.is_permanent() && is_recipient_rejection(&reply, code) {
        SendMailError::recipient_rejected(error.to_string())
    } else {
        SendMailError::transient(error.to_string())
    }
}

/// Returns whether a permanent rejection concerns the recipient. Most servers indicate this with an
/// enhanced status code (RFC 3463). Otherwise both the basic `code` of the `RCPT` reply and the
/// text must point to the recipient, because some servers also reject the sender at that stage.
fn is_recipient_rejection(reply: &str, code: Option<u16>) -> bool {
    let mut words = reply.split_whitespace();
    let status = words.find_map(parse_enhanced_status);
    let reply = reply.to_ascii_lowercase();
    let mentions = |words: &[&str]| words.iter().any(|word| reply.contains(word));
    let concerns_sender = mentions(&["relay", "sender", "authenticat"]);
    match status {
        // These two codes concern the sender's address.
        Some(("1", "7" | "8")) => false,
        Some(("1", "0")) => !concerns_sender,
        Some((subject, _)) => matches!(subject, "1" | "2"),
        None => {
            let recipient_terms = ["user", "mailbox", "recipient", "unrouteable", "account"];
            matches!(code, Some(550..=553)) && mentions(&recipient_terms) && !concerns_sender
        }
    }
}

/// Returns the subject and detail of an enhanced status code. Some servers append it in the form
/// `(#5.1.1)`.
fn parse_enhanced_status(word: &str) -> Option<(&str, &str)> {
    let code = word.trim_matches(['(', '#', ')']).strip_prefix("5.")?;
    let (subject, detail) = code.split_once('.')?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    (is_number(subject) && is_number(detail)).then_some((subject, detail))
}

/// Reads the CA file and the password file.
fn load_parameters(
    config: &MailConfig,
    server: MailServer,
    ehlo_name: ClientId,
) -> Result<SmtpParameters, SmtpSetupError> {
    let tls = match server.security {
        MailSecurity::Plain => None,
        MailSecurity::Tls | MailSecurity::StartTls => Some(tls_parameters(
            &server.address.host,
            config.ca_file.as_deref(),
        )?),
    };
    let account = config.user.as_ref().zip(config.password_file.as_ref());
    let credentials = account.map(|(user, file)| {
        let password = read_bounded(file).map(Zeroizing::new);
        let password =
            password.map_err(|error| SmtpSetupError::PasswordFile(file.clone(), error))?;
        check_fixed_secret(&password)
            .map_err(|error| SmtpSetupError::Placeholder(file.clone(), error))?;
        let password = password.trim_end_matches(['\n', '\r']).to_owned();
        Ok::<_, SmtpSetupError>(Credentials::new(user.clone(), password))
    });
    Ok(SmtpParameters {
        server,
        tls,
        credentials: credentials.transpose()?,
        ehlo_name,
    })
}

fn tls_parameters(host: &str, ca_file: Option<&Path>) -> Result<TlsParameters, SmtpSetupError> {
    let mut tls = TlsParameters::builder(host.to_owned());
    if let Some(file) = ca_file {
        let text = read_certificate_text(file)
            .map_err(|error| SmtpSetupError::CaFile(file.to_owned(), error))?;
        let ca = Certificate::from_pem(text.as_bytes())
            .map_err(|error| SmtpSetupError::CaCertificate(file.to_owned(), error))?;
        tls = tls.add_root_certificate(ca);
    }
    tls.build_rustls().map_err(SmtpSetupError::Tls)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn unresponsive_address_is_skipped() {
        // A listener with a full backlog does not respond to further connections.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = silent.listen(0).unwrap();
        let silent_address = silent.local_addr().unwrap();
        let mut backlog = Vec::new();
        let connect_timeout = Duration::from_millis(200);
        while let Ok(stream) =
            tokio::time::timeout(connect_timeout, TcpStream::connect(silent_address)).await
        {
            backlog.push(stream.unwrap());
        }

        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let resolved = [silent_address, server.local_addr().unwrap()];
        let name = ClientId::Domain("cas1.example.edu".to_owned());
        let serve = async {
            let mut stream = BufReader::new(server.accept().await.unwrap().0);
            stream.write_all(b"220 here\r\n").await.unwrap();
            let mut greeting = String::new();
            stream.read_line(&mut greeting).await.unwrap();
            stream.write_all(b"250 here\r\n").await.unwrap();
            greeting
        };
        let timeout = Duration::from_secs(5);
        let connected = tokio::time::timeout(timeout, connect(&resolved, timeout, &name, None));
        let (connected, greeting) = tokio::join!(connected, serve);
        assert!(connected.unwrap().is_ok());
        assert_eq!(greeting, "EHLO cas1.example.edu\r\n");
    }

    #[test]
    fn only_address_and_mailbox_errors_reject_the_recipient() {
        for reply in [
            "5.1.1 <jane@example.edu>: Recipient address rejected",
            "5.1.10 RESOLVER.ADR.RecipientNotFound",
            "5.2.1 The account is disabled",
            "sorry, no mailbox here by that name. (#5.1.1)",
        ] {
            assert!(is_recipient_rejection(reply, None), "{reply}");
        }
        for reply in [
            "5.7.1 <jane@example.edu>: Relay access denied",
            "5.7.1 <cas1.example.edu>: Client host rejected",
            "5.1.8 Sender address rejected: Domain not found",
            "5.1.0 <noreply@example.edu> sender rejected",
            "Administrative prohibition",
            "Helo command rejected: unknown host",
            "sorry, that domain isn't in my list of allowed rcpthosts (#5.7.1)",
            "relay not permitted",
            "Sender verify failed",
            "Authentication required",
        ] {
            assert!(!is_recipient_rejection(reply, Some(550)), "{reply}");
        }
        for (code, expected) in [
            (Some(550), true),
            (Some(551), true),
            (Some(553), true),
            (Some(554), false),
            (Some(503), false),
            (None, false),
        ] {
            let actual = is_recipient_rejection("no such user", code);
            assert_eq!(actual, expected, "{code:?}");
        }
    }
}
