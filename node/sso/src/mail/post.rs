//! Takes a mail to the server.

use std::error::Error as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use castor_util::addresses;
use lettre::Message;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::commands::{Data, Mail as Sender, Rcpt};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use tokio::net::{TcpStream, lookup_host};
use zeroize::Zeroizing;

use super::{Cause, NotSent, own_name};
use castor_config::source::read_bounded;
use castor_config::{Config, Mail, MailSecurity, MailServer};

/// Time for the answer to a whole mail, as RFC 5321 demands: filters may look at the mail first. A client that gives up earlier
/// and tries again makes the server deliver the mail several times.
const ANSWER_TIME: Duration = Duration::from_secs(600);

/// What a connection needs.
struct Access {
    server: MailServer,
    tls: Option<TlsParameters>,
    credentials: Option<Credentials>,
    own_name: ClientId,
}

/// Sends a mail over a connection of its own.
///
/// # Errors
/// Why the server has not taken it.
pub(super) async fn send(config: &Config, message: Message) -> Result<(), NotSent> {
    let Some(server) = config.mail.server.clone() else {
        return Err(NotSent::for_good("mail.server is not set any more"));
    };
    let at = server.to_string();
    let (settings, own_name) = (config.mail.clone(), own_name::find(config).await);
    // It reads files.
    let access = tokio::task::spawn_blocking(move || access(&settings, server, own_name));
    let access = access
        .await
        .map_err(|error| NotSent::for_now(error.to_string()))?
        .map_err(NotSent::for_now)?;
    let limit = config.mail.timeout.0;
    let sent = match tokio::time::timeout(limit, introduce(access, limit, &message)).await {
        Err(_) => Err(NotSent::for_now("it has not answered in time")),
        Ok(Err(error)) => Err(error),
        Ok(Ok(mut connection)) => {
            let sent = hand_over(&mut connection, &message, ANSWER_TIME).await;
            // The server has answered, so a slow farewell changes nothing.
            tokio::spawn(async move { tokio::time::timeout(limit, connection.abort()).await });
            sent
        }
    };
    sent.map_err(|error| NotSent {
        says: format!("{at}: {error}"),
        ..error
    })
}

/// Connects, and asks whether the server takes a mail for this recipient.
async fn introduce(
    access: Access,
    limit: Duration,
    message: &Message,
) -> Result<AsyncSmtpConnection, NotSent> {
    let (server, name) = (&access.server, &access.own_name);
    let (at_once, after_greeting) = match server.security {
        MailSecurity::Tls => (access.tls, None),
        MailSecurity::StartTls | MailSecurity::Plain => (None, access.tls),
    };
    let found = lookup_host((&*server.place.host, server.place.port)).await?;
    let mut connection = connect(&found.collect::<Vec<_>>(), limit, name, at_once).await?;
    if let Some(tls) = after_greeting {
        connection.starttls(tls, name).await?;
    }
    if let Some(credentials) = &access.credentials {
        connection.auth(DEFAULT_MECHANISMS, credentials).await?;
    }
    if let Err(error) = talk(&mut connection, message).await {
        tokio::spawn(async move { tokio::time::timeout(limit, connection.abort()).await });
        return Err(error);
    }
    Ok(connection)
}

/// Connects to the first address that answers, so that a silent one costs only a moment.
async fn connect(
    found: &[SocketAddr],
    limit: Duration,
    name: &ClientId,
    tls: Option<TlsParameters>,
) -> Result<AsyncSmtpConnection, NotSent> {
    let Some(tls) = tls else {
        let stream: Result<_, std::io::Error> =
            addresses::first(found, limit, TcpStream::connect).await;
        let connected = AsyncSmtpConnection::connect_with_transport(Box::new(stream?), name);
        return Ok(connected.await?);
    };
    let connect = async |address: SocketAddr| {
        let tls = Some(tls.clone());
        let connected = AsyncSmtpConnection::connect_tokio1(address, Some(limit), name, tls, None);
        connected.await.map_err(NotSent::from)
    };
    addresses::first(found, limit, connect).await
}

