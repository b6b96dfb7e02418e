//! Tells people by mail what happens to their second factors.
//!
//! Promises: nobody waits for a mail; an event makes one mail, and its failure has an audit event; a mail has no code, no pass,
//! no link that signs in, and no text that a stranger has chosen. Without `mail.server` nothing happens.
//!
//! [`letter`] has what a mail says, [`queue`] the places where it waits, [`post`] takes it to the server, under the name that
//! [`own_name`] finds. The caller decides
//! whether another node tells the person.

mod letter;
mod own_name;
mod post;
mod queue;

use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lettre::{Address, Message};
use prometheus::{IntCounterVec, IntGauge, Opts, Registry};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use castor_authn::Chain;
use castor_cluster::tickets::Tickets;
use castor_config::Live;
use castor_ops::audit::{Action, Audit, Event};
use castor_user::UserName;
use castor_util::boxed;
use castor_util::clock::{self, Rng};
use castor_web::Web;
use castor_web::language::Tag;

pub use letter::What;
use queue::{Full, Queue};

/// Most connections to the server at the same time.
const SENDING_MAX: usize = 4;
/// How long to wait before each further attempt. A server that does not know the sender may want to be asked again after five
/// minutes.
pub const PAUSES: [Duration; 4] = [
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(300),
    Duration::from_secs(900),
];

/// What becomes of mails, as the metric has it.
const OUTCOMES: [&str; 7] = [
    "sent",
    "retried",
    "failed",
    "refused",
    "no_address",
    "dropped",
    "too_many",
];

/// Something that a person has to know.
#[derive(Clone, Debug)]
pub struct Notice {
    /// What has happened.
    pub what: What,
    /// The person, as sessions name them.
    pub person: UserName,
    /// The attributes that the person signed in with; empty if somebody else did this.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Where the person, or who pretends to be them, was at that time; `None` if somebody else did this.
    pub origin: Option<Origin>,
}

/// A request that has changed something.
#[derive(Clone, Debug)]
pub struct Origin {
    /// Address of the client.
    pub address: Option<IpAddr>,
    /// What the browser says about itself.
    pub agent: String,
    /// The languages of the browser, the preferred one first.
    pub languages: Vec<Tag>,
    /// The id of the request.
    pub request: String,
}

/// What mail needs.
#[derive(Debug)]
pub struct Parts {
    /// The configuration in force.
    pub config: Live,
    /// The texts.
    pub web: Arc<Web>,
    /// Finds the address of somebody who has not signed in.
    pub people: Chain,
    /// Knows the date.
    pub tickets: Tickets,
    /// The audit record.
    pub audit: Audit,
    /// Makes the ids of mails.
    pub rng: Rng,
}

/// Why a mail did not reach the server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{says}")]
pub struct NotSent {
    /// For the audit record: it may have the address.
    says: String,
    cause: Cause,
}

/// What a failure is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Another attempt may succeed, perhaps after somebody has mended something.
    Passing,
    /// Another attempt would have the same end.
    Lasting,
    /// The same, because the server takes no mail for this address.
    Recipient,
    /// The whole mail was sent, and no answer came: another attempt may bring it twice.
    Unsure,
}

impl NotSent {
    fn for_good(says: impl Into<String>) -> Self {
        Self {
            says: says.into(),
            cause: Cause::Lasting,
        }
    }

    fn for_now(says: impl Into<String>) -> Self {
        Self {
            says: says.into(),
            cause: Cause::Passing,
        }
    }

    fn for_this_address(says: impl Into<String>) -> Self {
        Self {
            says: says.into(),
            cause: Cause::Recipient,
        }
    }
}

struct Inner {
    parts: Parts,
    queue: Arc<Queue>,
    sending: Semaphore,
    /// When the node stops, the moment at which it waits no longer.
    closing: watch::Sender<Option<Instant>>,
    pauses: &'static [Duration],
    notices: IntCounterVec,
    queued: IntGauge,
}

/// Sends mail; cheap to clone.
#[derive(Clone)]
pub struct Mail(Arc<Inner>);

impl std::fmt::Debug for Mail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Mail")
    }
}

