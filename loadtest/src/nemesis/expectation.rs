//! What users may notice of each fault.
//!
//! No fault may remove the cookie of a live session or make a code work twice. The rest depends on the [`Tolerance`] of the fault.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Nemesis, Plan};
use crate::impact::{Effect, Event, FIRST_SECONDS, Protocol, Reply, Step};
use crate::logins::LoginPlan;

/// The failed requests and login forms that a fault may cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tolerance {
    /// None.
    Nothing,
    /// Passwords and codes that nginx sent to a node that was gone. nginx must not send those again.
    OpenConnections,
    /// Any, in the first seconds.
    FirstSeconds,
    /// Any. They are only counted.
    Anything,
}

/// The rules for one run.
pub(super) struct Expectation {
    nemesis: Nemesis,
    tolerance: Tolerance,
    duration: Duration,
    /// The protocols in which a login must succeed, so that a run without load cannot pass.
    protocols: Vec<Protocol>,
}

impl Tolerance {
    fn of(nemesis: Nemesis, nodes: usize) -> Self {
        match nemesis {
            _ if nemesis.failed_percent_max() == Some(0) => Self::Nothing,
            // One node of two is no majority.
            _ if nodes < 3 => Self::Anything,
            Nemesis::NewNodeFirewall => Self::Nothing,
            Nemesis::Isolate | Nemesis::PowerOff | Nemesis::SlowDns | Nemesis::UnreadLog => {
                Self::OpenConnections
            }
            Nemesis::Split | Nemesis::OneWay | Nemesis::CutPair | Nemesis::RestartCut => {
                Self::FirstSeconds
            }
            _ => Self::Anything,
        }
    }
}

impl Expectation {
    pub(super) fn new(nemesis: Nemesis, plan: &Plan, logins: Option<LoginPlan>) -> Self {
        let mut protocols = vec![Protocol::Cas];
        if logins.is_some() {
            protocols.extend([Protocol::Oidc, Protocol::Saml]);
        }
        if logins.is_some_and(LoginPlan::has_mfa) && nemesis != Nemesis::LoseActive {
            protocols.push(Protocol::Mfa);
        }
        Self {
            nemesis,
            tolerance: Tolerance::of(nemesis, plan.nodes),
            duration: plan.duration,
            protocols,
        }
    }

    /// Whether an event is counted at all, if the observation of the fault ended at `end`.
    pub(super) fn applies_to(&self, event: &Event, end: Instant) -> bool {
        match event.effect {
            // A session that all nodes have forgotten is not live.
            Effect::LostCookie => !self.nemesis.forgets(),
            Effect::AcceptedTwice => true,
            _ => event.exchange.sent < end,
        }
    }

    /// Returns one line for each kind of violation, among the events `before` the fault and those `since` it began.
    pub(super) fn check(&self, before: &[Event], since: &[Event], began: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(event) = before.iter().find(|event| event.effect != Effect::Served) {
            lines.push(format!("before the fault: {event}"));
        }
        let mut violations: BTreeMap<String, Vec<Duration>> = BTreeMap::new();
        for event in since.iter().filter(|event| !self.allows(event, began)) {
            let sent = event.exchange.sent.saturating_duration_since(began);
            violations.entry(format!("{event}")).or_default().push(sent);
        }
        for (what, times) in violations {
            let [first, last] = [times.iter().min(), times.iter().max()]
                .map(|time| time.map_or(0.0, Duration::as_secs_f64));
            lines.push(format!(
                "{what}: {} times, from {first:.1} s to {last:.1} s",
                times.len()
            ));
        }
        for protocol in &self.protocols {
            let is_served =
                |event: &Event| event.protocol == *protocol && event.effect == Effect::Served;
            if self.tolerance != Tolerance::Anything && !since.iter().any(is_served) {
                lines.push(format!("{protocol}: no login succeeded"));
            }
        }
        lines
    }

