//! Tests that the model tells violations from exceptions.

use std::time::Duration;

use super::verdict::Exception;
use super::*;

const ADA: UserId = 0;

fn seconds(seconds: u64) -> Time {
    Duration::from_secs(seconds)
}

fn call(at: u64, node: usize) -> Call {
    Call {
        started: seconds(at),
        ended: seconds(at),
        nodes: vec![node],
    }
}

/// Returns a model in which the nodes have met, and a session of Ada that has worked.
fn start() -> (Model, CredentialId) {
    let mut model = Model::default();
    model.timeline.meet(seconds(1));

    let session = model.log_in(Login {
        user: ADA,
        call: call(2, 0),
        has_factor: false,
    });
    model.grant(session, Service::Portal, &call(2, 0));
    (model, session)
}

fn disturb(model: &mut Model, at: u64, incidents: &[Incident]) {
    for incident in incidents {
        model.timeline.record(seconds(at), *incident);
    }
}

fn require_mfa(model: &mut Model, at: u64, holders: &[usize]) {
    model.end_write(Write {
        document: Document::MfaSetting,
        rules: vec![Rule::MfaRequired(ADA)],
        call: call(at, 0),
        receipt: Some(Receipt {
            version: at.to_string(),
            holders: holders.to_vec(),
        }),
    });
}

fn revoke(model: &mut Model, scope: Scope, at: u64) {
    let open = model.begin_revocation(scope, seconds(at));
    model.end_revocation(open, &call(at, 0), true);
}

fn take_verdicts(model: &mut Model) -> Vec<Verdict> {
    model
        .findings
        .drain(..)
        .map(|found| found.verdict)
        .collect()
}

const ALL_DOWN: [Incident; 3] = [Incident::Down(0), Incident::Down(1), Incident::Down(2)];
const ALL_UP: [Incident; 3] = [Incident::Up(0), Incident::Up(1), Incident::Up(2)];

#[test]
fn rule_holds_on_a_new_disk_but_not_on_an_old_one() {
    for (incident, node, verdict) in [
        (
            Incident::DiskLost(2),
            2,
            Verdict::Violation(Promise::RulesHold),
        ),
        (
            Incident::DiskReverted(2, seconds(9)),
            2,
            Verdict::Violation(Promise::RulesHold),
        ),
        (
            Incident::DiskReverted(2, seconds(2)),
            1,
            Verdict::Violation(Promise::RulesHold),
        ),
        (
            Incident::DiskReverted(2, seconds(2)),
            2,
            Verdict::Excused(Exception::OldDiskHasOldDocuments),
        ),
    ] {
        let (mut model, session) = start();
        require_mfa(&mut model, 3, &[0, 1, 2]);
        disturb(&mut model, 10, &[incident]);

        model.grant(session, Service::Portal, &call(11, node));
        assert_eq!(take_verdicts(&mut model), [verdict], "{incident:?}");
    }
}

#[test]
fn rule_from_a_partition_is_in_force_once_all_nodes_have_it() {
    let (mut model, session) = start();
    disturb(&mut model, 10, &[Incident::Separation]);
    require_mfa(&mut model, 11, &[0]);

    model.grant(session, Service::Portal, &call(20, 1));
    model.timeline.meet(seconds(30));
    model.read_history(Document::MfaSetting, &["11".to_owned()], seconds(31));
    model.grant(session, Service::Portal, &call(40, 1));

    let expected = [
        Verdict::Excused(Exception::NotYetReplicated),
        Verdict::Violation(Promise::RulesHold),
    ];
    assert_eq!(take_verdicts(&mut model), expected);
}

#[test]
fn document_may_be_lost_only_with_all_its_disks() {
    let (mut model, _) = start();
    disturb(&mut model, 10, &[Incident::Separation]);
    require_mfa(&mut model, 11, &[0]);
    require_mfa(&mut model, 12, &[0, 1]);
    disturb(&mut model, 13, &[Incident::DiskLost(0)]);
    model.timeline.meet(seconds(30));

    model.read_history(Document::MfaSetting, &[], seconds(31));

    let expected = [
        Verdict::Excused(Exception::LostWithItsDisks),
        Verdict::Violation(Promise::DocumentsLast),
    ];
    assert_eq!(take_verdicts(&mut model), expected);
}

