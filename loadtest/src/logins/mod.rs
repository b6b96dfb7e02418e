//! The load beside CAS during faults: logins with OIDC, SAML and TOTP at a fixed rate, and the setup of a site for them.
//!
//! Some users log in anew all the time, so that sessions begin during a fault. The others come back with these sessions. The
//! load records what users notice, and judges nothing.

pub(crate) mod oidc;
mod saml;
mod visit;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::bail;
use tokio::task::JoinSet;

use crate::clock;
use crate::history::History;
use crate::impact::{Effect, Event, Protocol};
use crate::lab::Lab;
use crate::lock::lock;
use crate::person::Person;
use crate::schedule::Schedule;
use crate::site::Site;
use crate::site::files::node_name;
use crate::totp;
use oidc::App;
use saml::Binding;
use visit::{Flow, User, Visit};

const VOTERS: usize = 3;
/// Of this many OIDC or SAML visits, one is by a user without a session.
const NEW_USER_EVERY: u64 = 3;
/// Most sessions remembered.
const SESSIONS_MAX: usize = 10_000;
/// Workers for each login per second: enough to keep the rate when every visit waits for a timeout.
const WORKERS_PER_LOGIN: u32 = 16;
/// A code works once, so a user logs in again only after this many seconds.
const TOTP_USER_RESTS_S: u64 = totp::STEP + 5;
/// Longest time until every node serves every kind of login after the setup.
const SERVES_WITHIN: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_millis(100);

/// The size of the load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoginPlan {
    /// Logins per second of each flow.
    pub(crate) per_second: u32,
    /// Nodes of the cluster.
    pub(crate) nodes: usize,
}

/// A running load at one proxy.
pub(crate) struct Logins {
    shared: Arc<SharedLogins>,
    workers: JoinSet<()>,
}

struct SharedLogins {
    lab: Lab,
    plan: LoginPlan,
    flows: Vec<Flow>,
    turns: Schedule,
    /// Users whose login was acknowledged.
    users: Mutex<Vec<User>>,
    events: Mutex<Vec<Event>>,
}

impl LoginPlan {
    /// Whether the cluster has three voters. A smaller quorum survives no fault.
    pub(crate) fn has_mfa(self) -> bool {
        self.nodes >= VOTERS
    }

    /// Writes the users, and gives the nodes on the first `hosts` hosts their settings, before they start.
    pub(crate) fn configure(self, site: &mut Site<'_>, hosts: usize) -> anyhow::Result<()> {
        site.add_users(self.user_count())?;
        let mut settings = vec![format!("http.public_url={}", Site::front_url(Site::FRONT))];
        if self.has_mfa() {
            let voters: Vec<String> = (0..VOTERS).map(node_name).collect();
            settings.extend([
                format!("factors.voters={}", voters.join(",")),
                totp::DEMAND.to_owned(),
                // Only the nodes of a new demo vote on codes at once. Others wait for up to 66 s.
                format!("node.demo_folder={}", site.path("")),
            ]);
        }
        for index in 0..hosts {
            site.node(index)?.settings.extend(settings.iter().cloned());
        }
        Ok(())
    }

    /// Gives the running cluster its keys, services and TOTP apps, and waits until every node serves every flow.
    pub(crate) async fn register(self, site: &Site<'_>, lab: &Lab) -> anyhow::Result<()> {
        site.ask(0, &["oidc", "keys", "init"])?;
        site.ask(0, &["saml", "keys", "init", "--bits", "2048"])?;
        let client = site.write("client.json", &App::REFRESHING.definition())?;
        site.ask(0, &["services", "put", &client])?;
        let provider = site.write("provider.xml", &saml::metadata())?;
        site.ask(0, &["saml", "add", &provider])?;
        if self.has_mfa() {
            let apps = site.write("apps.json", &totp::apps_file(self.user_count()))?;
            site.ask(0, &["factors", "import", &apps])?;
        }
        // The last users are kept for this, one for each node.
        for (node, number) in lab.cluster.nodes.iter().zip((0..self.user_count()).rev()) {
            for flow in self.flows(Protocol::Mfa) {
                until_served(&lab.at(node.url.clone()), flow, number).await?;
            }
        }
        Ok(())
    }

