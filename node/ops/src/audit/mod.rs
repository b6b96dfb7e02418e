//! The audit record, with the action names that CAS operators know.
//!
//! [`Audit::record`] never waits: events go through a bounded queue to one thread that writes them,
//! and an event that finds the queue full is dropped and counted. Ticket ids are masked here in any
//! case, even when the caller forgot to. The modules that record events decide what they mean.
//!
//! A changed configuration gets a thread and a queue of its own. It begins with what the earlier output has left.

mod line;
mod link;
mod recent;
mod refusal;
mod remote;
mod sink;
mod titles;
mod writer;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

use castor_config::clock::Clock;
use line::Fixed;
use recent::Recent;
use sink::{Home, Sink};
use writer::Writer;

pub use line::masked;
pub use recent::{KEPT_MAX, RecentEvent};
pub use refusal::{Reason, RecentRefusal, Why, reference};

/// Declares the actions, each with its name in the record.
macro_rules! actions {
    ($($(#[doc = $doc:literal])+ $Action:ident = $name:literal,)+) => {
        /// What was done.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Action { $($(#[doc = $doc])+ $Action,)+ }

        impl Action {
            /// Every action, with a sentence about it.
            pub const ALL: &'static [(Self, &'static str)] =
                &[$((Self::$Action, concat!($($doc),+)),)+];

            /// The name in the record and in metrics.
            pub fn name(self) -> &'static str {
                match self { $(Self::$Action => $name,)+ }
            }
        }
    };
}

