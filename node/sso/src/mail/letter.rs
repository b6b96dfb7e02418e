//! What a mail says.
//!
//! *Security*: whoever has the password can choose the names of apps and keys, and what their browser says about itself. None of
//! that is in a mail, which would carry their words under the name of the institution.

use std::time::{Duration, UNIX_EPOCH};

use jiff::tz::TimeZone;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::{Address, Message};

use super::{NotSent, Notice, value};
use castor_config::{self as config, Config};
use castor_services::factors::Factor;
use castor_util::clock;
use castor_web::language::{LanguageWishes, Tag};
use castor_web::pages::Mail;
use castor_web::{Look, agent};

/// The attribute in which directories have a person's languages, as browsers send them.
const LANGUAGES: &str = "preferredLanguage";

/// What has happened to somebody's second factors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// There is another one.
    Added(Factor),
    /// A key works without the password.
    Passkey,
    /// One was removed.
    Removed(Factor),
    /// The help desk has removed all, and has given a pass for the next one.
    Reset,
    /// The help desk has given a pass for the first factor.
    Pass,
    /// The help desk has given a pass that stands for the factors for a day.
    DayPass,
    /// There are new recovery codes.
    Codes,
    /// A recovery code was used.
    Recovered {
        /// How many are left.
        left: usize,
    },
    /// Somebody typed the right password and then wrong codes.
    Guessed,
    /// Nothing: an operator tries out the settings.
    Test,
}

impl What {
    /// For the audit record.
    pub(super) fn word(self) -> String {
        let word = match self {
            Self::Added(factor) => return format!("{}_added", factor.names().thing),
            Self::Removed(factor) => return format!("{}_removed", factor.names().thing),
            Self::Reset | Self::Pass => "reset",
            Self::DayPass => "day_pass",
            Self::Passkey => "passkey",
            Self::Codes => "codes",
            Self::Recovered { .. } => "recovered",
            Self::Guessed => "guessed",
            Self::Test => "test",
        };
        word.to_owned()
    }

    /// The key of the subject among the texts.
    fn key(self) -> String {
        match self {
            Self::Pass => "mail_pass".to_owned(),
            other => format!("mail_{}", other.word()),
        }
    }
}

/// A mail without sender and receiver.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Letter {
    subject: String,
    body: String,
}

/// The languages for somebody, the best first. What the browser says comes last: it may be that of a thief.
pub(super) fn languages(config: &config::Mail, notice: &Notice) -> Vec<Tag> {
    let own = LanguageWishes {
        locale: None,
        accept_language: value(&notice.attributes, LANGUAGES),
    };
    let usual = config.language.as_ref();
    let usual = usual.and_then(|language| Tag::parse(&language.0));
    let of_browser = notice.origin.iter().flat_map(|origin| &origin.languages);
    let tags = own.tags().into_iter().chain(usual);
    tags.chain(of_browser.cloned()).collect()
}

/// Says what happened at `when`, in milliseconds since 1970.
pub(super) fn write(
    look: &Look,
    languages: &[Tag],
    config: &Config,
    notice: &Notice,
    when: u64,
) -> Letter {
    let texts = look.messages.first_of(languages);
    let key = notice.what.key();
    let say = |key: &str, name: &str, value: &str| {
        let text = texts.get(key).map_or("", String::as_str);
        text.replace(&format!("{{{name}}}"), value)
    };
    let left = match notice.what {
        What::Recovered { left } => left.to_string(),
        _ => String::new(),
    };
    let subject = say(&key, "", "");
    let mut mail = Mail {
        opening: paragraph(vec![
            say("mail_first_line", "subject", &subject),
            say(&format!("{key}_more"), "number", &left),
        ]),
        event: key,
        ..Mail::default()
    };
    if notice.what != What::Test {
        let mut facts = vec![
            say("mail_account", "name", &plain(notice.person.as_str())),
            say("mail_when", "time", &moment(when, TimeZone::system())),
        ];
        if let Some(origin) = &notice.origin {
            let address = origin.address.map(|address| address.to_string());
            facts.extend(address.map(|address| say("mail_from", "address", &address)));
            let (browser, system) = agent::names(&origin.agent);
            let names: Vec<&str> = [browser, system].into_iter().flatten().collect();
            let named = (!names.is_empty()).then(|| names.join(", "));
            facts.extend(named.map(|names| say("mail_browser", "browser", &names)));
        }
        mail.facts = paragraph(facts);
        mail.advice = paragraph(vec![say("mail_own", "", ""), say("mail_not_own", "", "")]);
        mail.links = paragraph(links(config, &say));
    }
    Letter {
        subject,
        body: look.render_mail(&mail, texts),
    }
}

