//! Single logout: tells the visited applications that a session has ended.
//!
//! The request that ends a session starts the logout requests and does not wait for the applications. Each application
//! is told once, by the node that took the logout, which also records that. If this node fails before it is done, or if
//! the session expired, replication gives the rest to another node (rule 15b).
//!
//! | file | subject |
//! |---|---|
//! | [`recipients`] | decides how each application is told |
//! | [`message`] | the request, byte for byte |
//! | [`deliver`] | sends requests, repeats them, and records which applications have been told |
//! | [`answer`] | what a SAML application answers |

mod answer;
mod deliver;
mod message;
mod metrics;
mod recipients;
mod untold;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::limits::SERVICES_MAX;
use castor_proto::ticket::TicketKey;
use jiff::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use castor_cluster::tickets::{Tickets, Untold, Visited};
use castor_config::{Config, Live};
use castor_ops::audit::Audit;
use castor_ops::outbound::{Outbound, Posted, Reach, Target};
use castor_services::user_view::UserView;
use castor_services::{RegisteredService, Registry};
use castor_user::User;
use castor_util::clock;

pub use metrics::SloMetrics;

use deliver::Job;
use recipients::Plan;

/// Most ended sessions whose applications have not all been told; further ones are dropped and counted.
const WAITING_MAX: u32 = 4096;

/// Most of these sessions whose applications are called at the same time.
const CALLING_MAX: usize = 512;

/// Most sessions that are checked again later because some nodes did not learn in time that they had ended. Further
/// ones are not checked.
const AGAIN_MAX: usize = 4096;

/// How long a logout waits at most to learn which URLs a node may call.
const LOOK_UP: Duration = Duration::from_secs(1);

/// How long the page after a logout waits at most for the answers of the applications. People hardly notice it.
const RECEIPT_WAIT: Duration = Duration::from_millis(300);

/// Why a session ended; label of the metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The person signed out.
    Logout,
    /// An operator ended it.
    Operator,
    /// Another user signed in with the same browser.
    Replaced,
    /// The person had more sessions than allowed.
    Limit,
    /// The session expired.
    Expired,
    /// The node that took the logout has failed.
    TakenOver,
}

impl Reason {
    fn as_str(self) -> &'static str {
        match self {
            Self::Logout => "logout",
            Self::Operator => "operator",
            Self::Replaced => "replaced",
            Self::Limit => "limit",
            Self::Expired => "expired",
            Self::TakenOver => "taken_over",
        }
    }
}

/// A session that has ended.
#[derive(Debug, Clone)]
pub struct SessionEnd {
    /// The key of the session in the replicas.
    pub key: TicketKey,
    /// Its masked id, for the audit record.
    pub masked: String,
    /// The person. Without it, logout requests contain no user name.
    pub principal: Option<User>,
    /// The visited applications.
    pub visited: Visited,
    /// Whether some nodes do not know yet that the session has ended. They may know further applications.
    pub partial: bool,
    /// Why the session ended.
    pub reason: Reason,
    /// Who ended the session, for the audit record.
    pub by: By,
    /// The application that asked for the end, which needs no request.
    pub asked_by: Option<String>,
}

/// Who ended a session, for the audit record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct By {
    /// The operator who ended it; `None` for the owner of the session.
    pub actor: Option<String>,
    /// Address of the browser.
    pub client: Option<IpAddr>,
    /// Id of the HTTP request.
    pub request: Option<String>,
}

/// A logout request for an application that does not speak CAS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Letter {
    /// Where it goes.
    pub url: String,
    /// Who takes it there.
    pub carrier: Carrier,
}

/// Who takes a letter to an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Carrier {
    /// This node posts it.
    Node {
        /// The networks into which it may go.
        reach: Reach,
        /// The body of the request.
        posted: Posted,
        /// For the browser, where no node may call the URL.
        instead: Option<Box<Letter>>,
    },
    /// The browser goes there. The protocol of the application writes the request from this text when its turn comes.
    Browser(String),
    /// The browser loads the URL in a frame.
    Frame,
}

/// Why there is no letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoLetter {
    /// The application has asked for the logout itself.
    Knows,
    /// The application wants none.
    NotNeeded,
    /// The application takes no logout requests.
    NoAddress,
    /// It cannot be written now; says why.
    NotNow(String),
}

/// The session and the application that a letter is about.
pub struct ApplicationVisit<'a> {
    /// The application.
    pub service: &'a Arc<RegisteredService>,
    /// What the session knows of it.
    pub used: &'a ServiceUse,
    /// The key of the session in the replicas.
    pub session: &'a TicketKey,
    /// The name of the user there.
    pub user: UserView<'a>,
    /// The id for the request.
    pub id: String,
    /// The date and time.
    pub now: Timestamp,
}

/// Writes letters for a protocol.
pub trait Letters: std::fmt::Debug + Send + Sync {
    /// Whether the application speaks this protocol.
    fn are_for(&self, service: &RegisteredService) -> bool;

