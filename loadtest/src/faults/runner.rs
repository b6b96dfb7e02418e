//! Keeps a cluster under load, marks faults and checks sessions.
//!
//! All fault commands use it, on a running cluster or on a test site. The caller injects the faults
//! and evaluates the results.

use std::sync::Arc;

use super::load::{BackgroundLoad, LoadWindow};
use super::sessions::{self, SessionCheck};
use super::timeline::FaultTimeline;
use crate::cluster::NodeInfo;
use crate::harness::Harness;
use crate::history::FaultPhase;
use crate::logins::LoginLoad;
use crate::virtual_user::VirtualUser;

/// The loads of a fault run.
pub(crate) struct FaultRunner<'a> {
    pub(crate) harness: &'a Harness,
    /// The CAS load at each measured proxy.
    pub(crate) measured: Vec<BackgroundLoad>,
    /// The load at a site that the fault will take down. Its responses are not measured.
    pub(crate) at_lost_site: Option<BackgroundLoad>,
    /// OIDC, SAML and MFA logins at the measured proxies.
    pub(crate) logins: Vec<LoginLoad>,
}

impl FaultRunner<'_> {
    /// Marks the start of a fault and stops sending to the site that is lost. Returns the results
    /// from before the fault.
    pub(crate) fn begin_fault(&self, name: &str) -> LoadWindow {
        let before = self.take_window();
        if let Some(load) = &self.at_lost_site {
            load.stop_sending();
        }
        self.mark_fault(name, FaultPhase::Begin);
        before
    }

    /// Records the start or end of a fault in the history and the timeline.
    pub(crate) fn mark_fault(&self, name: &str, phase: FaultPhase) {
        self.harness.history.mark_fault(name, phase);
        self.timeline().mark_fault(name, phase);
    }

    /// Returns the measured results since the previous call.
    pub(crate) fn take_window(&self) -> LoadWindow {
        let mut window = LoadWindow::default();
        for load in &self.measured {
            window.merge(load.take_window());
        }
        let events = self.logins.iter().flat_map(LoginLoad::take_events);
        window.events.extend(events);
        window
    }

    /// The number of responses that the next [`Self::take_window`] would return.
    pub(crate) fn response_count(&self) -> u64 {
        self.measured
            .iter()
            .map(BackgroundLoad::response_count)
            .sum()
    }

    /// Checks all sessions that must have survived, at the live nodes.
    pub(crate) async fn check_sessions(&self, dead: &[usize]) -> SessionCheck {
        let mut users = self.sessions();
        users.retain(|user| !user.may_have_lost_session());
        sessions::check(self.harness, users, &self.nodes_except(dead)).await
    }

    /// Returns all acknowledged sessions, including those of a lost site.
    pub(crate) fn sessions(&self) -> Vec<VirtualUser> {
        let loads = self.measured.iter().chain(&self.at_lost_site);
        let mut users: Vec<_> = loads.flat_map(BackgroundLoad::sessions).collect();
        users.extend(self.logins.iter().flat_map(LoginLoad::sessions));
        users
    }

    pub(crate) fn nodes_except(&self, excluded: &[usize]) -> Vec<&NodeInfo> {
        let cluster = &self.harness.cluster;
        let indexes = (0..cluster.nodes.len()).filter(|index| !excluded.contains(index));
        indexes.map(|index| cluster.node(index)).collect()
    }

    /// Returns the timeline of the first measured proxy.
    pub(crate) fn timeline(&self) -> Arc<FaultTimeline> {
        let first = self.measured.first();
        first.map(BackgroundLoad::timeline).unwrap_or_default()
    }

    /// Stops all load and returns the last window.
    pub(crate) async fn stop(self) -> LoadWindow {
        self.measured.iter().for_each(BackgroundLoad::stop_sending);
        if let Some(load) = self.at_lost_site {
            load.stop().await;
        }
        let mut window = LoadWindow::default();
        for load in self.measured {
            window.merge(load.stop().await);
        }
        for load in self.logins {
            window.events.extend(load.stop().await);
        }
        window
    }
}