fn paragraph(mut lines: Vec<String>) -> String {
    lines.retain(|line| !line.is_empty());
    lines.join("\n")
}

/// Where the person can do something. None of these pages lets anybody in without the password.
fn links(config: &Config, say: &impl Fn(&str, &str, &str) -> String) -> Vec<String> {
    let help = &config.web.help;
    let account = config.http.public_url.as_ref();
    let account = account.map(|url| format!("{}{}", url.0.trim_end_matches('/'), "/account"));
    let link = |link: &config::types::Link| {
        let bare = link.0.strip_prefix("mailto:");
        let bare = bare.or_else(|| link.0.strip_prefix("tel:"));
        bare.unwrap_or(&link.0).to_owned()
    };
    let links = [
        ("mail_password", help.password.as_ref().map(link)),
        ("mail_help", help.factor.as_ref().map(link)),
        ("mail_page", account),
    ];
    let links = links.into_iter();
    links
        .filter_map(|(key, link)| Some(say(key, "link", &link?)))
        .collect()
}

/// A name that stays in its line.
fn plain(name: &str) -> String {
    name.chars().filter(|letter| !letter.is_control()).collect()
}

fn moment(when: u64, zone: TimeZone) -> String {
    let when = clock::timestamp(when).to_zoned(zone);
    when.strftime("%Y-%m-%d %H:%M (UTC%:z)").to_string()
}

impl Letter {
    /// The whole mail. `id` tells it from all others, also when it arrives twice.
    pub(super) fn seal(
        self,
        config: &config::Mail,
        to: Address,
        id: u128,
        when: u64,
    ) -> Result<Message, NotSent> {
        let from = config.from.as_ref();
        let from = from.ok_or_else(|| NotSent::for_good("mail.from is not set"))?;
        let mut from = from.0.clone();
        from.email = in_ascii(from.email);
        let id = format!("<{id:032x}@{}>", from.email.domain());
        // Answers of absent people would go to nobody.
        let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
        Message::builder()
            .from(from)
            .to(in_ascii(to).into())
            .subject(self.subject)
            .date(UNIX_EPOCH + Duration::from_millis(when))
            .message_id(Some(id))
            .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
            .header(ContentType::TEXT_PLAIN)
            .body(self.body)
            .map_err(|error| NotSent::for_good(error.to_string()))
    }
}