    fn allows(&self, event: &Event, began: Instant) -> bool {
        let lacks_quorum = event.protocol == Protocol::MfaWithoutQuorum;
        match (event.effect, event.exchange.reply) {
            (Effect::LostCookie | Effect::AcceptedTwice, _) => false,
            (Effect::Served, _) if lacks_quorum => {
                !(began + FIRST_SECONDS..began + self.duration).contains(&event.ended)
            }
            (Effect::Served, _) => true,
            (Effect::Failed(Step::Code), Reply::Status(_)) if lacks_quorum => true,
            (Effect::Failed(_), Reply::Missing) if self.nemesis.reloads_front() => true,
            (effect, reply) => match self.tolerance {
                Tolerance::Nothing => false,
                Tolerance::OpenConnections => matches!(
                    (effect, reply),
                    (
                        Effect::Failed(Step::Password | Step::Code),
                        Reply::ProxyError(_)
                    )
                ),
                Tolerance::FirstSeconds => event.is_early(began),
                Tolerance::Anything => true,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use crate::clock;
    use crate::impact::Exchange;

    const UNAVAILABLE: Reply = Reply::Status(503);

    /// Whether a run of 20 s with three nodes passes with this one event.
    fn passes(
        nemesis: Nemesis,
        second: u64,
        protocol: Protocol,
        effect: Effect,
        reply: Reply,
    ) -> bool {
        let expectation = Expectation {
            nemesis,
            tolerance: Tolerance::of(nemesis, 3),
            duration: Duration::from_secs(20),
            protocols: Vec::new(),
        };
        let began = clock::monotonic();
        let sent = began + Duration::from_secs(second);
        let exchange = Exchange {
            sent,
            is_post: true,
            reply,
        };
        let event = Event {
            protocol,
            exchange,
            effect,
            ended: sent,
        };
        expectation.check(&[], &[event], began).is_empty()
    }

    #[test]
    fn no_fault_may_remove_a_cookie_or_accept_a_code_twice() {
        for nemesis in Nemesis::value_variants() {
            for effect in [Effect::LostCookie, Effect::AcceptedTwice] {
                assert!(
                    !passes(*nemesis, 0, Protocol::Oidc, effect, Reply::Status(200)),
                    "{nemesis:?}"
                );
            }
        }
    }

    #[test]
    fn cut_may_be_noticed_only_in_its_first_seconds() {
        for nemesis in [Nemesis::Split, Nemesis::CutPair, Nemesis::RestartCut] {
            for effect in [Effect::LoginAgain, Effect::Failed(Step::Token)] {
                assert!(passes(nemesis, 7, Protocol::Oidc, effect, UNAVAILABLE));
                assert!(!passes(nemesis, 8, Protocol::Oidc, effect, UNAVAILABLE));
            }
        }
    }

    #[test]
    fn silent_host_may_lose_only_credentials_on_open_connections() {
        let may_fail = |step, reply| {
            passes(
                Nemesis::PowerOff,
                0,
                Protocol::Mfa,
                Effect::Failed(step),
                reply,
            )
        };
        assert!(may_fail(Step::Password, Reply::ProxyError(504)));
        assert!(may_fail(Step::Code, Reply::ProxyError(504)));
        assert!(!may_fail(Step::Code, UNAVAILABLE));
        assert!(!may_fail(Step::Authorization, Reply::ProxyError(504)));
    }

    #[test]
    fn codes_work_with_the_quorum_and_only_with_it() {
        let (refused, ok) = (Effect::Failed(Step::Code), Reply::Status(200));
        let minority = Protocol::MfaWithoutQuorum;
        assert!(!passes(
            Nemesis::RollingRestart,
            0,
            Protocol::Mfa,
            refused,
            UNAVAILABLE
        ));
        assert!(!passes(
            Nemesis::CutLine,
            10,
            Protocol::Mfa,
            refused,
            UNAVAILABLE
        ));
        assert!(passes(Nemesis::CutLine, 10, minority, refused, UNAVAILABLE));
        assert!(!passes(Nemesis::CutLine, 10, minority, Effect::Served, ok));
        assert!(passes(Nemesis::CutLine, 21, minority, Effect::Served, ok));
    }
}