/// Sends the mail itself. Without an answer nobody knows whether the server has taken it.
async fn hand_over(
    connection: &mut AsyncSmtpConnection,
    message: &Message,
    patience: Duration,
) -> Result<(), NotSent> {
    let letter = message.formatted();
    let unsure = |says: String| NotSent {
        says: format!("it may have accepted the mail: {says}"),
        cause: Cause::Unsure,
    };
    match tokio::time::timeout(patience, connection.message(&letter)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if error.status().is_some() => Err(error.into()),
        Ok(Err(error)) => Err(unsure(error.to_string())),
        Err(_) => Err(unsure("it has not answered in time".to_owned())),
    }
}

/// Names the sender and the recipient one after the other, because only the second answer is about the recipient.
async fn talk(connection: &mut AsyncSmtpConnection, message: &Message) -> Result<(), NotSent> {
    let envelope = message.envelope();
    let mut addresses = envelope.from().into_iter().chain(envelope.to());
    let mut options = Vec::new();
    if !addresses.all(|address| address.to_string().is_ascii()) {
        let server = connection.server_info();
        if !server.supports_feature(Extension::SmtpUtfEight) {
            let says = "it does not accept non-ASCII addresses (no SMTPUTF8)";
            return Err(NotSent::for_good(says));
        }
        let body = MailParameter::Body(MailBodyParameter::EightBitMime);
        options.extend([MailParameter::SmtpUtfEight, body]);
    }
    let sender = Sender::new(envelope.from().cloned(), options);
    let taken = connection.command(sender).await;
    taken.map_err(|error| NotSent::for_now(error.to_string()))?;
    for recipient in envelope.to() {
        let recipient = Rcpt::new(recipient.clone(), Vec::new());
        let taken = connection.command(recipient).await;
        taken.map_err(|error| refusal(&error, true))?;
    }
    connection.command(Data).await?;
    Ok(())
}

impl From<std::io::Error> for NotSent {
    fn from(error: std::io::Error) -> Self {
        Self::for_now(error.to_string())
    }
}

impl From<Error> for NotSent {
    fn from(error: Error) -> Self {
        refusal(&error, false)
    }
}

/// What an answer of the server means. `to_recipient` says that it answers to the address of the recipient.
fn refusal(error: &Error, to_recipient: bool) -> NotSent {
    let answer = error.source().map(ToString::to_string).unwrap_or_default();
    let code = error.status().filter(|_| to_recipient).map(u16::from);
    // Other refusals are about Castor, and somebody may mend that.
    match error.is_permanent() && is_about_recipient(&answer, code) {
        true => NotSent::for_this_address(error.to_string()),
        false => NotSent::for_now(error.to_string()),
    }
}

/// Whether a server refuses for good because of the recipient. Most servers say so with an enhanced status code (RFC 3463).
/// Without one the basic `code` counts, which is there only if the server answers to the address of the recipient, and words that
/// mean a person: some servers refuse the sender, or everything, at this point.
fn is_about_recipient(answer: &str, code: Option<u16>) -> bool {
    let mut words = answer.split_whitespace();
    let status = words.find_map(enhanced);
    let answer = answer.to_ascii_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| answer.contains(word));
    let means_sender = says(&["relay", "sender", "authenticat"]);
    match status {
        // These two are about the address of the sender.
        Some(("1", "7" | "8")) => false,
        Some(("1", "0")) => !means_sender,
        Some((subject, _)) => matches!(subject, "1" | "2"),
        None => {
            let means_person = ["user", "mailbox", "recipient", "unrouteable", "account"];
            matches!(code, Some(550..=553)) && says(&means_person) && !means_sender
        }
    }
}