actions! {
    /// A login form was submitted and is being judged.
    AuthenticationEventTriggered = "AUTHENTICATION_EVENT_TRIGGERED",
    /// A credential was accepted.
    AuthenticationSuccess = "AUTHENTICATION_SUCCESS",
    /// A credential was refused.
    AuthenticationFailed = "AUTHENTICATION_FAILED",
    /// A password was right and has expired.
    PasswordExpired = "PASSWORD_EXPIRED",
    /// A password was right and must be changed first.
    PasswordMustChange = "PASSWORD_MUST_CHANGE",
    /// Somebody changed their password.
    PasswordChanged = "PASSWORD_CHANGED",
    /// A new password was refused.
    PasswordNotChanged = "PASSWORD_NOT_CHANGED",
    /// Somebody tried to sign in with an account that has ended.
    AccountEnded = "ACCOUNT_ENDED",
    /// Somebody tried to sign in with an account that is disabled.
    AccountDisabled = "ACCOUNT_DISABLED",
    /// Somebody tried to sign in with an account that is locked after wrong passwords.
    AccountLocked = "ACCOUNT_LOCKED",
    /// Somebody tried to sign in with an account at an hour when it cannot be used.
    AccountOutsideHours = "ACCOUNT_OUTSIDE_HOURS",
    /// Somebody tried to sign in with an account from where it cannot be used.
    AccountNotHere = "ACCOUNT_NOT_HERE",
    /// Credentials were refused without a look at them: too many sign-ins have failed.
    ThrottledLoginAttempt = "THROTTLED_LOGIN_ATTEMPT",
    /// A second factor was right.
    SecondFactorShown = "MFA_SUCCESS",
    /// A second factor was wrong, or there is none.
    SecondFactorFailed = "MFA_FAILED",
    /// Somebody got in without Duo, because it did not answer.
    SecondFactorBypassed = "MFA_BYPASSED",
    /// A TOTP code or a passkey was accepted without the MFA quorum.
    AcceptedWithoutQuorum = "MFA_WITHOUT_QUORUM",
    /// An operator allowed MFA without the quorum on this node for a time, or ended that.
    WithoutQuorumAllowed = "MFA_WITHOUT_QUORUM_ALLOWED",
    /// A security key may have a copy.
    SecurityKeyCopied = "MFA_KEY_COPIED",
    /// A second factor was registered.
    SecondFactorRegistered = "MFA_REGISTERED",
    /// Somebody removed a second factor of their own, or a remembered browser.
    SecondFactorRemoved = "MFA_REMOVED",
    /// An operator wants to remove somebody's second factors, and a second operator has to confirm it.
    SecondFactorResetWanted = "MFA_RESET_WANTED",
    /// An operator removed somebody's second factors and gave a pass for the next one.
    SecondFactorReset = "MFA_RESET",
    /// An operator wants to give somebody a pass for a day, and a second operator has to confirm it.
    DayPassWanted = "MFA_DAY_PASS_WANTED",
    /// An operator gave somebody a pass for a day, which stands for their second factor.
    DayPassGiven = "MFA_DAY_PASS",
    /// An operator ended a pass for a day.
    DayPassEnded = "MFA_DAY_PASS_ENDED",
    /// An operator changed the list of hardware tokens.
    TokensChanged = "MFA_TOKENS_CHANGED",
    /// An operator gave somebody a hardware token.
    TokenGiven = "MFA_TOKEN_GIVEN",
    /// An operator took a hardware token back.
    TokenTaken = "MFA_TOKEN_TAKEN",
    /// An operator brought second factors along from another server.
    SecondFactorsImported = "MFA_IMPORTED",
    /// Factors were given to their owner's new name, or to a new id.
    SecondFactorsMoved = "MFA_MOVED",
    /// Somebody was told by mail what has happened to their second factors.
    PersonTold = "MFA_MAIL_SENT",
    /// Somebody could not be told by mail what has happened to their second factors.
    PersonNotTold = "MFA_MAIL_FAILED",
    /// An operator looked at who has which second factor.
    SecondFactorsListed = "MFA_LISTED",
    /// A session began.
    TicketGrantingTicketCreated = "TICKET_GRANTING_TICKET_CREATED",
    /// A session could not begin.
    TicketGrantingTicketNotCreated = "TICKET_GRANTING_TICKET_NOT_CREATED",
    /// A session was ended by its owner or an operator.
    TicketGrantingTicketDestroyed = "TICKET_GRANTING_TICKET_DESTROYED",
    /// A service ticket was issued.
    ServiceTicketCreated = "SERVICE_TICKET_CREATED",
    /// A service ticket was refused.
    ServiceTicketNotCreated = "SERVICE_TICKET_NOT_CREATED",
    /// A service ticket was validated.
    ServiceTicketValidated = "SERVICE_TICKET_VALIDATED",
    /// A service ticket was presented and refused.
    ServiceTicketValidateFailed = "SERVICE_TICKET_VALIDATE_FAILED",
    /// A proxy-granting ticket was delivered.
    ProxyGrantingTicketCreated = "PROXY_GRANTING_TICKET_CREATED",
    /// A proxy-granting ticket was refused, or its URL did not take it.
    ProxyGrantingTicketNotCreated = "PROXY_GRANTING_TICKET_NOT_CREATED",
    /// A proxy ticket was issued.
    ProxyTicketCreated = "PROXY_TICKET_CREATED",
    /// A proxy ticket was refused.
    ProxyTicketNotCreated = "PROXY_TICKET_NOT_CREATED",
    /// An application that is not registered, or not open to such a request, asked.
    ServiceAccessEnforcementTriggered = "SERVICE_ACCESS_ENFORCEMENT_TRIGGERED",
    /// A SAML application was told who somebody is.
    SamlResponseCreated = "SAML2_RESPONSE_CREATED",
    /// A SAML application could not be told who somebody is.
    SamlResponseFailed = "SAML2_RESPONSE_FAILED",
    /// A SAML message was refused: the application that it names did not write it.
    SamlRequestFailed = "SAML2_REQUEST_FAILED",
    /// Somebody came to the page for people whom a SAML application has not let in.
    SamlErrorReported = "SAML2_ERROR_REPORTED",
    /// An application got tokens of OpenID Connect or OAuth 2.
    TokensCreated = "OAUTH2_ACCESS_TOKEN_RESPONSE_CREATED",
    /// An application asked for tokens and got none.
    TokensNotCreated = "OAUTH2_ACCESS_TOKEN_RESPONSE_FAILED",
    /// An access token was refused at userinfo or introspection.
    TokenRefused = "OAUTH2_TOKEN_REFUSED",
    /// The tokens of a grant were revoked.
    TokensRevoked = "OAUTH2_TOKENS_REVOKED",
    /// Somebody allowed an application to learn something about them.
    ConsentGiven = "CONSENT_GIVEN",
    /// Somebody did not allow it.
    ConsentDeclined = "CONSENT_DECLINED",
    /// Somebody took back what an application was allowed to learn.
    ConsentTakenBack = "CONSENT_TAKEN_BACK",
    /// Somebody was told what a SAML application learns, and went on.
    NoticeConfirmed = "ATTRIBUTE_NOTICE_CONFIRMED",
    /// Somebody wants to be told again.
    NoticeForgotten = "ATTRIBUTE_NOTICE_FORGOTTEN",
    /// An operator looked for consents of people who have left.
    ConsentsListed = "CONSENTS_LISTED",
    /// An operator removed those of one person.
    ConsentsRemoved = "CONSENTS_REMOVED",
    /// The applications of an ended session were told.
    LogoutSuccess = "LOGOUT_SUCCESS",
    /// Not every application of an ended session could be told.
    LogoutFailed = "LOGOUT_FAILED",
    /// An operator changed a key of the SAML identity provider.
    SamlKeyChanged = "SAML2_KEY_CHANGED",
    /// An operator changed a key of the OpenID Connect provider.
    OidcKeyChanged = "OIDC_KEY_CHANGED",
    /// An operator took over persistent names of another identity provider, or removed them.
    SamlNamesImported = "SAML2_NAME_IDS_IMPORTED",
    /// An operator takes this node out of service.
    NodeDrained = "NODE_DRAINED",
    /// An operator takes this node into service again.
    NodeResumed = "NODE_RESUMED",
    /// An operator lets this node become ready without its peers.
    NodeStartedAlone = "NODE_STARTED_ALONE",
    /// An operator stopped all nodes of the cluster.
    ClusterStopped = "CLUSTER_STOPPED",
    /// An operator made the cluster forget a node that is gone.
    NodeRemoved = "NODE_REMOVED",
    /// An operator banned a node from the cluster.
    NodeBanned = "NODE_BANNED",
    /// An operator let a banned node in again.
    NodeAllowed = "NODE_ALLOWED",
    /// An operator gave all nodes a new key.
    KeyInstalled = "KEY_INSTALLED",
    /// An operator had all nodes use a new key.
    KeyUsed = "KEY_USED",
    /// An operator took the keys out of the cluster, for a node that is set up.
    KeysExported = "KEYS_EXPORTED",
    /// An operator removed a key.
    KeyRemoved = "KEY_REMOVED",
    /// An operator saved a service definition.
    ServiceSaved = "SAVE_SERVICE_SUCCESS",
    /// An operator deleted a service definition.
    ServiceDeleted = "DELETE_SERVICE_SUCCESS",
    /// An operator changed a setting of the cluster.
    SettingChanged = "SETTING_CHANGED",
    /// An operator took a backup of the documents and keys.
    BackupCreated = "BACKUP_CREATED",
    /// An operator put the documents of a backup in force.
    BackupRestored = "BACKUP_RESTORED",
    /// An operator finished the upgrade of the cluster.
    UpgradeFinished = "UPGRADE_FINISHED",
    /// An operator looked at sessions.
    SessionsListed = "SESSIONS_LISTED",
    /// An operator looked at tickets other than sessions.
    TicketsListed = "TICKETS_LISTED",
    /// An operator looked at the newest events of this record.
    AuditListed = "AUDIT_LISTED",
    /// An operator looked at what an application would learn about somebody.
    AttributesShown = "ATTRIBUTES_SHOWN",
    /// An operator changed which log lines are written.
    LogLevelChanged = "LOG_LEVEL_CHANGED",
    /// An operator looked at who has failed to sign in.
    ThrottlesListed = "THROTTLES_LISTED",
    /// An operator let somebody who had failed sign in again.
    ThrottlesCleared = "THROTTLES_CLEARED",
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The action.
    pub action: Action,
    /// Who did it: the user name as typed or as found; `None` when unknown.
    pub who: Option<String>,
    /// What was affected or used, with ticket ids masked.
    pub what: String,
    /// Where the request came from; `None` for a process on this machine.
    pub client: Option<IpAddr>,
    /// The id of the HTTP request; `None` for operators.
    pub request: Option<String>,
}

