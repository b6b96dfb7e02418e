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
//! | [`saml_response`] | what a SAML application answers |

mod deliver;
mod message;
mod metrics;
mod recipients;
mod saml_response;
mod undelivered;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::{ServiceKey, ServiceUse};
use castor_proto::limits::MAX_VISITED_SERVICES;
use castor_proto::ticket::TicketKey;
use jiff::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use castor_cluster::tickets::{PendingLogout, Tickets, VisitedServices};
use castor_config::{Config, LiveConfig};
use castor_ops::audit::Audit;
use castor_ops::outbound::{CallTarget, NetworkScope, OutboundClient, PostBody};
use castor_services::user_view::UserView;
use castor_services::{RegisteredService, ServiceRegistry};
use castor_user::User;
use castor_util::clock;

pub use metrics::SloMetrics;

use deliver::LogoutJob;
use recipients::LogoutPlan;

/// Most ended sessions whose applications have not all been told; further ones are dropped and counted.
const MAX_PENDING_SESSIONS: u32 = 4096;

/// Most of these sessions whose applications are called at the same time.
const MAX_ACTIVE_SESSIONS: usize = 512;

/// Most sessions that are checked again later because some nodes did not learn in time that they had ended. Further
/// ones are not checked.
const MAX_RECHECKS: usize = 4096;

/// How long a logout waits at most to learn which URLs a node may call.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the page after a logout waits at most for the answers of the applications. People hardly notice it.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(300);

/// Why a session ended; label of the metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionEndReason {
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

impl SessionEndReason {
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
    pub visited: VisitedServices,
    /// Whether some nodes do not know yet that the session has ended. They may know further applications.
    pub partial: bool,
    /// Why the session ended.
    pub reason: SessionEndReason,
    /// Who ended the session, for the audit record.
    pub origin: LogoutOrigin,
    /// The application that asked for the end, which needs no request.
    pub requester: Option<String>,
}

/// Who ended a session, for the audit record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogoutOrigin {
    /// The operator who ended it; `None` for the owner of the session.
    pub actor: Option<String>,
    /// Address of the browser.
    pub client: Option<IpAddr>,
    /// Id of the HTTP request.
    pub request: Option<String>,
}

/// A logout request for an application that does not speak CAS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogoutMessage {
    /// Where it goes.
    pub url: String,
    /// Who takes it there.
    pub channel: LogoutChannel,
}

/// Who takes a letter to an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogoutChannel {
    /// This node posts it.
    Back {
        /// The networks into which it may go.
        reach: NetworkScope,
        /// The body of the request.
        body: PostBody,
        /// For the browser, where no node may call the URL.
        fallback: Option<Box<LogoutMessage>>,
    },
    /// The browser goes there. The protocol of the application writes the request from this text when its turn comes.
    Redirect(String),
    /// The browser loads the URL in a frame.
    Frame,
}

/// Why there is no letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoLogoutMessage {
    /// The application has asked for the logout itself.
    Requester,
    /// The application wants none.
    NotNeeded,
    /// The application takes no logout requests.
    NoEndpoint,
    /// It cannot be written now; says why.
    Unavailable(String),
}

/// The session and the application that a letter is about.
pub struct LogoutVisit<'a> {
    /// The application.
    pub service: &'a Arc<RegisteredService>,
    /// What the session knows of it.
    pub usage: &'a ServiceUse,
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
pub trait LogoutMessageBuilder: std::fmt::Debug + Send + Sync {
    /// Whether the application speaks this protocol.
    fn supports(&self, service: &RegisteredService) -> bool;

    /// The letter that ends a visit.
    ///
    /// # Errors
    /// [`NoLogoutMessage`]
    fn build(
        &self,
        config: &Config,
        visit: &LogoutVisit<'_>,
    ) -> Result<LogoutMessage, NoLogoutMessage>;
}

/// A front-channel logout request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontChannelRequest {
    /// Name of the application.
    pub name: String,
    /// The URL that the browser fetches; contains the service ticket of the application.
    pub url: String,
    /// The browser must go there itself, with a request that the protocol of the application writes from this text.
    /// `None` if it is enough to load the URL.
    pub task: Option<String>,
    /// Whether the browser loads it in a frame, and not as a picture: the answer may have scripts that sign the person out.
    pub framed: bool,
}

/// What is left to the browser after a session has ended.
#[derive(Debug, Default)]
pub struct BrowserLogout {
    /// The logout requests that it has to send.
    pub front: Vec<FrontChannelRequest>,
    /// Whether there are applications that nobody can tell.
    pub has_undelivered: bool,
    /// Whether all applications know of the end, but those to which the browser goes itself.
    pub confirmation: LogoutConfirmation,
}