/// The subject and the detail of an enhanced status code, which some servers write at the end: `(#5.1.1)`.
fn enhanced(word: &str) -> Option<(&str, &str)> {
    let code = word.trim_matches(['(', '#', ')']).strip_prefix("5.")?;
    let (subject, detail) = code.split_once('.')?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    (is_number(subject) && is_number(detail)).then_some((subject, detail))
}

/// Reads what the configuration names.
fn access(config: &Mail, server: MailServer, own_name: ClientId) -> Result<Access, String> {
    let tls = match server.security {
        MailSecurity::Plain => None,
        MailSecurity::Tls | MailSecurity::StartTls => {
            Some(tls(&server.place.host, config.ca_file.as_deref())?)
        }
    };
    let account = config.user.as_ref().zip(config.password_file.as_ref());
    let credentials = account.map(|(user, file)| {
        let password = read_bounded(file).map(Zeroizing::new);
        let password =
            password.map_err(|error| format!("mail.password_file: {}: {error}", file.display()))?;
        let password = password.trim_end_matches(['\n', '\r']).to_owned();
        Ok::<_, String>(Credentials::new(user.clone(), password))
    });
    Ok(Access {
        server,
        tls,
        credentials: credentials.transpose()?,
        own_name,
    })
}

fn tls(host: &str, ca_file: Option<&Path>) -> Result<TlsParameters, String> {
    let mut tls = TlsParameters::builder(host.to_owned());
    if let Some(file) = ca_file {
        let wrong = |says: String| format!("mail.ca_file: {}: {says}", file.display());
        let text = castor_config::pem::read_certificate_text(file)
            .map_err(|error| wrong(error.to_string()))?;
        let authorities = Certificate::from_pem(text.as_bytes());
        let authorities = authorities.map_err(|error| wrong(error.to_string()))?;
        tls = tls.add_root_certificate(authorities);
    }
    tls.build_rustls().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn a_silent_address_of_the_server_does_not_cost_the_mail() {
        // Its queue is full, so it answers no further connection.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let silent = silent.listen(0).unwrap();
        let silent_address = silent.local_addr().unwrap();
        let mut waiting = Vec::new();
        let moment = Duration::from_millis(200);
        while let Ok(stream) =
            tokio::time::timeout(moment, TcpStream::connect(silent_address)).await
        {
            waiting.push(stream.unwrap());
        }

        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let found = [silent_address, server.local_addr().unwrap()];
        let name = ClientId::Domain("cas1.example.edu".to_owned());
        let answer = async {
            let mut stream = BufReader::new(server.accept().await.unwrap().0);
            stream.write_all(b"220 here\r\n").await.unwrap();
            let mut greeting = String::new();
            stream.read_line(&mut greeting).await.unwrap();
            stream.write_all(b"250 here\r\n").await.unwrap();
            greeting
        };
        let limit = Duration::from_secs(5);
        let connected = tokio::time::timeout(limit, connect(&found, limit, &name, None));
        let (connected, greeting) = tokio::join!(connected, answer);
        assert!(connected.unwrap().is_ok());
        assert_eq!(greeting, "EHLO cas1.example.edu\r\n");
    }

    #[test]
    fn only_a_wrong_address_or_a_dead_mailbox_is_about_the_recipient() {
        for answer in [
            "5.1.1 <jane@example.edu>: Recipient address rejected",
            "5.1.10 RESOLVER.ADR.RecipientNotFound",
            "5.2.1 The account is disabled",
            "sorry, no mailbox here by that name. (#5.1.1)",
        ] {
            assert!(is_about_recipient(answer, None), "{answer}");
        }
        for answer in [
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
            assert!(!is_about_recipient(answer, Some(550)), "{answer}");
        }
        for (code, expected) in [
            (Some(550), true),
            (Some(551), true),
            (Some(553), true),
            (Some(554), false),
            (Some(503), false),
            (None, false),
        ] {
            let found = is_about_recipient("no such user", code);
            assert_eq!(found, expected, "{code:?}");
        }
    }
}