    /// The letter that ends a visit.
    ///
    /// # Errors
    /// [`NoLetter`]
    fn write(&self, config: &Config, visit: &ApplicationVisit<'_>) -> Result<Letter, NoLetter>;
}

/// A front-channel logout request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontNotice {
    /// Name of the application.
    pub name: String,
    /// The URL that the browser fetches; contains the service ticket of the application.
    pub url: String,
    /// The browser must go there itself, with a request that the protocol of the application writes from this text.
    /// `None` if it is enough to load the URL.
    pub errand: Option<String>,
    /// Whether the browser loads it in a frame, and not as a picture: the answer may have scripts that sign the person out.
    pub framed: bool,
}

/// What is left to the browser after a session has ended.
#[derive(Debug, Default)]
pub struct ForBrowser {
    /// The logout requests that it has to send.
    pub front: Vec<FrontNotice>,
    /// Whether there are applications that nobody can tell.
    pub untold: bool,
    /// Whether all applications know of the end, but those to which the browser goes itself.
    pub receipt: Receipt,
}

/// Says whether all applications have taken their logout requests.
#[derive(Debug, Default)]
pub enum Receipt {
    /// Some get none, or nobody will learn it.
    #[default]
    Never,
    /// None needs one.
    Needless,
    /// This node is sending them.
    Awaited(oneshot::Receiver<bool>),
}

impl Receipt {
    /// Whether they have. Waits a moment for their answers, if `may_wait`.
    pub async fn is_given(self, may_wait: bool) -> bool {
        match self {
            Self::Awaited(answer) if may_wait => {
                tokio::time::timeout(RECEIPT_WAIT, answer).await == Ok(Ok(true))
            }
            Self::Never | Self::Awaited(_) => false,
            Self::Needless => true,
        }
    }
}

/// Sends logout requests; cheap to clone.
#[derive(Clone, Debug)]
pub struct Slo {
    shared: Arc<Shared>,
}

/// What single logout needs.
#[derive(Debug)]
pub struct Parts {
    /// The configuration in force.
    pub config: Live,
    /// The applications that have been told, and those that have not.
    pub tickets: Tickets,
    /// The service definitions.
    pub services: Arc<Registry>,
    /// Calls to applications.
    pub outbound: Outbound,
    /// The audit record.
    pub audit: Audit,
    /// Counters.
    pub metrics: SloMetrics,
    /// Writes to applications that do not speak CAS.
    pub letters: Vec<Arc<dyn Letters>>,
}

#[derive(Debug)]
struct Shared {
    parts: Parts,
    waiting: Arc<Semaphore>,
    calling: Semaphore,
    again: Semaphore,
}

impl Shared {
    fn is_to_be_told(&self, end: &SessionEnd) -> bool {
        let somebody = !end.visited.is_empty() || end.partial;
        somebody && self.parts.config.load().logout.tell_applications
    }

    /// How these applications of a session are told.
    fn plan(&self, end: &SessionEnd, visited: &Visited) -> Plan {
        let Parts {
            services, tickets, ..
        } = &self.parts;
        let principal = end.principal.as_ref();
        Plan::new(services, principal, visited, |service, used| {
            let is_it = |asked_by: &String| {
                let rest = used.url.strip_prefix(asked_by.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#'))
            };
            if end.asked_by.as_ref().is_some_and(is_it) {
                return Err(NoLetter::Knows);
            }
            let unknown = || NoLetter::NotNow("the user is not known".to_owned());
            let visit = ApplicationVisit {
                service,
                used,
                session: &end.key,
                user: UserView::name_only(service, principal.ok_or_else(unknown)?),
                id: tickets.logout_request_id(&end.key, &used.ticket),
                now: clock::timestamp(tickets.date_now()),
            };
            let mut all = self.parts.letters.iter();
            let letters = all.find(|letters| letters.are_for(service));
            let letters = letters.ok_or(NoLetter::NoAddress)?;
            letters.write(&self.parts.config.load(), &visit)
        })
    }

    /// Gives the browser the requests that no node may post.
    async fn hand_over(&self, plan: &mut Plan) {
        let end = clock::timer_now() + LOOK_UP;
        for mut notice in std::mem::take(&mut plan.back) {
            let instead = match notice.letter.as_ref().map(|letter| &letter.carrier) {
                Some(Carrier::Node {
                    instead: Some(instead),
                    ..
                }) => (**instead).clone(),
                _ => {
                    plan.back.push(notice);
                    continue;
                }
            };
            let allowed = async {
                match Target::parse(&notice.url) {
                    Ok(target) => self.parts.outbound.allows(&target, notice.reach).await,
                    Err(_) => false,
                }
            };
            // Without an answer in time, the node tries.
            if tokio::time::timeout_at(end, allowed).await.unwrap_or(true) {
                plan.back.push(notice);
            } else {
                notice.url.clone_from(&instead.url);
                notice.letter = Some(instead);
                plan.front.push(notice);
            }
        }
    }
}

impl Slo {
    /// Starts the task that sends the logout requests which replication assigns to this node.
    pub fn start(parts: Parts) -> Self {
        let slo = Self {
            shared: Arc::new(Shared {
                parts,
                // One more, which the task below holds while it waits for the next session.
                waiting: Arc::new(Semaphore::new(WAITING_MAX as usize + 1)),
                calling: Semaphore::new(CALLING_MAX),
                again: Semaphore::new(AGAIN_MAX),
            }),
        };
        let duties = slo.clone();
        // The task ends when replication ends.
        tokio::spawn(async move { duties.take_over().await });
        slo
    }