/// Says whether all applications have taken their logout requests.
#[derive(Debug, Default)]
pub enum LogoutConfirmation {
    /// Some get none, or nobody will learn it.
    #[default]
    Never,
    /// None needs one.
    NotNeeded,
    /// This node is sending them.
    Pending(oneshot::Receiver<bool>),
}

impl LogoutConfirmation {
    /// Whether they have. Waits a moment for their answers, if `may_wait`.
    pub async fn is_confirmed(self, may_wait: bool) -> bool {
        match self {
            Self::Pending(receiver) if may_wait => {
                tokio::time::timeout(CONFIRMATION_TIMEOUT, receiver).await == Ok(Ok(true))
            }
            Self::Never | Self::Pending(_) => false,
            Self::NotNeeded => true,
        }
    }
}

/// Sends logout requests; cheap to clone.
#[derive(Clone, Debug)]
pub struct SingleLogout {
    shared: Arc<SloShared>,
}

/// What single logout needs.
#[derive(Debug)]
pub struct SloDependencies {
    /// The configuration in force.
    pub config: LiveConfig,
    /// The applications that have been told, and those that have not.
    pub tickets: Tickets,
    /// The service definitions.
    pub services: Arc<ServiceRegistry>,
    /// Calls to applications.
    pub outbound: OutboundClient,
    /// The audit record.
    pub audit: Audit,
    /// Counters.
    pub metrics: SloMetrics,
    /// Writes to applications that do not speak CAS.
    pub builders: Vec<Arc<dyn LogoutMessageBuilder>>,
}

#[derive(Debug)]
struct SloShared {
    deps: SloDependencies,
    pending: Arc<Semaphore>,
    active: Semaphore,
    rechecks: Semaphore,
}

impl SloShared {
    fn needs_notification(&self, end: &SessionEnd) -> bool {
        let has_recipients = !end.visited.is_empty() || end.partial;
        has_recipients && self.deps.config.load().logout.tell_applications
    }

    /// How these applications of a session are told.
    fn plan(&self, end: &SessionEnd, visited: &VisitedServices) -> LogoutPlan {
        let SloDependencies {
            services, tickets, ..
        } = &self.deps;
        let principal = end.principal.as_ref();
        LogoutPlan::new(services, principal, visited, |service, usage| {
            let is_requester = |requester: &String| {
                let rest = usage.url.strip_prefix(requester.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#'))
            };
            if end.requester.as_ref().is_some_and(is_requester) {
                return Err(NoLogoutMessage::Requester);
            }
            let unknown = || NoLogoutMessage::Unavailable("the user is not known".to_owned());
            let visit = LogoutVisit {
                service,
                usage,
                session: &end.key,
                user: UserView::name_only(service, principal.ok_or_else(unknown)?),
                id: tickets.logout_request_id(&end.key, &usage.ticket),
                now: clock::timestamp(tickets.date_now()),
            };
            let mut builders = self.deps.builders.iter();
            let builder = builders.find(|builder| builder.supports(service));
            let builder = builder.ok_or(NoLogoutMessage::NoEndpoint)?;
            builder.build(&self.deps.config.load(), &visit)
        })
    }

    /// Gives the browser the requests that no node may post.
    async fn fall_back_to_front_channel(&self, plan: &mut LogoutPlan) {
        let deadline = clock::timer_now() + LOOKUP_TIMEOUT;
        for mut recipient in std::mem::take(&mut plan.back) {
            let fallback = match recipient.message.as_ref().map(|message| &message.channel) {
                Some(LogoutChannel::Back {
                    fallback: Some(fallback),
                    ..
                }) => (**fallback).clone(),
                _ => {
                    plan.back.push(recipient);
                    continue;
                }
            };
            let allowed = async {
                match CallTarget::parse(&recipient.url) {
                    Ok(target) => self.deps.outbound.allows(&target, recipient.reach).await,
                    Err(_) => false,
                }
            };
            // Without an answer in time, the node tries.
            if tokio::time::timeout_at(deadline, allowed)
                .await
                .unwrap_or(true)
            {
                plan.back.push(recipient);
            } else {
                recipient.url.clone_from(&fallback.url);
                recipient.message = Some(fallback);
                plan.front.push(recipient);
            }
        }
    }
}

impl SingleLogout {
    /// Starts the task that sends the logout requests which replication assigns to this node.
    pub fn start(deps: SloDependencies) -> Self {
        let slo = Self {
            shared: Arc::new(SloShared {
                deps,
                // One more, which the task below holds while it waits for the next session.
                pending: Arc::new(Semaphore::new(MAX_PENDING_SESSIONS as usize + 1)),
                active: Semaphore::new(MAX_ACTIVE_SESSIONS),
                rechecks: Semaphore::new(MAX_RECHECKS),
            }),
        };
        let worker = slo.clone();
        // The task ends when replication ends.
        tokio::spawn(async move { worker.process_assigned_logouts().await });
        slo
    }