    fn flows(self, mfa: Protocol) -> Vec<Flow> {
        let mut flows = vec![
            Flow::Oidc,
            Flow::Saml(Binding::Redirect),
            Flow::Saml(Binding::Post),
        ];
        flows.extend(self.has_mfa().then_some(Flow::Totp(mfa)));
        flows
    }

    /// Users of each kind for one of the two proxies that a site may have.
    fn users_per_proxy(self) -> u64 {
        u64::from(self.per_second) * TOTP_USER_RESTS_S
    }

    fn user_count(self) -> u64 {
        2 * self.users_per_proxy() + self.nodes as u64
    }
}

impl Logins {
    /// Starts the load at the front of `lab`. Logins with TOTP are counted under `mfa`.
    pub(crate) fn start(lab: &Lab, plan: LoginPlan, mfa: Protocol) -> Self {
        let flows = plan.flows(mfa);
        let per_second: u32 = flows.iter().map(|_| plan.per_second).sum();
        let mut lab = lab.clone();
        lab.history = History::default();
        let shared = Arc::new(SharedLogins {
            lab,
            plan,
            flows,
            turns: Schedule::new(u64::MAX, Some(per_second.into())),
            users: Mutex::default(),
            events: Mutex::default(),
        });
        let mut workers = JoinSet::new();
        for _ in 0..per_second * WORKERS_PER_LOGIN {
            let shared = Arc::clone(&shared);
            workers.spawn(async move {
                while let Some(turn) = shared.turns.turn().await {
                    shared.visit(turn.index).await;
                }
            });
        }
        Self { shared, workers }
    }

    /// Returns the events since the last call.
    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut *lock(&self.shared.events))
    }

    /// The sessions acknowledged so far.
    pub(crate) fn sessions(&self) -> Vec<Person> {
        let users = lock(&self.shared.users);
        users.iter().map(|user| user.browser.clone()).collect()
    }

    /// Begins no further visits.
    pub(crate) fn end(&self) {
        self.shared.turns.stop();
    }

    /// Ends the load, waits for the visits under way, and returns the last events.
    pub(crate) async fn stop(mut self) -> Vec<Event> {
        self.end();
        while self.workers.join_next().await.is_some() {}
        self.take_events()
    }
}

impl SharedLogins {
    async fn visit(&self, index: u64) {
        let flows = self.flows.len() as u64;
        let (flow, round) = (self.flows[(index % flows) as usize], index / flows);
        let is_new = matches!(flow, Flow::Totp(_)) || round.is_multiple_of(NEW_USER_EVERY);
        let returning = self.pick_user(index).filter(|_| !is_new);
        let is_new = returning.is_none();
        // The two proxies have different users, or they would send the same code.
        let is_second_proxy = flow == Flow::Totp(Protocol::MfaWithoutQuorum);
        let count = self.plan.users_per_proxy();
        let number = round % count + u64::from(is_second_proxy) * count;
        let mut user = returning.unwrap_or_else(|| User::new(&self.lab, user_name(flow, number)));
        let events = Visit::run(&self.lab, flow, &mut user, index).await;
        let is_served = events.iter().all(|event| event.effect == Effect::Served);
        lock(&self.events).extend(events);
        let mut users = lock(&self.users);
        if is_new && is_served && users.len() < SESSIONS_MAX {
            users.push(user);
        }
    }

    /// A copy of a user with a session. The original keeps its cookie, whatever happens to the copy.
    fn pick_user(&self, index: u64) -> Option<User> {
        let users = lock(&self.users);
        let at = usize::try_from(index).ok()?.checked_rem(users.len())?;
        users.get(at).cloned()
    }
}

fn user_name(flow: Flow, number: u64) -> String {
    match flow {
        Flow::Totp(_) => format!("code{number}"),
        Flow::Oidc | Flow::Saml(_) => format!("password{number}"),
    }
}

async fn until_served(lab: &Lab, flow: Flow, number: u64) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + SERVES_WITHIN;
    loop {
        let mut user = User::new(lab, user_name(flow, number));
        let events = Visit::run(lab, flow, &mut user, number).await;
        match events.iter().find(|event| event.effect != Effect::Served) {
            None => return Ok(()),
            Some(event) if clock::monotonic() > deadline => {
                bail!(
                    "{} does not serve after the setup: {event}",
                    lab.cluster.front
                );
            }
            Some(_) => clock::pause(PROBE_EVERY).await,
        }
    }
}