#[test]
fn revocation_must_hold_once_the_nodes_have_met() {
    for scope in [Scope::Logout(0), Scope::User(ADA)] {
        let (mut model, session) = start();
        disturb(&mut model, 10, &[Incident::Down(0), Incident::Up(0)]);
        revoke(&mut model, scope, 11);

        model.grant(session, Service::Portal, &call(12, 1));
        model.timeline.meet(seconds(30));
        model.grant(session, Service::Portal, &call(31, 1));

        let excused = Verdict::Excused(Exception::NotYetReplicated);
        let violation = Verdict::Violation(Promise::RevocationsLast);
        assert_eq!(take_verdicts(&mut model), [excused, violation]);
    }
}

#[test]
fn kept_login_loses_only_its_earlier_offline_tokens() {
    let (mut model, session) = start();
    let earlier = model.issue_token(session, CredentialKind::OfflineToken, &call(3, 0));
    revoke(&mut model, Scope::Others(0), 4);
    let later = model.issue_token(session, CredentialKind::OfflineToken, &call(5, 0));

    for credential in [session, later, earlier] {
        model.grant(credential, Service::Notes, &call(6, 1));
    }
    let revived = Verdict::Violation(Promise::RevocationsLast);
    assert_eq!(take_verdicts(&mut model), [revived]);

    for credential in [session, later, earlier] {
        model.refuse(credential, &call(7, 1));
    }
    let lost = Verdict::Violation(Promise::SessionsLast);
    assert_eq!(take_verdicts(&mut model), [lost, lost]);
}

#[test]
fn login_after_a_revocation_must_work_unless_a_node_may_lack_it() {
    let (mut model, _) = start();
    revoke(&mut model, Scope::User(ADA), 4);
    model.refuse_login(ADA, &call(4, 1));
    let refused = Verdict::Violation(Promise::NewLoginsLast);
    assert_eq!(take_verdicts(&mut model), [refused]);

    disturb(&mut model, 10, &[Incident::Separation]);
    revoke(&mut model, Scope::User(ADA), 11);
    model.refuse_login(ADA, &call(12, 1));
    assert_eq!(take_verdicts(&mut model), []);
}

#[test]
fn offline_token_outlasts_a_logout_but_not_the_end_of_all_sessions() {
    let (mut model, session) = start();
    let token = model.issue_token(session, CredentialKind::OfflineToken, &call(3, 0));

    revoke(&mut model, Scope::Logout(0), 4);
    model.grant(token, Service::Notes, &call(5, 1));
    assert_eq!(take_verdicts(&mut model), []);

    revoke(&mut model, Scope::User(ADA), 6);
    model.grant(token, Service::Notes, &call(7, 1));
    model.refuse(token, &call(8, 1));
    assert_eq!(
        take_verdicts(&mut model),
        [Verdict::Violation(Promise::RevocationsLast)]
    );
}

#[test]
fn sessions_outlast_an_outage_unless_a_needed_journal_is_lost() {
    let lost = Verdict::Violation(Promise::SessionsLast);
    let excused = Verdict::Excused(Exception::RestoreLacksADisk);

    for (further, verdict) in [
        (Incident::Separation, lost),
        (Incident::DiskLost(0), lost),
        (Incident::DiskLost(1), excused),
        (Incident::JournalError(1), lost),
        (Incident::JournalError(2), excused),
    ] {
        let (mut model, session) = start();
        disturb(&mut model, 10, &ALL_DOWN[..1]);
        disturb(&mut model, 30, &ALL_DOWN[1..]);
        disturb(&mut model, 40, &[further]);
        disturb(&mut model, 40, &ALL_UP);
        let only_last_serves = [[false; 3], [false; 3], [false, false, true]];
        model.timeline.links.set(seconds(50), only_last_serves);
        model.timeline.meet(seconds(200));

        model.refuse(session, &call(201, 0));
        assert_eq!(take_verdicts(&mut model), [verdict], "{further:?}");
    }
}

