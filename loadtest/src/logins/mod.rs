//! Runs OIDC, SAML and TOTP logins at a fixed rate during faults, and sets up a site for them.
//!
//! Some users start without a session, so that sessions are also created during a fault. The others
//! reuse those sessions. The load records the effects on users and leaves their evaluation to the
//! caller.

pub(crate) mod oidc;
mod saml;
mod visit;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::bail;

use crate::clock;
use crate::harness::Harness;
use crate::history::HistoryHandle;
use crate::impact::{ImpactEvent, LoginProtocol, UserEffect};
use crate::lock::lock;
use crate::schedule::{RequestSchedule, ScheduleSlot, SlotWorker, WorkerPool};
use crate::site::TestSite;
use crate::site::files::node_name;
use crate::totp;
use crate::virtual_user::VirtualUser;
use oidc::TestOidcClient;
use saml::RequestBinding;
use visit::{LoginFlow, LoginUser, LoginVisit};

const VOTERS: usize = 3;
/// One in this many OIDC or SAML visits starts without a session.
const NEW_USER_EVERY: u64 = 3;
const MAX_SESSIONS: usize = 10_000;
/// Workers for each login per second: enough to keep the rate when every visit waits for a timeout.
const WORKERS_PER_LOGIN: u32 = 16;
/// A code works once, so a user logs in again only after this many seconds.
const TOTP_COOLDOWN_SECS: u64 = totp::STEP_SECS + 5;
/// Longest time until every node serves every kind of login after the setup.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The size of the load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoginPlan {
    /// Logins per second of each flow.
    pub(crate) per_second: u32,
    /// Nodes of the cluster.
    pub(crate) nodes: usize,
}

/// A running load at one proxy.
pub(crate) struct LoginLoad {
    shared: Arc<LoginLoadState>,
    workers: WorkerPool<Arc<LoginLoadState>>,
}

struct LoginLoadState {
    harness: Harness,
    plan: LoginPlan,
    flows: Vec<LoginFlow>,
    /// Users whose login was acknowledged.
    users: Mutex<Vec<LoginUser>>,
    events: Mutex<Vec<ImpactEvent>>,
}

impl LoginPlan {
    /// Whether the cluster has three voters. A smaller quorum survives no fault.
    pub(crate) fn has_mfa(self) -> bool {
        self.nodes >= VOTERS
    }

    /// Writes the users file and configures the nodes on the first `hosts` hosts. Call this before
    /// starting them.
    pub(crate) fn configure(self, site: &mut TestSite<'_>, hosts: usize) -> anyhow::Result<()> {
        site.add_users(self.user_count())?;
        let mut settings = vec![format!(
            "http.public_url={}",
            TestSite::proxy_url(TestSite::PROXY_PORT)
        )];
        if self.has_mfa() {
            let voters: Vec<String> = (0..VOTERS).map(node_name).collect();
            settings.extend([
                format!("factors.voters={}", voters.join(",")),
                totp::REQUIRE_MFA_SETTING.to_owned(),
                // Nodes of a new demo cluster vote on codes immediately. Other nodes wait up to 66
                // s after starting.
                format!("node.demo_folder={}", site.path("")),
            ]);
        }
        for index in 0..hosts {
            site.node(index)?.settings.extend(settings.iter().cloned());
        }
        Ok(())
    }

    /// Registers keys, services and TOTP authenticators, and waits until every node serves every
    /// flow.
    pub(crate) async fn register(
        self,
        site: &TestSite<'_>,
        harness: &Harness,
    ) -> anyhow::Result<()> {
        site.run_admin_command(0, &["oidc", "keys", "init"])?;
        site.run_admin_command(0, &["saml", "keys", "init", "--bits", "2048"])?;
        let client = site.write("client.json", &TestOidcClient::REFRESHING.definition())?;
        site.run_admin_command(0, &["services", "put", &client])?;
        let provider = site.write("provider.xml", &saml::metadata())?;
        site.run_admin_command(0, &["saml", "add", &provider])?;
        if self.has_mfa() {
            let authenticators =
                site.write("apps.json", &totp::authenticators_file(self.user_count()))?;
            site.run_admin_command(0, &["factors", "import", &authenticators])?;
        }
        // The last users are reserved for this check, one per node.
        for (node, number) in harness
            .cluster
            .nodes
            .iter()
            .zip((0..self.user_count()).rev())
        {
            for flow in self.flows(LoginProtocol::Mfa) {
                wait_until_served(&harness.with_proxy(node.url.clone()), flow, number).await?;
            }
        }
        Ok(())
    }