/// The address with its domain in ASCII, the form that every mail server takes: `jane@xn--mller-kva.example`.
fn in_ascii(address: Address) -> Address {
    if address.domain().is_ascii() {
        return address;
    }
    let domain = idna::domain_to_ascii(address.domain()).ok();
    let other = domain.and_then(|domain| Address::new(address.user(), domain).ok());
    other.unwrap_or(address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mail::Origin;
    use castor_config::value::Value as _;
    use castor_user::UserName;

    fn config(set: &[&str]) -> Config {
        let sources = config::Sources {
            set: set.iter().map(|one| (*one).to_owned()).collect(),
            ..config::Sources::default()
        };
        config::load(&sources).unwrap().config
    }

    fn notice(what: What, languages: &str, attributes: &[(&str, &str)]) -> Notice {
        let wanted = LanguageWishes {
            locale: None,
            accept_language: Some(languages),
        };
        let attributes = attributes.iter();
        Notice {
            what,
            person: UserName::from_stored("jane\r\nBcc: all"),
            attributes: attributes
                .map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]))
                .collect(),
            origin: Some(Origin {
                address: "192.0.2.7".parse().ok(),
                agent: "Call +1 555 0100 Firefox/140.0 (X11; Linux x86_64)".to_owned(),
                languages: wanted.tags(),
                request: String::new(),
            }),
        }
    }

    #[test]
    fn a_mail_says_what_when_where_and_what_to_do() {
        let config = config(&[
            "http.public_url=https://sso.example.edu/cas",
            "web.help.password=https://id.example.edu/password",
            "web.help.factor=tel:+4930123",
        ]);
        let look = Look::build(&config.web, "/cas").unwrap();
        let notice = notice(What::Recovered { left: 3 }, "", &[]);
        let letter = write(&look, &[], &config, &notice, 0);
        let zone = moment(0, TimeZone::system());
        let expected = format!(
            "A recovery code was used for your account.\nCodes left: 3.\n\n\
             Account: janeBcc: all\nTime: {zone}\n\
             IP address: 192.0.2.7\nBrowser: Firefox, Linux\n\n\
             If you did this or asked for it, you need not do anything.\n\
             If not, change your password at once, and tell the help desk.\n\n\
             Change your password: https://id.example.edu/password\nHelp: +4930123\n\
             Your apps, keys and sessions: https://sso.example.edu/cas/account\n"
        );
        assert_eq!(letter.body, expected);
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        assert_eq!(moment(0, berlin), "1970-01-01 01:00 (UTC+01:00)");
    }

    #[test]
    fn every_event_has_its_texts_in_both_languages() {
        let config = config(&[]);
        let look = Look::build(&config.web, "/cas").unwrap();
        let changes = Factor::OWN.map(|factor| [What::Added(factor), What::Removed(factor)]);
        let others = [
            What::Passkey,
            What::Reset,
            What::Pass,
            What::DayPass,
            What::Codes,
            What::Recovered { left: 0 },
            What::Guessed,
            What::Test,
        ];
        for what in changes.into_iter().flatten().chain(others) {
            let [english, german] = ["en", "de"].map(|language| {
                let languages = [Tag::parse(language).unwrap()];
                write(&look, &languages, &config, &notice(what, "", &[]), 0)
            });
            assert!(english.subject.len() > 10 && english.subject != german.subject);
            for letter in [english, german] {
                assert!(!letter.body.contains(['{', '}']), "{}", letter.body);
            }
        }
    }

    #[test]
    fn the_language_of_the_person_counts_more_than_that_of_the_browser() {
        let (none, german) = (config(&[]).mail, config(&["mail.language=de"]).mail);
        let own = [("preferredlanguage", "fr-CH, fr;q=0.9")];
        for (settings, attributes, expected) in [
            (&none, &[][..], "it"),
            (&german, &[][..], "de it"),
            (&german, &own[..], "fr-ch fr de it"),
        ] {
            let tags = languages(settings, &notice(What::Reset, "it", attributes));
            let tags: Vec<&str> = tags.iter().map(Tag::as_str).collect();
            assert_eq!(tags.join(" "), expected);
        }
    }

    #[test]
    fn a_domain_with_umlauts_goes_to_every_server() {
        let mut settings = config(&[]).mail;
        let sender = toml::Value::String("Büro <noreply@Büro.example>".to_owned());
        settings.from = config::MailSender::from_toml(&sender, std::path::Path::new("")).ok();
        for domain in ["müller.example", "mu\u{308}ller.example"] {
            let letter = Letter {
                subject: "Key".to_owned(),
                body: "Text\n".to_owned(),
            };
            let to = format!("jane@{domain}").parse().unwrap();
            let message = letter.seal(&settings, to, 7, 0).unwrap();
            let envelope = message.envelope();
            assert_eq!(envelope.to()[0].to_string(), "jane@xn--mller-kva.example");
            let from = envelope.from().map(ToString::to_string);
            assert_eq!(from.as_deref(), Some("noreply@xn--bro-hoa.example"));
            let text = String::from_utf8(message.formatted()).unwrap();
            assert!(
                text.is_ascii() && text.contains("@xn--bro-hoa.example>\r\n"),
                "{text}"
            );
        }
    }

    #[test]
    fn no_text_gets_into_the_headers() {
        let mut settings = config(&[]).mail;
        let sender = toml::Value::String("Universität <noreply@example.edu>".to_owned());
        settings.from = config::MailSender::from_toml(&sender, std::path::Path::new("")).ok();
        let letter = Letter {
            subject: "Schlüssel\r\nBcc: all@example.edu".to_owned(),
            body: "Grüße\r\n.\r\nRCPT TO: x\n".to_owned(),
        };
        let to = "jane@example.edu".parse().unwrap();
        let sealed = letter.seal(&settings, to, 7, 0).unwrap().formatted();
        let text = String::from_utf8(sealed).unwrap();
        let (head, _) = text.split_once("\r\n\r\n").unwrap();
        assert!(text.is_ascii() && !head.contains("\nBcc"), "{text}");
        let id = "Message-ID: <00000000000000000000000000000007@example.edu>";
        assert!(head.contains(id), "{head}");
    }
}