    /// Sends the logout requests of a session that ended without a browser. Does not wait for them. Returns the applications
    /// that get one.
    pub fn tell(&self, end: SessionEnd) -> Vec<ServiceKey> {
        let place = self.place_for(&end);
        place.map_or_else(Vec::new, |place| self.begin(place, end))
    }

    /// Sends the logout requests of a session that ended in a browser. Returns those that the browser has to send, and
    /// does not wait for the others.
    pub async fn tell_with_browser(&self, end: SessionEnd) -> ForBrowser {
        let shared = &self.shared;
        let Some(place) = self.place_for(&end) else {
            let needs_none = end.visited.is_empty() && !end.partial;
            return ForBrowser {
                receipt: if needs_none {
                    Receipt::Needless
                } else {
                    Receipt::Never
                },
                ..ForBrowser::default()
            };
        };
        let mut plan = shared.plan(&end, &end.visited);
        shared.hand_over(&mut plan).await;
        let knows_all = !end.partial && end.visited.len() < SERVICES_MAX;
        let (receipt, awaited) = oneshot::channel();
        let answer = ForBrowser {
            front: shared.front_notices(&end, &plan),
            untold: plan.untold,
            receipt: match plan.all_answer() && knows_all {
                true if plan.back.is_empty() => Receipt::Needless,
                true => Receipt::Awaited(awaited),
                false => Receipt::Never,
            },
        };
        for _ in &plan.front {
            shared.parts.metrics.count("front", "offered");
        }
        let job = Job::new(Arc::clone(shared), end, plan, (place, true));
        tokio::spawn(job.with_receipt(receipt).run());
        answer
    }

    /// Waits at most `limit` until every application has been told or given up. Another node takes over the rest.
    pub async fn finish(&self, limit: Duration) {
        let all = self.shared.waiting.acquire_many(WAITING_MAX);
        if tokio::time::timeout(limit, all).await.is_err() {
            tracing::info!("other nodes will send the remaining logout requests");
        }
    }

    /// `None` if nobody is to be told, or if too many sessions are waiting.
    fn place_for(&self, end: &SessionEnd) -> Option<OwnedSemaphorePermit> {
        let shared = &self.shared;
        if !shared.is_to_be_told(end) {
            return None;
        }
        let place = Arc::clone(&shared.waiting).try_acquire_owned().ok();
        if place.is_none() {
            shared.parts.metrics.dropped.inc();
            // Log reference: tickets/slo-queue | Many sessions ended at once, or services are slow | Raise `outbound.max_concurrent`, and
            // look for a service that hangs
            tracing::warn!(
                session = end.masked,
                "the applications of a session are not told of its end: too many sessions are waiting"
            );
        }
        place
    }

    /// Without a browser. Returns the applications to which this node sends a request.
    fn begin(&self, place: OwnedSemaphorePermit, end: SessionEnd) -> Vec<ServiceKey> {
        let shared = &self.shared;
        let plan = shared.plan(&end, &end.visited);
        for _ in &plan.front {
            shared.parts.metrics.count("front", "no_browser");
        }
        let told = plan.back.iter().map(|notice| notice.key).collect();
        tokio::spawn(Job::new(Arc::clone(shared), end, plan, (place, false)).run());
        told
    }

    /// Sends the logout requests of expired sessions and those that failed nodes left behind.
    async fn take_over(self) {
        loop {
            // At the limit, further sessions wait in the queue of replication, which is bounded as well.
            let Ok(place) = Arc::clone(&self.shared.waiting).acquire_owned().await else {
                return;
            };
            let Some(untold) = self.shared.parts.tickets.next_untold().await else {
                return;
            };
            let end = SessionEnd::from(untold);
            if self.shared.is_to_be_told(&end) {
                // Uses the permit taken above: no other node sends these requests, so they must not be dropped.
                self.begin(place, end);
            }
        }
    }
}

impl From<Untold> for SessionEnd {
    fn from(untold: Untold) -> Self {
        Self {
            key: untold.key,
            masked: untold.masked,
            principal: untold.principal,
            visited: untold.visited,
            partial: false,
            reason: if untold.expired {
                Reason::Expired
            } else {
                Reason::TakenOver
            },
            by: By::default(),
            asked_by: None,
        }
    }
}
