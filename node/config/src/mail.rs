//! `[mail]`: the server that takes mail to people.

use std::borrow::Cow;
use std::fmt;
use std::path::{Path, PathBuf};

use lettre::message::Mailbox;

use super::schema::{Reader, section};
use super::types::{HostPort, Listen, Period};
use super::value::{Mismatch, Value, from_string};
use castor_url::Url;

section! {
    /// Email that [notifies users](../operating/factors.md#email-notifications) of events that
    /// concern their second factors.
    pub struct Mail("mail") {
        // What decides where the password goes is not shared. An administrator of the console, who cannot read the files of
        // a node, could otherwise let the nodes send it to any host.
        /// SMTP server: `smtps://HOST` for implicit TLS (default port 465), or `smtp://HOST` for
        /// STARTTLS (default port 587). For the local host only, `smtp://` uses no TLS and defaults
        /// to port 25. If unset, Castor sends no email.
        server: Option<MailServer> = "", Reload;
        /// Sender address, such as `Example University <noreply@example.edu>`.
        from: Option<Sender> = "", Reload;
        /// User name for SMTP authentication. If unset, Castor does not authenticate.
        user: Option<String> = "", Reload;
        /// File with the password of `mail.user`. It is read for each message, so a new password
        /// takes effect immediately.
        password_file: Option<PathBuf> = "", Reload;
        /// PEM file with CA certificates to trust for the SMTP server, in addition to the system's.
        ca_file: Option<PathBuf> = "", Reload;
        /// Fully qualified host name that this node sends in its SMTP greeting, such as
        /// `sso1.example.edu`. Defaults to the host's fully qualified name, or else the host of
        /// `http.public_url`.
        own_name: Option<HostName> = "", Reload;
        /// Attribute with the user's email address, under the name that services receive. The first
        /// value is used.
        attribute: String = "mail", Shared;
        /// Language of the email, such as `de`, for users without a `preferredLanguage` attribute.
        /// Defaults to the language of the browser that made the change, or else `web.default_language`.
        language: Option<Language> = "", Shared;
        /// Timeout for the SMTP server to accept the connection, the sender and the recipient.
        /// After the message has been sent, the server has ten minutes to reply.
        timeout: Period = "10s" in "1s"..="1m", Shared;
    }
}

impl Mail {
    /// Notes values that do not fit together.
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        if self.server.is_some() && self.from.is_none() {
            let says = "must name the sender, because mail.server is set";
            reader.note_key("mail.from", says);
        }
        if self.user.is_some() && self.password_file.is_none() {
            let says = "must name the file with the password, because mail.user is set";
            reader.note_key("mail.password_file", says);
        }
    }
}

/// How the connection to a mail server is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailSecurity {
    /// TLS from the first byte.
    Tls,
    /// The connection changes to TLS before anything else is sent.
    StartTls,
    /// None, to this machine only.
    Plain,
}

/// A mail server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailServer {
    /// Where it is.
    pub place: HostPort,
    /// How the connection is protected.
    pub security: MailSecurity,
}

impl fmt::Display for MailServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.security {
            MailSecurity::Tls => "smtps",
            MailSecurity::StartTls | MailSecurity::Plain => "smtp",
        };
        write!(f, "{scheme}://{}", self.place)
    }
}

impl Value for MailServer {
    const EXPECTED: &'static str =
        "a mail server such as \"smtps://mail.example.org\" or \"smtp://mail.example.org:587\"";

    fn from_toml(value: &toml::Value, base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let url = Url::parse(text).ok_or_else(Mismatch::default)?;
            let rest = url.without_scheme();
            let place = &*in_ascii(rest.strip_suffix('/').unwrap_or(rest));
            if place.contains('@') {
                let says =
                    "put the user name into mail.user, and the password into mail.password_file";
                return Err(Mismatch::because(says));
            }
            let read = |text: String| HostPort::from_toml(&toml::Value::String(text), base);
            let with =
                |port: u16| read(place.to_owned()).or_else(|_| read(format!("{place}:{port}")));
            let security = match url.scheme() {
                "smtps" => MailSecurity::Tls,
                "smtp" if is_here(&with(25)?) => MailSecurity::Plain,
                "smtp" => MailSecurity::StartTls,
                _ => return Err(Mismatch::default()),
            };
            let port = match security {
                MailSecurity::Tls => 465,
                MailSecurity::StartTls => 587,
                MailSecurity::Plain => 25,
            };
            let place = with(port)?;
            Ok(Self { place, security })
        })
    }
}

/// A place whose host may have umlauts.
fn in_ascii(place: &str) -> Cow<'_, str> {
    if place.is_ascii() {
        return Cow::Borrowed(place);
    }
    let end = place.rfind(':').unwrap_or(place.len());
    let (host, port) = place.split_at(end);
    idna::domain_to_ascii(host).map_or(Cow::Borrowed(place), |host| Cow::Owned(host + port))
}