/// The place of the events.
#[derive(Clone, Debug)]
pub struct NodeAddress {
    /// Name of the node.
    pub node: String,
    /// Address of the listener, when it has one.
    pub server: Option<IpAddr>,
}

enum Message {
    Line {
        action: Action,
        json: String,
        when: jiff::Timestamp,
        refused: Option<Box<RecentRefusal>>,
    },
    Reopen,
    Flush(SyncSender<()>),
}

/// The output in force.
struct Running {
    /// Its configuration, to notice a change.
    config: String,
    /// Gets the events that it could not write, at its end.
    left: Receiver<remote::Unsent>,
}

struct Inner {
    queue: ArcSwap<SyncSender<Message>>,
    running: Mutex<Option<Running>>,
    home: Home,
    reopen: Arc<AtomicBool>,
    clock: Clock,
    fixed: Fixed,
    /// One counter per action, in the order of their declaration.
    events: Vec<IntCounter>,
    dropped: IntCounter,
    recent: Recent<RecentEvent>,
    refusals: Recent<RecentRefusal>,
    /// Apart from the refusals, which many sign-ins would replace.
    releases: Recent<RecentRefusal>,
    /// Also apart, because anybody can cause them.
    error_pages: Recent<RecentRefusal>,
}

/// The way to the record; cheap to clone.
#[derive(Clone)]
pub struct Audit(Arc<Inner>);