    /// Sends the logout requests of a session that ended without a browser. Does not wait for them. Returns the applications
    /// that get one.
    pub fn notify(&self, end: SessionEnd) -> Vec<ServiceKey> {
        let permit = self.try_reserve(&end);
        permit.map_or_else(Vec::new, |permit| self.spawn_job(permit, end))
    }

    /// Sends the logout requests of a session that ended in a browser. Returns those that the browser has to send, and
    /// does not wait for the others.
    pub async fn notify_with_browser(&self, end: SessionEnd) -> BrowserLogout {
        let shared = &self.shared;
        let Some(permit) = self.try_reserve(&end) else {
            let needs_none = end.visited.is_empty() && !end.partial;
            return BrowserLogout {
                confirmation: if needs_none {
                    LogoutConfirmation::NotNeeded
                } else {
                    LogoutConfirmation::Never
                },
                ..BrowserLogout::default()
            };
        };
        let mut plan = shared.plan(&end, &end.visited);
        shared.fall_back_to_front_channel(&mut plan).await;
        let is_list_complete = !end.partial && end.visited.len() < MAX_VISITED_SERVICES;
        let (sender, receiver) = oneshot::channel();
        let browser = BrowserLogout {
            front: shared.front_channel_requests(&end, &plan),
            has_undelivered: plan.has_undelivered,
            confirmation: match plan.can_be_confirmed() && is_list_complete {
                true if plan.back.is_empty() => LogoutConfirmation::NotNeeded,
                true => LogoutConfirmation::Pending(receiver),
                false => LogoutConfirmation::Never,
            },
        };
        for _ in &plan.front {
            shared.deps.metrics.count("front", "offered");
        }
        let job = LogoutJob::new(Arc::clone(shared), end, plan, (permit, true));
        tokio::spawn(job.with_confirmation(sender).run());
        browser
    }

    /// Waits at most `limit` until every application has been told or given up. Another node takes over the rest.
    pub async fn drain(&self, timeout: Duration) {
        let all = self.shared.pending.acquire_many(MAX_PENDING_SESSIONS);
        if tokio::time::timeout(timeout, all).await.is_err() {
            tracing::info!("other nodes will send the remaining logout requests");
        }
    }

    /// `None` if nobody is to be told, or if too many sessions are waiting.
    fn try_reserve(&self, end: &SessionEnd) -> Option<OwnedSemaphorePermit> {
        let shared = &self.shared;
        if !shared.needs_notification(end) {
            return None;
        }
        let permit = Arc::clone(&shared.pending).try_acquire_owned().ok();
        if permit.is_none() {
            shared.deps.metrics.dropped.inc();
            // Log reference: tickets/slo-queue | Many sessions ended at once, or services are slow | Raise `outbound.max_concurrent`, and
            // look for a service that hangs
            tracing::warn!(
                session = end.masked,
                "the applications of a session are not told of its end: too many sessions are waiting"
            );
        }
        permit
    }

    /// Without a browser. Returns the applications to which this node sends a request.
    fn spawn_job(&self, permit: OwnedSemaphorePermit, end: SessionEnd) -> Vec<ServiceKey> {
        let shared = &self.shared;
        let plan = shared.plan(&end, &end.visited);
        for _ in &plan.front {
            shared.deps.metrics.count("front", "no_browser");
        }
        let recipients = plan.back.iter().map(|recipient| recipient.key).collect();
        tokio::spawn(LogoutJob::new(Arc::clone(shared), end, plan, (permit, false)).run());
        recipients
    }

    /// Sends the logout requests of expired sessions and those that failed nodes left behind.
    async fn process_assigned_logouts(self) {
        loop {
            // At the limit, further sessions wait in the queue of replication, which is bounded as well.
            let Ok(permit) = Arc::clone(&self.shared.pending).acquire_owned().await else {
                return;
            };
            let Some(pending) = self.shared.deps.tickets.next_pending_logout().await else {
                return;
            };
            let end = SessionEnd::from(pending);
            if self.shared.needs_notification(&end) {
                // Uses the permit taken above: no other node sends these requests, so they must not be dropped.
                self.spawn_job(permit, end);
            }
        }
    }
}

impl From<PendingLogout> for SessionEnd {
    fn from(pending: PendingLogout) -> Self {
        Self {
            key: pending.key,
            masked: pending.masked_id,
            principal: pending.principal,
            visited: pending.visited,
            partial: false,
            reason: if pending.expired {
                SessionEndReason::Expired
            } else {
                SessionEndReason::TakenOver
            },
            origin: LogoutOrigin::default(),
            requester: None,
        }
    }
}