/// Whether what is sent there stays on this machine.
fn is_here(place: &HostPort) -> bool {
    place.host == "localhost" || place.address().is_some_and(|it| Listen::Tcp(it).is_local())
}

/// The full name of a host, in ASCII.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostName(pub String);

impl HostName {
    /// Reads a name with at least one dot; `None` if it has none, or is no name that mail servers take.
    pub fn parse(text: &str) -> Option<Self> {
        let name = idna::domain_to_ascii(text.trim_end_matches('.')).ok()?;
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b == b'-')
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        let (_, last) = name.rsplit_once('.')?;
        // An address also has dots.
        let is_name = name.len() <= 253 && last.bytes().any(|byte| byte.is_ascii_alphabetic());
        (is_name && name.split('.').all(is_label)).then_some(Self(name))
    }
}

impl Value for HostName {
    const EXPECTED: &'static str = "a fully qualified host name such as \"sso1.example.org\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            Self::parse(text).ok_or_else(Mismatch::default)
        })
    }
}

/// Who sends the mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sender(pub Mailbox);

impl Value for Sender {
    const EXPECTED: &'static str = "a sender such as \"Example University <noreply@example.org>\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let sender = text.parse().map_err(|_| Mismatch::default())?;
            match text.contains(char::is_control) {
                true => Err(Mismatch::default()),
                false => Ok(Self(sender)),
            }
        })
    }
}

/// A language tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Language(pub String);

impl Value for Language {
    const EXPECTED: &'static str = "a language such as \"de\" or \"pt-BR\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let is_part = |part: &str| {
                (1..=8).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_alphanumeric())
            };
            let mut parts = text.split('-');
            let language = parts.next().unwrap_or_default();
            let is_language = matches!(language.len(), 2 | 3)
                && language.bytes().all(|b| b.is_ascii_alphabetic());
            match text.len() <= 35 && is_language && parts.all(is_part) {
                true => Ok(Self(text.to_owned())),
                false => Err(Mismatch::default()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_settings;

    fn read<T: Value>(text: &str) -> Option<T> {
        T::from_toml(&toml::Value::String(text.to_owned()), Path::new("")).ok()
    }

    #[test]
    fn only_the_files_of_the_nodes_say_where_the_password_goes() {
        for key in ["server", "from", "user", "password_file", "ca_file"] {
            let refused = cluster_settings::check(&format!("mail.{key}")).unwrap_err();
            let says = refused.to_string();
            assert!(says.contains("cannot be set cluster-wide"), "{says}");
        }
        assert_eq!(cluster_settings::check("mail.attribute"), Ok(()));
    }

    #[test]
    fn only_mail_to_this_machine_goes_without_tls() {
        for (text, expected) in [
            (
                "smtps://mail.example.edu",
                "smtps://mail.example.edu:465 Tls",
            ),
            ("smtps://localhost:2465/", "smtps://localhost:2465 Tls"),
            (
                "smtp://mail.example.edu",
                "smtp://mail.example.edu:587 StartTls",
            ),
            (
                "smtps://müller.example:25",
                "smtps://xn--mller-kva.example:25 Tls",
            ),
            ("smtp://10.1.2.3:25", "smtp://10.1.2.3:25 StartTls"),
            ("smtp://localhost", "smtp://localhost:25 Plain"),
            ("smtp://[::1]", "smtp://[::1]:25 Plain"),
        ] {
            let server: MailServer = read(text).unwrap();
            assert_eq!(format!("{server} {:?}", server.security), expected);
        }
        for wrong in [
            "mail.example.edu",
            "https://mail.example.edu",
            "smtps://",
            "smtps://castor:secret@mail.example.edu",
            "smtps://mail.example.edu/x",
        ] {
            assert!(read::<MailServer>(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn a_node_introduces_itself_with_a_full_name() {
        let name = |text| read::<HostName>(text).map(|name| name.0);
        for (text, expected) in [
            ("SSO1.example.edu.", "sso1.example.edu"),
            ("sso.müller.example", "sso.xn--mller-kva.example"),
        ] {
            assert_eq!(name(text).as_deref(), Some(expected));
        }
        for wrong in [
            "",
            "cas1",
            "192.0.2.1",
            "a b.example",
            "-a.example",
            "a..b",
            "a_b.example",
        ] {
            assert_eq!(name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_sender_is_one_address_with_or_without_a_name() {
        for good in ["noreply@example.edu", "Universität <noreply@example.edu>"] {
            assert!(read::<Sender>(good).is_some(), "{good}");
        }
        for wrong in [
            "",
            "Castor",
            "a@example.edu, b@example.edu",
            "x\nBcc: y <a@example.edu>",
        ] {
            assert!(read::<Sender>(wrong).is_none(), "{wrong}");
        }
        assert!(read::<Language>("de-AT").is_some() && read::<Language>("German").is_none());
    }
}