impl std::fmt::Debug for Audit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Audit")
    }
}

/// Why the record cannot be kept.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// The file or socket cannot be opened.
    #[error("{key}: {place}: {error}; make it writable for the service, or choose another output")]
    Open {
        /// The configuration key to change.
        key: &'static str,
        /// File or address.
        place: String,
        /// The system's error.
        error: std::io::Error,
    },
    /// The thread cannot be started.
    #[error("cannot start the audit thread: {0}")]
    Thread(std::io::Error),
    /// A metric is registered already.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
}

/// Opens the output and starts the thread that writes.
///
/// # Errors
///
/// When the output cannot be opened.
pub fn start(
    config: &castor_config::Audit,
    place: NodeAddress,
    clock: Clock,
    registry: &Registry,
) -> Result<Audit, AuditError> {
    start_with(config, None, place, clock, registry)
}

/// The same, with a file in which events for an absent collector outlast a restart of the node.
///
/// # Errors
///
/// When the output cannot be opened.
pub fn start_with(
    config: &castor_config::Audit,
    file: Option<PathBuf>,
    place: NodeAddress,
    clock: Clock,
    registry: &Registry,
) -> Result<Audit, AuditError> {
    let events = IntCounterVec::new(
        Opts::new(
            "castor_audit_events_total",
            "Audit events by action, dropped ones included.",
        ),
        &["action"],
    )?;
    let dropped = IntCounter::new(
        "castor_audit_dropped_total",
        "Audit events lost because the queue was full or the output failed.",
    )?;
    let waiting = IntGauge::new(
        "castor_audit_waiting",
        "Audit events that wait for their collector behind TCP or TLS.",
    )?;
    registry.register(Box::new(events.clone()))?;
    // Every action has its counter from the start, so that a rate can be computed.
    let events = Action::ALL
        .iter()
        .map(|(action, _)| events.with_label_values(&[action.name()]))
        .collect();
    registry.register(Box::new(dropped.clone()))?;
    registry.register(Box::new(waiting.clone()))?;
    // Nothing reads it: the first output replaces it at once.
    let (queue, _) = sync_channel(0);
    let audit = Audit(Arc::new(Inner {
        queue: ArcSwap::from_pointee(queue),
        running: Mutex::default(),
        home: Home {
            host: place.node.clone(),
            waiting,
            file,
            has_read: Arc::default(),
        },
        reopen: Arc::default(),
        clock,
        fixed: Fixed::new(&place),
        events,
        dropped,
        recent: Recent::events(),
        refusals: Recent::refusals(),
        releases: Recent::releases(),
        error_pages: Recent::error_pages(),
    }));
    audit.change(config)?;
    Ok(audit)
}

/// Whether the syslog of this configuration can be reached; sends nothing.
///
/// # Errors
///
/// When it cannot be reached.
pub fn check(config: &castor_config::Audit) -> Result<(), AuditError> {
    Sink::check(config)
}