#[test]
fn rule_stays_in_force_while_its_document_changes() {
    let (mut model, session) = start();
    require_mfa(&mut model, 3, &[0, 1, 2]);
    disturb(&mut model, 10, &[Incident::Separation]);
    require_mfa(&mut model, 11, &[0]);

    model.grant(session, Service::Portal, &call(12, 1));

    assert_eq!(
        take_verdicts(&mut model),
        [Verdict::Violation(Promise::RulesHold)]
    );
}

#[test]
fn logout_must_hold_on_connected_nodes_at_once() {
    let (mut model, session) = start();
    let two_nodes = [[true, true, false], [true, true, false], [false; 3]];
    model.timeline.links.set(seconds(1), two_nodes);
    disturb(&mut model, 10, &[Incident::Separation]);
    revoke(&mut model, Scope::Logout(0), 20);

    model.grant(session, Service::Portal, &call(23, 2));
    model.grant(session, Service::Portal, &call(23, 1));

    let expected = [
        Verdict::Excused(Exception::NotYetReplicated),
        Verdict::Violation(Promise::RevocationsLast),
    ];
    assert_eq!(take_verdicts(&mut model), expected);
}

#[test]
fn sessions_outlast_a_rolling_restart() {
    let (mut model, session) = start();
    for node in 0..NODES {
        let at = 10 + 20 * node as u64;
        disturb(&mut model, at, &[Incident::Down(node), Incident::Up(node)]);
        model.timeline.links.set(seconds(at), Default::default());
        model
            .timeline
            .links
            .set(seconds(at + 1), [[true; NODES]; NODES]);
    }
    model.timeline.meet(seconds(70));

    model.refuse(session, &call(71, 0));

    assert_eq!(
        take_verdicts(&mut model),
        [Verdict::Violation(Promise::SessionsLast)]
    );
}

#[test]
fn access_token_does_not_prove_that_its_refresh_token_exists() {
    let (mut model, session) = start();
    let token = model.issue_token(session, CredentialKind::OfflineToken, &call(3, 0));

    model.authorize(token, Service::Notes, &call(4, 0));
    model.refuse(token, &call(9, 0));
    assert_eq!(take_verdicts(&mut model), []);

    model.grant(token, Service::Notes, &call(10, 0));
    model.refuse(token, &call(19, 0));
    assert_eq!(
        take_verdicts(&mut model),
        [Verdict::Violation(Promise::SessionsLast)]
    );
}

#[test]
fn revocation_that_reached_no_node_excuses_no_loss() {
    let (mut model, session) = start();
    let open = model.begin_revocation(Scope::User(ADA), seconds(5));
    let undelivered = Call {
        nodes: Vec::new(),
        ..call(5, 0)
    };
    model.end_revocation(open, &undelivered, false);

    model.refuse(session, &call(30, 0));

    assert_eq!(
        take_verdicts(&mut model),
        [Verdict::Violation(Promise::SessionsLast)]
    );
}

#[test]
fn second_use_and_second_enrollment_are_violations() {
    let (mut model, _) = start();

    for at in [3, 4] {
        model.spend("ST-1".to_owned(), Subject::User(ADA));
        model.enroll(ADA, &call(at, 0));
    }

    let expected = [Promise::SingleUse, Promise::DocumentsLast].map(Verdict::Violation);
    assert_eq!(take_verdicts(&mut model), expected);
}

#[test]
fn model_shares_no_code_with_the_product() {
    for source in [
        include_str!("mod.rs"),
        include_str!("credentials.rs"),
        include_str!("enrollments.rs"),
        include_str!("links.rs"),
        include_str!("rules.rs"),
        include_str!("timeline.rs"),
        include_str!("verdict.rs"),
    ] {
        assert!(!source.contains("castor_") && !source.contains("use crate::"));
    }
}
