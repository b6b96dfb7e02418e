//! The parts that several modules share.

use std::sync::Arc;
use std::time::Duration;

use castor_cluster::voters::{VoterFile, Voters};
use castor_replication::driver::{Handle, Present};

use super::lists::Lists;
use super::people::People;
use super::{AppError, documents};
use castor_cluster::documents::{Documents, Stored};
use castor_cluster::keys::{self, Keeper};
use castor_cluster::questions::Questions;
use castor_cluster::snapshot::Snapshots;
use castor_cluster::tickets::{LimitMetrics, Tickets};
use castor_config::Live;
use castor_metadata::{Network, Providers};
use castor_oidc_provider::Oidc;
use castor_operators::admin::Doctor;
use castor_ops::audit::Audit;
use castor_ops::capacity::{self, Recorder};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_ops::outbound::{Outbound, OutboundMetrics};
use castor_ops::server::tls::TlsAcceptor;
use castor_preflight::Checked;
use castor_saml_idp::Saml;
use castor_sso::slo::{self, Slo, SloMetrics};
use castor_upstream::Upstreams;
use castor_util::clock::{Clock, Rng};

/// The parts that several modules share.
#[derive(Debug)]
pub struct Shared {
    /// The configuration in force.
    pub live: Live,
    /// The replica.
    pub handle: Handle,
    /// Its network; absent if that is simulated.
    pub present: Option<Arc<Present>>,
    /// The certificate of the listener for people; absent if it serves plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// The handlers and sources of attributes in force.
    pub people: People,
    /// Other providers at which people sign in.
    pub upstreams: Upstreams,
    /// Tickets.
    pub tickets: Tickets,
    /// The keys of the cluster.
    pub keys: Keeper,
    /// Stops all nodes together.
    pub snapshots: Snapshots,
    /// The audit record.
    pub audit: Audit,
    /// Every metric.
    pub metrics: Metrics,
    /// The clock for certificates.
    pub clock: Clock,
    /// The source of random numbers.
    pub rng: Rng,
    /// Calls to applications.
    pub outbound: Outbound,
    /// The OpenID Connect provider.
    pub oidc: Oidc,
    /// The SAML identity provider.
    pub saml: Saml,
    /// Sends logout requests.
    pub slo: Slo,
    /// What `castor doctor` asks.
    pub doctor: Doctor,
    /// The hourly peaks of this node; absent in the simulated network, which has no disk.
    pub recorder: Option<Recorder>,
    /// What is missing from the users file and the folder of definitions.
    pub lists: Lists,
    /// The documents of the cluster; absent in the simulated network, which has no disk.
    pub documents: Option<Documents>,
    /// Asks the other nodes; absent in the simulated network, which has no links for it.
    pub questions: Option<Questions>,
    /// The voter list; absent if it is fixed.
    pub voters: Option<Voters>,
    /// Log levels; absent if the node does not log.
    pub logging: Option<Logging>,
    /// The pauses between attempts to send a mail.
    pub mail_pauses: &'static [Duration],
}

/// The parts that exist before the others.
#[derive(Debug)]
pub struct Base {
    /// The replica.
    pub handle: Handle,
    /// Its network; absent if that is simulated.
    pub present: Option<Arc<Present>>,
    /// The documents on the disk; absent in the simulated network, which has no disk.
    pub stored: Option<Stored>,
    /// The stored voter list. Without it, the configured voters are fixed.
    pub voter_file: Option<VoterFile>,
    /// The audit record.
    pub audit: Audit,
    /// Every metric.
    pub metrics: Metrics,
    /// The clock for certificates.
    pub clock: Clock,
    /// The source of random numbers.
    pub rng: Rng,
    /// Log levels; absent if the node does not log.
    pub logging: Option<Logging>,
    /// The pauses between attempts to send a mail.
    pub mail_pauses: &'static [Duration],
}