impl Audit {
    /// Puts a configuration in force. What waits for the present output is written there, or else to the new one.
    ///
    /// # Errors
    ///
    /// The new output cannot be opened; the present one stays.
    pub fn change(&self, config: &castor_config::Audit) -> Result<(), AuditError> {
        let inner = &*self.0;
        let mut running = inner.running.lock().unwrap_or_else(PoisonError::into_inner);
        let text = format!("{config:?}");
        if running
            .as_ref()
            .is_some_and(|present| present.config == text)
        {
            return Ok(());
        }
        let sink = Sink::open(config, &inner.home)?;
        let (queue, receiver) = sync_channel(config.queue);
        let (end, left) = sync_channel(1);
        let mut writer = Writer {
            sink,
            reopen: Arc::clone(&inner.reopen),
            dropped: inner.dropped.clone(),
            failing: false,
            written: false,
            recent: inner.recent.clone(),
            refusals: inner.refusals.clone(),
            releases: inner.releases.clone(),
            before: None,
        };
        // The present thread ends when it has written what is in its queue.
        let (begin, before) = sync_channel(1);
        let thread = std::thread::Builder::new().name("audit".to_owned());
        let thread = thread.spawn(move || {
            writer.before = before.recv().ok().flatten();
            writer.take_over();
            // Without a reader the process ends.
            let _ = end.send(writer.run(&receiver));
        });
        thread.map_err(AuditError::Thread)?;
        inner.queue.store(Arc::new(queue));
        let config = text;
        let before = running.replace(Running { config, left });
        let _ = begin.send(before.map(|before| before.left));
        Ok(())
    }

    /// Records an event; never waits.
    pub fn record(&self, event: &Event) {
        self.send(event, None);
    }

    /// Records that a request was refused; never waits.
    pub fn record_refusal(&self, event: &Event, why: Why) {
        self.send(event, Some(why));
    }

    /// Remembers an error page, so that the help desk finds its reference. The audit log does not get it.
    pub fn keep_error_page(&self, event: &Event, why: Why) {
        self.0
            .error_pages
            .keep(RecentRefusal::new(event, why, self.0.clock.timestamp()));
    }

    /// The newest error pages of this node, newest first.
    pub fn error_pages(&self) -> Vec<Arc<RecentRefusal>> {
        self.0.error_pages.newest_first()
    }

    fn send(&self, event: &Event, why: Option<Why>) {
        let inner = &*self.0;
        if let Some(counter) = inner.events.get(event.action as usize) {
            counter.inc();
        }
        let when = inner.clock.timestamp();
        let refused = why.map(|why| Box::new(RecentRefusal::new(event, why, when)));
        let message = Message::Line {
            action: event.action,
            json: line::json(event, refused.as_deref(), &inner.fixed, when),
            when,
            refused,
        };
        if inner.queue.load().try_send(message).is_err() {
            inner.dropped.inc();
        }
    }

    /// How often this has happened since the start.
    pub fn count(&self, action: Action) -> u64 {
        self.0
            .events
            .get(action as usize)
            .map_or(0, IntCounter::get)
    }

    /// A copy of the newest events of this node since its start, newest first.
    pub fn recent(&self) -> Vec<Arc<RecentEvent>> {
        self.0.recent.newest_first()
    }

    /// The newest refusals of this node since its start, newest first.
    pub fn refusals(&self) -> Vec<Arc<RecentRefusal>> {
        self.0.refusals.newest_first()
    }

    /// The newest SAML responses of this node that have decisions about attributes, newest first.
    pub fn releases(&self) -> Vec<Arc<RecentRefusal>> {
        self.0.releases.newest_first()
    }

    /// Opens the file again after a rotation; never waits.
    pub fn reopen(&self) {
        self.0.reopen.store(true, Ordering::Release);
        // A full queue means that a line will be written soon; the flag is read then.
        let _ = self.0.queue.load().try_send(Message::Reopen);
    }

    /// Waits until everything recorded so far is written, at most `within`; blocks the thread.
    pub fn flush(&self, within: Duration) {
        let (done, wait) = sync_channel(1);
        let queue = self.0.queue.load_full();
        if queue.try_send(Message::Flush(done)).is_ok() {
            let _ = wait.recv_timeout(within);
        }
    }
}

#[cfg(test)]
mod tests;