impl Mail {
    /// Counts the mails in `registry`, and tries again after these pauses.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn new(
        parts: Parts,
        registry: &Registry,
        pauses: &'static [Duration],
    ) -> prometheus::Result<Self> {
        let notices = IntCounterVec::new(
            Opts::new("castor_mail_notices_total", "MFA notifications."),
            &["outcome"],
        )?;
        let queued = IntGauge::new(
            "castor_mail_notices_waiting",
            "Queued mails; at most 1,000.",
        )?;
        registry.register(Box::new(notices.clone()))?;
        registry.register(Box::new(queued.clone()))?;
        // Starts each counter at 0, so that a rate can be computed from the first event on.
        for outcome in OUTCOMES {
            notices.with_label_values(&[outcome]);
        }
        Ok(Self(Arc::new(Inner {
            parts,
            queue: Queue::new(),
            sending: Semaphore::new(SENDING_MAX),
            closing: watch::Sender::new(None),
            pauses,
            notices,
            queued,
        })))
    }

    /// Tells a person, unless `is_ours` says that another node does, or that there is no reason. Never waits.
    pub fn tell(&self, mut notice: Notice, is_ours: impl Future<Output = bool> + Send + 'static) {
        let inner = &self.0;
        if inner.parts.config.load().mail.server.is_none() {
            return;
        }
        let turn = match inner.queue.decide() {
            Ok(turn) => turn,
            Err(full) => return self.leave_out(&notice, full),
        };
        let (mail, when) = (self.clone(), inner.parts.tickets.date_now());
        tokio::spawn(async move {
            if !is_ours.await {
                return;
            }
            let place = mail.0.queue.enter(notice.person.as_str());
            drop(turn);
            match place {
                Ok(_place) => {
                    mail.0.queued.inc();
                    mail.carry(&mut notice, when).await;
                    mail.0.queued.dec();
                }
                Err(full) => mail.leave_out(&notice, full),
            }
        });
    }

    /// Sends a mail to this address and waits for the answer of the server. Returns the name of the server.
    ///
    /// # Errors
    /// Why the mail was not sent.
    #[boxed]
    pub async fn try_out(&self, address: &str) -> Result<String, NotSent> {
        let to = address.parse::<Address>();
        let to = to.map_err(|error| NotSent::for_good(format!("{address}: {error}")))?;
        let config = self.0.parts.config.load_full();
        let server = config.mail.server.as_ref().ok_or_else(|| {
            NotSent::for_good(
                "no mail server is configured: set mail.server and mail.from in castor.toml of \
                 this node",
            )
        })?;
        let notice = Notice {
            what: What::Test,
            person: UserName::default(),
            attributes: Vec::new(),
            origin: None,
        };
        let message = self.write(&notice, to, self.0.parts.tickets.date_now())?;
        post::send(&config, message).await?;
        Ok(server.to_string())
    }

    /// Waits at most `limit` for the mails that are left. The audit record has those that the server does not take by then.
    pub async fn finish(&self, limit: Duration) {
        let inner = &self.0;
        let end = clock::timer_now() + limit;
        inner.closing.send_replace(Some(end));
        // A little longer, for the audit record.
        let end = end + Duration::from_millis(200);
        if !inner.queue.is_empty_by(end).await {
            // Log reference: logins/mail
            tracing::warn!("some people are not told what has happened to their second factors");
        }
    }

    async fn carry(&self, notice: &mut Notice, when: u64) {
        let Some(to) = self.address(notice).await else {
            return self.note(notice, "no_address", "no address is known");
        };
        let address = to.to_string();
        let sent = match self.write(notice, to, when) {
            Ok(message) => self.deliver(&message).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) => self.note(notice, "sent", &address),
            Err(error) => {
                let outcome = match error.cause {
                    Cause::Recipient => "refused",
                    Cause::Passing | Cause::Lasting | Cause::Unsure => "failed",
                };
                self.note(notice, outcome, &format!("{address}: {error}"));
            }
        }
    }

    /// The address of a person: among the attributes of the session, or where the accounts are. The notice then has the
    /// attributes from there, since they also tell the language.
    async fn address(&self, notice: &mut Notice) -> Option<Address> {
        let parts = &self.0.parts;
        let attribute = parts.config.load().mail.attribute.clone();
        let find = |attributes: &[(String, Vec<String>)]| {
            let value = value(attributes, &attribute)?;
            value.trim().parse::<Address>().ok()
        };
        if let Some(address) = find(&notice.attributes) {
            return Some(address);
        }
        let (person, _) = parts.people.look_up(notice.person.as_str()).await?;
        notice.attributes = person.attributes.into();
        find(&notice.attributes)
    }

    fn write(&self, notice: &Notice, to: Address, when: u64) -> Result<Message, NotSent> {
        let parts = &self.0.parts;
        let config = parts.config.load();
        let look = parts.web.look();
        let languages = letter::languages(&config.mail, notice);
        let letter = letter::write(&look, &languages, &config, notice, when);
        let id = u128::from_be_bytes(parts.rng.bytes());
        letter.seal(&config.mail, to, id, when)
    }

    /// Tries until the server takes the mail, or refuses it for good.
    async fn deliver(&self, message: &Message) -> Result<(), NotSent> {
        let inner = &self.0;
        let mut pauses = inner.pauses.iter();
        let mut may_repeat = true;
        loop {
            let attempt = async {
                let _turn = inner.sending.acquire().await;
                let config = inner.parts.config.load_full();
                post::send(&config, message.clone()).await
            };
            let sent = tokio::select! {
                sent = attempt => sent,
                () = self.closed() => Err(NotSent::for_good("the node stopped before the mail server accepted it")),
            };
            let error = match sent {
                Err(error) if error.cause == Cause::Passing => error,
                // Once more, and no further: the person gets the mail twice at most.
                Err(error) if error.cause == Cause::Unsure && std::mem::take(&mut may_repeat) => {
                    error
                }
                done => return done,
            };
            let pause = match *inner.closing.borrow() {
                None => pauses.next(),
                Some(_) => None,
            };
            let Some(pause) = pause else {
                return Err(error);
            };
            inner.notices.with_label_values(&["retried"]).inc();
            let mut closing = inner.closing.subscribe();
            let stops = closing.wait_for(Option::is_some);
            // The last attempt comes at once when the node stops.
            let _ = tokio::time::timeout(*pause, stops).await;
        }
    }

    /// Ends when the node waits no longer.
    async fn closed(&self) {
        let mut closing = self.0.closing.subscribe();
        let end = closing.wait_for(Option::is_some).await;
        let end = end.ok().and_then(|end| *end);
        match end {
            Some(end) => tokio::time::sleep_until(end).await,
            None => std::future::pending().await,
        }
    }

    /// Records that a mail has no place to wait.
    fn leave_out(&self, notice: &Notice, full: Full) {
        let outcome = match full {
            Full::Everywhere => "dropped",
            Full::ForOne => "too_many",
        };
        self.note(notice, outcome, &full.to_string());
    }

    /// Records what became of a notice.
    fn note(&self, notice: &Notice, outcome: &str, says: &str) {
        let inner = &self.0;
        inner.notices.with_label_values(&[outcome]).inc();
        let action = match outcome {
            "sent" => Action::PersonTold,
            _ => Action::PersonNotTold,
        };
        if action == Action::PersonNotTold {
            // Log reference: logins/mail | The SMTP server does not accept mail, or the user has no email address | See
            // [Email notifications](../operating/factors.md#email-notifications)
            tracing::warn!(
                outcome,
                "somebody is not told what has happened to their second factors; the audit log says who and why"
            );
        }
        let origin = notice.origin.as_ref();
        inner.parts.audit.record(&Event {
            action,
            who: Some(notice.person.to_string()),
            what: format!("{}: {says}", notice.what.word()),
            client: origin.and_then(|origin| origin.address),
            request: origin.map(|origin| origin.request.clone()),
        });
    }
}

/// The first value of an attribute.
fn value<'a>(attributes: &'a [(String, Vec<String>)], name: &str) -> Option<&'a str> {
    let mut attributes = attributes.iter();
    let (_, values) = attributes.find(|(known, _)| known.eq_ignore_ascii_case(name))?;
    values.first().map(String::as_str)
}