impl Shared {
    /// Makes the remaining parts, and starts the tasks that send logout requests.
    ///
    /// # Errors
    ///
    /// A metric is registered already.
    pub(super) fn new(checked: &Checked, base: Base) -> Result<Self, AppError> {
        let Base {
            handle,
            present,
            stored,
            audit,
            metrics,
            rng,
            ..
        } = base;
        let replica = (&handle, present.as_ref());
        let kept = stored.map(|stored| documents::start(stored, replica, checked, &rng, &metrics));
        let (questions, documents) = kept.transpose()?.unzip();
        let live = Live::start(checked.loaded.clone());
        if let Some(documents) = &documents {
            documents::judge(documents, &live, &checked.services, &checked.web);
        }
        let registry = metrics.registry();
        let upstreams = Upstreams::new(checked.upstreams.clone(), registry);
        let calls = OutboundMetrics::register(registry)?;
        let outbound = Outbound::new(live.clone(), checked.trust.clone(), calls);
        let limit = LimitMetrics::register(registry)?;
        let tickets = Tickets::new(handle.clone(), live.clone()).counting(limit);
        let network = documents.clone().zip(questions.clone());

        let network = network.map(|(documents, questions)| Network {
            outbound: outbound.clone(),
            documents,
            questions,
            node: handle.node().clone(),
            fetches: metrics.saml_metadata_fetches.clone(),
        });
        let (saml, oidc) = (Saml::new(Providers::new(network)), Oidc::default());
        let slo = Slo::start(slo::Parts {
            config: live.clone(),
            tickets: tickets.clone(),
            services: checked.services.registry(),
            outbound: outbound.clone(),
            audit: audit.clone(),
            metrics: SloMetrics::register(registry)?,
            letters: vec![Arc::new(saml.clone()), Arc::new(oidc.clone())],
        });
        let parts = key_parts(&handle, &live, &rng, documents.as_ref());
        let record = |_| recorder(checked, &live, &audit, (&handle, &metrics));
        Ok(Self {
            voters: open_voters(base.voter_file, documents.as_ref(), &live),
            recorder: documents.as_ref().map(record).transpose()?,
            keys: Keeper::start(checked.keys.clone(), parts, registry)?,
            snapshots: Snapshots::new(&live.load(), handle.clone(), rng.clone()),
            people: People::new(checked, &outbound, registry)?,
            upstreams: upstreams?,
            doctor: doctor(&live, questions.as_ref(), checked, (&handle, &metrics)),
            live,
            handle,
            present,
            tls: checked.tls.as_ref().map(TlsAcceptor::new),
            tickets,
            audit,
            clock: base.clock,
            rng,
            outbound,
            oidc,
            saml,
            slo,
            lists: Lists::new(&checked.users, &checked.services, &metrics.degraded),
            documents,
            questions,
            metrics,
            logging: base.logging,
            mail_pauses: base.mail_pauses,
        })
    }
}

fn open_voters(
    file: Option<VoterFile>,
    documents: Option<&Documents>,
    live: &Live,
) -> Option<Voters> {
    Some(Voters::new(file?, live.clone(), documents?.clone()))
}

fn key_parts(
    handle: &Handle,
    live: &Live,
    rng: &Rng,
    documents: Option<&Documents>,
) -> keys::Parts {
    keys::Parts {
        handle: handle.clone(),
        live: live.clone(),
        rng: rng.clone(),
        documents: documents.cloned(),
    }
}

fn recorder(
    checked: &Checked,
    live: &Live,
    audit: &Audit,
    (handle, metrics): (&Handle, &Metrics),
) -> Result<Recorder, AppError> {
    let parts = capacity::Parts {
        handle: handle.clone(),
        live: live.clone(),
        audit: audit.clone(),
        passwords: checked.users.hash_time().clone(),
    };
    Recorder::open(parts, metrics.registry()).map_err(AppError::from)
}

fn doctor(
    live: &Live,
    questions: Option<&Questions>,
    checked: &Checked,
    (handle, metrics): (&Handle, &Metrics),
) -> Doctor {
    let doctor = Doctor::new(live, handle, &metrics.degraded).with_services(&checked.services);
    match questions {
        Some(questions) => doctor.with_questions(questions),
        None => doctor,
    }
}
