//! Compares the single-use rule with a general linearizability tester, on every history of a few validations of one
//! ticket.
//!
//! The tester searches all orders; the rule takes linear time. Both must agree on every history: a
//! ticket is a cell that the first validation empties, and a call without an answer may take effect
//! at any time. The rule looks at four moments, so four calls are enough to show every possible
//! mistake.

use castor_loadtest::check::single_use::SingleUse;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

const CALLS_MAX: u32 = 4;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Cell {
    used: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Ask {
    Validate,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Answer {
    Success,
    Refused,
}

impl SequentialSpec for Cell {
    type Op = Ask;
    type Ret = Answer;

    fn invoke(&mut self, Ask::Validate: &Ask) -> Answer {
        if std::mem::replace(&mut self.used, true) {
            Answer::Refused
        } else {
            Answer::Success
        }
    }
}

/// One call: its beginning, and its end with the answer if there was one.
struct TimedCall {
    began: u64,
    ended: Option<(u64, bool)>,
}

/// All ways to assign these moments to the beginnings and ends of calls.
fn pairings(moments: &[u64]) -> Vec<Vec<(u64, u64)>> {
    let Some((first, others)) = moments.split_first() else {
        return vec![Vec::new()];
    };
    let mut all = Vec::new();
    for at in 0..others.len() {
        let mut rest = others.to_vec();
        let call = (*first, rest.remove(at));
        all.extend(pairings(&rest).into_iter().map(|mut calls| {
            calls.push(call);
            calls
        }));
    }
    all
}

/// The calls with one combination of answers: a base-3 number with one digit for each call.
fn answered(pairs: &[(u64, u64)], mut answers: u32) -> Vec<TimedCall> {
    let call = |(began, end): &(u64, u64)| {
        let answer = answers % 3;
        answers /= 3;
        TimedCall {
            began: *began,
            ended: (answer > 0).then_some((*end, answer == 1)),
        }
    };
    pairs.iter().map(call).collect()
}

fn tester_says(calls: &[TimedCall]) -> bool {
    let mut tester = LinearizabilityTester::new(Cell { used: false });
    for moment in 0..2 * calls.len() as u64 {
        for (process, call) in calls.iter().enumerate() {
            if call.began == moment {
                tester.on_invoke(process, Ask::Validate).unwrap();
            }
            if let Some((_, success)) = call.ended.filter(|(ended, _)| *ended == moment) {
                let answer = if success {
                    Answer::Success
                } else {
                    Answer::Refused
                };
                tester.on_return(process, answer).unwrap();
            }
        }
    }
    tester.is_consistent()
}

fn rule_says(calls: &[TimedCall]) -> bool {
    let mut rule = SingleUse::default();
    for call in calls {
        match call.ended {
            None => rule.open(call.began),
            Some((_, true)) => rule.success(call.began),
            Some((ended, false)) => rule.refused(ended),
        }
    }
    rule.successes() <= 1 && rule.refused_unused().is_none()
}

#[test]
fn the_rule_agrees_with_a_tester_that_tries_every_order() {
    let (mut histories, mut consistent) = (0, 0);
    for count in 1..=CALLS_MAX {
        let moments: Vec<u64> = (0..2 * u64::from(count)).collect();
        for pairs in pairings(&moments) {
            for answers in 0..3_u32.pow(count) {
                let calls = answered(&pairs, answers);
                let expected = tester_says(&calls);
                assert_eq!(rule_says(&calls), expected, "{pairs:?}, answers {answers}");
                histories += 1;
                consistent += u32::from(expected);
            }
        }
    }
    // 3 + 3 * 9 + 15 * 27 + 105 * 81; with only one kind of result, the test would prove nothing.
    assert_eq!(histories, 8_940);
    assert!(consistent > 900 && consistent < 8_000, "{consistent}");
}