    fn flows(self, mfa: LoginProtocol) -> Vec<LoginFlow> {
        let mut flows = vec![
            LoginFlow::Oidc,
            LoginFlow::Saml(RequestBinding::Redirect),
            LoginFlow::Saml(RequestBinding::Post),
        ];
        flows.extend(self.has_mfa().then_some(LoginFlow::Totp(mfa)));
        flows
    }

    /// Users of each kind for one of the two proxies that a site may have.
    fn users_per_proxy(self) -> u64 {
        u64::from(self.per_second) * TOTP_COOLDOWN_SECS
    }

    fn user_count(self) -> u64 {
        2 * self.users_per_proxy() + self.nodes as u64
    }
}

impl LoginLoad {
    /// Starts the load at the harness's proxy. TOTP logins are reported as protocol `mfa`.
    pub(crate) fn start(harness: &Harness, plan: LoginPlan, mfa: LoginProtocol) -> Self {
        let flows = plan.flows(mfa);
        let per_second: u32 = flows.iter().map(|_| plan.per_second).sum();
        let mut harness = harness.clone();
        harness.history = HistoryHandle::default();
        let shared = Arc::new(LoginLoadState {
            harness,
            plan,
            flows,
            users: Mutex::default(),
            events: Mutex::default(),
        });
        let workers = (0..per_second * WORKERS_PER_LOGIN).map(|_| Arc::clone(&shared));
        let workers = WorkerPool::start(RequestSchedule::new(Some(per_second.into())), workers);
        Self { shared, workers }
    }

    /// Returns the events since the last call.
    pub(crate) fn take_events(&self) -> Vec<ImpactEvent> {
        std::mem::take(&mut *lock(&self.shared.events))
    }

    /// The sessions acknowledged so far.
    pub(crate) fn sessions(&self) -> Vec<VirtualUser> {
        let users = lock(&self.shared.users);
        users.iter().map(|user| user.browser.clone()).collect()
    }

    pub(crate) fn stop_sending(&self) {
        self.workers.stop_sending();
    }

    /// Stops the load, waits for visits in flight, and returns the remaining events.
    pub(crate) async fn stop(mut self) -> Vec<ImpactEvent> {
        self.workers.stop().await;
        self.take_events()
    }
}

impl SlotWorker for Arc<LoginLoadState> {
    async fn run(&mut self, slot: ScheduleSlot) {
        let flows = self.flows.len() as u64;
        let (flow, round) = (
            self.flows[(slot.index % flows) as usize],
            slot.index / flows,
        );
        let is_new = matches!(flow, LoginFlow::Totp(_)) || round.is_multiple_of(NEW_USER_EVERY);
        let returning = self.pick_user(slot.index).filter(|_| !is_new);
        let is_new = returning.is_none();
        // The two proxies have different users, or they would send the same code.
        let is_second_proxy = flow == LoginFlow::Totp(LoginProtocol::MfaWithoutQuorum);
        let count = self.plan.users_per_proxy();
        let number = round % count + u64::from(is_second_proxy) * count;
        let mut user =
            returning.unwrap_or_else(|| LoginUser::new(&self.harness, user_name(flow, number)));
        let events = LoginVisit::run(&self.harness, flow, &mut user, slot.index).await;
        let is_served = events
            .iter()
            .all(|event| event.effect == UserEffect::Served);
        lock(&self.events).extend(events);
        let mut users = lock(&self.users);
        if is_new && is_served && users.len() < MAX_SESSIONS {
            users.push(user);
        }
    }
}

impl LoginLoadState {
    /// A copy of a user with a session. The original keeps its cookie, whatever happens to the copy.
    fn pick_user(&self, index: u64) -> Option<LoginUser> {
        let users = lock(&self.users);
        let position = usize::try_from(index).ok()?.checked_rem(users.len())?;
        let user = users.get(position).cloned();
        user.filter(|user| !user.browser.may_have_lost_session())
    }
}

fn user_name(flow: LoginFlow, number: u64) -> String {
    match flow {
        LoginFlow::Totp(_) => format!("code{number}"),
        LoginFlow::Oidc | LoginFlow::Saml(_) => format!("password{number}"),
    }
}

async fn wait_until_served(harness: &Harness, flow: LoginFlow, number: u64) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + SETUP_TIMEOUT;
    loop {
        let mut user = LoginUser::new(harness, user_name(flow, number));
        let events = LoginVisit::run(harness, flow, &mut user, number).await;
        match events
            .iter()
            .find(|event| event.effect != UserEffect::Served)
        {
            None => return Ok(()),
            Some(event) if clock::monotonic() > deadline => {
                bail!(
                    "{} does not serve after the setup: {event}",
                    harness.cluster.proxy_url
                );
            }
            Some(_) => clock::sleep(PROBE_INTERVAL).await,
        }
    }
}
