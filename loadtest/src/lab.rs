//! Shared by all commands: the cluster, a client, signed-in people, and services to visit.
//!
//! Promises: a run starts only when the front door and every node answer.
//! Does not: produce load.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;

use crate::cas::{self, TicketAnswer, read_ticket_answer};
use crate::cluster::Cluster;
use crate::crowd;
use crate::history::History;
use crate::http::{Client, HttpRequest};
use crate::person::{self, Person, SignIn};
use crate::progress::Progress;
use crate::stop::Stop;

/// Sign-ins at the same moment while a run prepares. Password hashing is slow on purpose; more
/// would only queue in the server.
const SIGN_INS_AT_ONCE: usize = 8;

/// Applications whose login form is checked before a run.
const SERVICES_LOOKED_AT: usize = 100;

/// Everything that a command needs; cheap to clone.
#[derive(Clone)]
pub struct Lab {
    /// The cluster under test.
    pub cluster: Arc<Cluster>,
    /// The shared client.
    pub client: Client,
    /// The recorder for calls.
    pub history: History,
    /// What ends a run early.
    pub stop: Stop,
    /// Pattern of service URLs; `{n}` becomes the number of the service.
    service: Arc<str>,
    services: usize,
}

/// The cluster does not answer correctly before the run.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is not healthy: {0}")]
pub struct Unhealthy(pub String);

impl Lab {
    /// A cluster with this time limit for each request.
    ///
    /// # Errors
    /// When the authority it names cannot be used.
    pub fn of(
        cluster: Cluster,
        timeout: Duration,
        service: &str,
        services: usize,
    ) -> anyhow::Result<Self> {
        let client = Client::new(cluster.ca_file.as_deref(), timeout)?;
        Ok(Self {
            cluster: Arc::new(cluster),
            client,
            history: History::default(),
            stop: Stop::new(),
            service: service.into(),
            services: services.max(1),
        })
    }

    /// The same with another front door.
    pub fn at(&self, front: String) -> Self {
        let cluster = Cluster {
            front,
            ..Cluster::clone(&self.cluster)
        };
        Self {
            cluster: Arc::new(cluster),
            ..self.clone()
        }
    }

    /// The same with another user.
    pub fn with_user(&self, username: String, password: &str) -> Self {
        let cluster = Cluster {
            username,
            password: password.to_owned(),
            principal: None,
            ..Cluster::clone(&self.cluster)
        };
        Self {
            cluster: Arc::new(cluster),
            ..self.clone()
        }
    }

    /// URL of the service that request `index` visits.
    pub fn service(&self, index: u64) -> String {
        let services = u64::try_from(self.services).unwrap_or(1);
        self.service
            .replace("{n}", &(index % services + 1).to_string())
    }

    /// Checks that every node with an operations listener is ready, and that the front door shows a login form that is sent to
    /// itself.
    ///
    /// # Errors
    /// [`Unhealthy`] with what is wrong.
    pub async fn preflight(&self) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes.iter();
        for node in nodes.filter(|node| !node.ops_url.is_empty()) {
            let answer = self
                .client
                .call(HttpRequest::get(format!("{}/ready", node.ops_url)))
                .await;
            match answer {
                Ok(answer) if answer.status == 200 => {}
                Ok(answer) => {
                    bail!(Unhealthy(format!(
                        "{} /ready says {}",
                        node.name, answer.status
                    )));
                }
                Err(error) => bail!(Unhealthy(format!("{}: {error}", node.name))),
            }
        }
        self.look_at_forms(&self.client, self.services).await
    }

    /// Checks that the front door shows a login form that is sent to itself, with and without one of the first `services`
    /// applications.
    ///
    /// # Errors
    /// [`Unhealthy`] with what is wrong.
    pub async fn look_at_forms(&self, client: &Client, services: usize) -> anyhow::Result<()> {
        let front = &self.cluster.front;
        let page = format!("{front}/login");
        let answer = client.call(HttpRequest::get(&page)).await;
        person::login_form(&page, answer)
            .map_err(|other| Unhealthy(format!("{page}: {}", other.advice())))?;
        for (number, _) in (0_u64..).zip(0..services.min(SERVICES_LOOKED_AT)) {
            let service = self.service(number);
            let answer = client
                .call(HttpRequest::get(cas::login_url(front, &service)))
                .await;
            let what = match read_ticket_answer(answer, &service) {
                TicketAnswer::Form => continue,
                TicketAnswer::Failed(error) => SignIn::Failed(error).advice(),
                TicketAnswer::Unavailable(status) => SignIn::Unavailable(status).advice(),
                TicketAnswer::Ticket(_) => {
                    "the server accepted a ticket that it never issued".to_owned()
                }
                TicketAnswer::Odd(what) => format!(
                    "no login form for this service ({what}): register it at the server, or name \
                     a registered one with --service"
                ),
            };
            bail!(Unhealthy(format!("{front}: {service}: {what}")));
        }
        Ok(())
    }

    /// Signs `count` people in through the front door.
    ///
    /// # Errors
    /// When a sign-in is not acknowledged: the run would then measure nothing.
    pub async fn sign_in_many(&self, count: usize) -> anyhow::Result<Vec<Person>> {
        let progress = Arc::new(Progress::new("logging in", count as u64));
        let people = crowd::each(SIGN_INS_AT_ONCE, 0..count, |_| {
            let (lab, progress) = (self.clone(), Arc::clone(&progress));
            async move {
                if lab.stop.is_set() {
                    bail!("interrupted before anything was measured");
                }
                let person = lab.sign_in().await?;
                progress.tick();
                Ok(person)
            }
        });
        let people = people.await?;
        progress.finish();
        Ok(people)
    }

    async fn sign_in(&self) -> anyhow::Result<Person> {
        let mut person = Person::new(self);
        match self.try_sign_in(&mut person).await {
            SignIn::Done => Ok(person),
            other => bail!(Unhealthy(format!(
                "{} cannot log in at {}: {}",
                self.cluster.username,
                self.cluster.front,
                other.advice()
            ))),
        }
    }

    /// One attempt to sign `person` in through the front door.
    pub async fn try_sign_in(&self, person: &mut Person) -> SignIn {
        let cluster = &self.cluster;
        person
            .sign_in(&cluster.front, &cluster.username, &cluster.password)
            .await
    }
}
