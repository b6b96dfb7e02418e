//! Compares the single-use rule with a general linearizability tester on all small histories of one
//! ticket.
//!
//! The tester searches all orders, while the rule runs in linear time. In the model, the first
//! validation consumes the ticket, and a call without a response may take effect at any time. The
//! rule depends on four timestamps, so four calls suffice to expose any error.

use castor_loadtest::check::single_use::SingleUseTracker;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

const MAX_CALLS: u32 = 4;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct TicketSpec {
    used: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum TicketOp {
    Validate,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum TicketResult {
    Success,
    Refused,
}

impl SequentialSpec for TicketSpec {
    type Op = TicketOp;
    type Ret = TicketResult;

    fn invoke(&mut self, TicketOp::Validate: &TicketOp) -> TicketResult {
        if std::mem::replace(&mut self.used, true) {
            TicketResult::Refused
        } else {
            TicketResult::Success
        }
    }
}

/// A call's start and, if it got a response, its end and success.
struct TimedCall {
    started: u64,
    ended: Option<(u64, bool)>,
}

/// Returns all assignments of `times` to the starts and ends of calls.
fn pairings(times: &[u64]) -> Vec<Vec<(u64, u64)>> {
    let Some((first, others)) = times.split_first() else {
        return vec![Vec::new()];
    };
    let mut result = Vec::new();
    for index in 0..others.len() {
        let mut rest = others.to_vec();
        let call = (*first, rest.remove(index));
        result.extend(pairings(&rest).into_iter().map(|mut calls| {
            calls.push(call);
            calls
        }));
    }
    result
}

/// `outcomes` is a base-3 number with one digit per call.
fn with_outcomes(pairs: &[(u64, u64)], mut outcomes: u32) -> Vec<TimedCall> {
    let call = |(started, end): &(u64, u64)| {
        let outcome = outcomes % 3;
        outcomes /= 3;
        TimedCall {
            started: *started,
            ended: (outcome > 0).then_some((*end, outcome == 1)),
        }
    };
    pairs.iter().map(call).collect()
}

fn is_linearizable(calls: &[TimedCall]) -> bool {
    let mut tester = LinearizabilityTester::new(TicketSpec { used: false });
    for time in 0..2 * calls.len() as u64 {
        for (process, call) in calls.iter().enumerate() {
            if call.started == time {
                tester.on_invoke(process, TicketOp::Validate).unwrap();
            }
            if let Some((_, success)) = call.ended.filter(|(ended, _)| *ended == time) {
                let outcome = if success {
                    TicketResult::Success
                } else {
                    TicketResult::Refused
                };
                tester.on_return(process, outcome).unwrap();
            }
        }
    }
    tester.is_consistent()
}

fn passes_single_use_rule(calls: &[TimedCall]) -> bool {
    let mut rule = SingleUseTracker::default();
    for call in calls {
        match call.ended {
            None => rule.record_possible_use(call.started),
            Some((_, true)) => rule.record_success(call.started),
            Some((ended, false)) => rule.record_refusal(ended),
        }
    }
    rule.successes() <= 1 && rule.false_refusal_time().is_none()
}

#[test]
fn single_use_rule_matches_the_linearizability_tester() {
    let (mut histories, mut consistent) = (0, 0);
    for count in 1..=MAX_CALLS {
        let times: Vec<u64> = (0..2 * u64::from(count)).collect();
        for pairs in pairings(&times) {
            for outcomes in 0..3_u32.pow(count) {
                let calls = with_outcomes(&pairs, outcomes);
                let expected = is_linearizable(&calls);
                assert_eq!(
                    passes_single_use_rule(&calls),
                    expected,
                    "{pairs:?}, outcomes {outcomes}"
                );
                histories += 1;
                consistent += u32::from(expected);
            }
        }
    }
    // 3 + 3 * 9 + 15 * 27 + 105 * 81 histories. Both linearizable and non-linearizable ones must
    // occur.
    assert_eq!(histories, 8_940);
    assert!(consistent > 900 && consistent < 8_000, "{consistent}");
}
