//! A sample of every wire type. Changing a sample changes its golden file, so add new samples
//! instead.

use std::sync::Arc;

use castor_proto::archive::{
    ArchiveOrder, ArchiveReport, ArchiveState, ArchivedJournal, JournalArchive, PendingRestore,
    RestoreObstacle,
};
use castor_proto::delta::{DestroyReason, Entry, ServiceKey, ServiceUse};
use castor_proto::failures::{FailureCount, FailureCounterId, FailureKey, minute_of};
use castor_proto::fields::{ExtensionField, Fields};
use castor_proto::hello::{ClusterTag, Hello, HelloAccepted, HelloRefusal, HelloResponse};
use castor_proto::ids::{Ballot, ClaimId, Incarnation, Member, NodeName};
use castor_proto::journal::{
    JournalContents, JournalHeader, JournalHealth, JournalReport, RestoreOffer, RestorePolicy,
    RestoreStage,
};
use castor_proto::message::{
    ClaimProgress, DigestComparison, PeerMessage, Phase, Vote, VoteRefusal, VoteRequest,
};
use castor_proto::rounds::{
    BucketCursor, BucketDigests, DigestQuery, DigestResponse, ReplicationPosition, ShardCursor,
    TicketDigests,
};
use castor_proto::ticket::{
    IdKeys, IdParts, Payload, Pgt, Principal, Pt, St, Tgt, TicketBody, TicketId, TicketKey,
    TicketKind, Tst,
};
use castor_proto::time::TicketTime;
use castor_proto::version::VersionRange;

pub(crate) const NOW: TicketTime = TicketTime::from_millis(1_795_000_000_000);

pub(crate) fn node(number: u8) -> NodeName {
    NodeName::parse(&format!("node-{number}")).unwrap()
}

fn member(number: u8) -> Member {
    Member {
        node: node(number),
        incarnation: Incarnation([number; 16]),
    }
}

fn id(kind: TicketKind, sequence: u64, nodes: &[u8]) -> TicketId {
    let nodes: Vec<NodeName> = nodes.iter().copied().map(node).collect();
    let nodes: Vec<&NodeName> = nodes.iter().collect();
    let keys = IdKeys {
        check: &[1; 32],
        tag: &[2; 32],
    };
    let parts = IdParts {
        kind,
        sequence,
        random: "AbCdEfGhIjKlMnOpQrStUvWxYz0",
        nodes: &nodes,
    };
    TicketId::build(&parts, &keys)
}

fn principal() -> Principal {
    Principal {
        id: "zoë".into(),
        attributes: vec![
            ("mail".into(), vec!["zoe@example.org".into()]),
            ("memberOf".into(), vec!["staff".into(), "wheel".into()]),
            ("empty".into(), vec![]),
        ],
    }
}

fn body(kind: TicketKind, payload: Payload) -> TicketBody {
    let is_single_use = kind.is_single_use();
    let view: &[u8] = if is_single_use { &[1, 2, 3] } else { &[1] };
    TicketBody {
        id: id(kind, 7, view),
        created: NOW,
        hard_expiry: NOW + 28_800_000,
        idle_ms: if is_single_use { 0 } else { 7_200_000 },
        ancestors: if kind == TicketKind::Tgt {
            vec![]
        } else {
            vec![TicketKey([9; 16])]
        },
        view: if is_single_use {
            vec![member(1), member(2), member(3)]
        } else {
            vec![]
        },
        key_id: 0x00c0_ffee,
        payload,
        fields: Fields::default(),
    }
}

/// A session with fields that no release knows.
pub(crate) fn body_with_fields() -> TicketBody {
    let field = |number, essential, content: &str| ExtensionField {
        number,
        essential,
        content: content.into(),
    };
    let fields = vec![field(900, false, "optional"), field(7, true, "essential")];
    let (_, session) = bodies().swap_remove(0);
    TicketBody {
        fields: Fields::new(fields).unwrap(),
        ..session
    }
}

/// One ticket of each kind.
pub(crate) fn bodies() -> Vec<(&'static str, TicketBody)> {
    let service = "https://app.example.org/path?x=1&y=ü#f".to_owned();
    let tgt = Tgt {
        principal: principal(),
        authenticated_at: NOW - 5,
        handler: "file".into(),
        remember_me: true,
        client_address: "2001:db8::1".into(),
    };
    let st = St {
        service: service.clone(),
        registered_service: -4,
        from_new_login: true,
    };
    let pt = Pt {
        service: service.clone(),
        registered_service: i64::MAX,
        from_new_login: false,
        proxies: vec!["https://proxy.example.org/cb".into()],
    };
    let pgt = Pgt {
        principal: principal(),
        callback: "https://proxy.example.org/cb".into(),
        proxies: vec![],
    };
    let tst = Tst {
        subject: service,
        properties: vec![("warn".into(), "true".into())],
    };
    vec![
        ("tgt", body(TicketKind::Tgt, Payload::Tgt(tgt))),
        ("st", body(TicketKind::St, Payload::St(st))),
        ("pt", body(TicketKind::Pt, Payload::Pt(pt))),
        ("pgt", body(TicketKind::Pgt, Payload::Pgt(pgt))),
        ("tst", body(TicketKind::Tst, Payload::Tst(tst))),
    ]
}

/// A session with every field set, and a tombstone that arrives before its body.
pub(crate) fn entries() -> Vec<Entry> {
    let (_, tgt) = bodies().swap_remove(0);
    let mut full = Entry::bottom(tgt.key(), TicketKind::Tgt, tgt.hard_expiry);
    let visit = ServiceUse {
        stamp: NOW,
        ticket: id(TicketKind::St, 1, &[1]).as_str().to_owned(),
        url: "https://app.example.org/path".into(),
    };
    full.body = Some(Arc::from(tgt.encode()));
    full.last_used = NOW + 10;
    full.services = vec![
        (ServiceKey(5), visit.clone()),
        (ServiceKey(u64::MAX), visit),
    ];
    full.watermarks = vec![(ServiceKey(5), NOW)];
    full.destroyed = Some(DestroyReason::Operator);
    full.decided = Some(ClaimId([4; 16]));
    let mut tombstone = Entry::bottom(TicketKey([3; 16]), TicketKind::St, NOW);
    tombstone.destroyed = Some(DestroyReason::Logout);
    vec![full, tombstone]
}

/// At least one message of every variant of wire version 1; several where a variant holds an enum of its own.
pub(crate) fn messages() -> Vec<(&'static str, PeerMessage)> {
    let mut messages = fast_messages();
    messages.extend(stream_messages());
    messages.extend(bulk_messages());
    messages
}

fn fast_messages() -> Vec<(&'static str, PeerMessage)> {
    use PeerMessage as M;
    let key = TicketKey([6; 16]);
    let ballot = Ballot {
        round: 2,
        nonce: u64::MAX,
    };
    let claim = ClaimId([8; 16]);
    let body: Arc<[u8]> = Arc::from(bodies().swap_remove(1).1.encode());
    let ask = |body, ask| M::Ask {
        rpc: 300,
        key,
        body,
        ask,
    };
    let answer = |vote| M::Answer { rpc: 300, vote };
    let (sent, wall) = (1 << 40, NOW);
    vec![
        (
            "ping",
            M::Ping {
                sent,
                phase: Phase::Empty,
            },
        ),
        (
            "pong",
            M::Pong {
                sent,
                wall,
                phase: Phase::Ready,
            },
        ),
        (
            "store",
            M::Store {
                rpc: 1,
                body: Arc::clone(&body),
            },
        ),
        (
            "stored",
            M::Stored {
                rpc: 1,
                refused: None,
            },
        ),
        (
            "stored_refused",
            M::Stored {
                rpc: 1,
                refused: Some(VoteRefusal::Unwilling),
            },
        ),
        ("ask_open", ask(Some(body), VoteRequest::Open(claim))),
        ("ask_prepare", ask(None, VoteRequest::Prepare(ballot))),
        ("ask_accept", ask(None, VoteRequest::Accept(ballot, claim))),
        (
            "answer_value",
            answer(Vote::Value {
                claim,
                accepted: true,
            }),
        ),
        (
            "answer_promise",
            answer(Vote::Promise(
                Ballot { round: 1, nonce: 7 },
                Some((Ballot::default(), claim)),
            )),
        ),
        ("answer_accepted", answer(Vote::Accepted(ballot))),
        ("answer_outbid", answer(Vote::Outbid(ballot))),
        ("answer_decided", answer(Vote::Decided(claim, 1_500))),
        (
            "answer_refused",
            answer(Vote::Refused(VoteRefusal::NotInView)),
        ),
        (
            "decided",
            M::Decided {
                key,
                kind: TicketKind::Pt,
                hard_expiry: NOW,
                claim,
            },
        ),
        ("find", M::Find { rpc: 2, key }),
        (
            "found_nothing",
            M::Found {
                rpc: 2,
                entry: None,
            },
        ),
        (
            "found",
            M::Found {
                rpc: 2,
                entry: Some(entries().swap_remove(0)),
            },
        ),
        ("fenced", M::Fenced),
    ]
}

fn stream_messages() -> Vec<(&'static str, PeerMessage)> {
    use PeerMessage as M;
    let visits = entries().swap_remove(0).services;
    let services = vec![(TicketKey([1; 16]), visits)];
    vec![
        ("subscribe", M::Subscribe { nonce: 77, have: 0 }),
        (
            "stream_start",
            M::StreamStart {
                nonce: 77,
                next: 1,
                head: 250,
            },
        ),
        (
            "deltas",
            M::Deltas {
                first: 251,
                head: 70_000,
                entries: entries().into(),
            },
        ),
        (
            "deltas_ack",
            M::DeltasAck {
                applied: 65_535,
                services,
            },
        ),
    ]
}

fn bulk_messages() -> Vec<(&'static str, PeerMessage)> {
    use PeerMessage as M;
    let key = TicketKey([6; 16]);
    let shards =
        DigestComparison::Shards(5_000_000, (0..256u128).map(|shard| shard << 100).collect());
    let buckets = DigestComparison::Buckets(vec![(255, vec![(1, u128::MAX), (2, 3)]), (0, vec![])]);
    let pairs = DigestComparison::Entries(vec![(1, 5_983_333, vec![(key, 9)])]);
    let request = |digests| M::CompareRequest { rpc: 3, digests };
    let (shard, vector) = (255, vec![(member(1), 10), (member(2), 0)]);
    vec![
        (
            "shard_request",
            M::ShardRequest {
                rpc: 3,
                shard,
                after: Some(key),
                vector,
            },
        ),
        (
            "shard_part",
            M::ShardPart {
                rpc: 3,
                entries: Some(entries()),
                more: true,
            },
        ),
        (
            "shard_part_not_yet",
            M::ShardPart {
                rpc: 3,
                entries: None,
                more: false,
            },
        ),
        ("compare_shards", request(shards)),
        ("compare_buckets", request(buckets.clone())),
        ("compare_entries", request(pairs)),
        (
            "compare_reply",
            M::CompareReply {
                rpc: 3,
                digests: buckets,
            },
        ),
        (
            "entries_request",
            M::EntriesRequest {
                rpc: 4,
                keys: vec![key],
            },
        ),
        (
            "entries",
            M::Entries {
                rpc: 4,
                entries: entries(),
                covered: 3,
            },
        ),
        ("entries_taken", M::EntriesTaken { rpc: 4 }),
    ]
}

/// At least one message of every variant that wire version 2 added.
pub(crate) fn messages_v2() -> Vec<(&'static str, PeerMessage)> {
    use PeerMessage as M;
    let (key, last) = (TicketKey([6; 16]), TicketKey([7; 16]));
    let (shard, bucket) = (255, 5_983_333);
    let shard_cursor = ShardCursor { shard, bucket };
    let after = Some(key);
    let bucket_cursor = BucketCursor {
        shard,
        bucket,
        after,
    };
    let buckets = BucketDigests {
        cursor: shard_cursor,
        digests: vec![(bucket, u128::MAX), (bucket + 1, 3)],
        more: true,
    };
    let pairs = TicketDigests {
        cursor: bucket_cursor,
        digests: vec![(last, 9)],
        more: false,
    };
    let position = ReplicationPosition {
        vector: vec![(member(1), 70_000), (member(2), 0)],
        quiet_ms: 12_000,
    };
    let request = |query| M::RoundRequest { rpc: 5, query };
    let reply = |digests| M::RoundReply {
        rpc: 5,
        position: position.clone(),
        digests,
    };
    let shards = (0..256u128).map(|shard| shard << 100).collect();
    vec![
        ("round_request_shards", request(DigestQuery::Shards(bucket))),
        (
            "round_request_buckets",
            request(DigestQuery::Buckets(vec![shard_cursor])),
        ),
        (
            "round_request_pairs",
            request(DigestQuery::Pairs(vec![bucket_cursor])),
        ),
        (
            "round_request_states",
            request(DigestQuery::States(vec![key, last])),
        ),
        (
            "round_reply_shards",
            reply(DigestResponse::Shards(bucket, shards)),
        ),
        (
            "round_reply_buckets",
            reply(DigestResponse::Buckets(vec![buckets])),
        ),
        (
            "round_reply_pairs",
            reply(DigestResponse::Pairs(vec![pairs])),
        ),
        (
            "round_reply_states",
            reply(DigestResponse::States(vec![0, u128::MAX])),
        ),
        ("failures", failures()),
        ("journal", journal_report()),
        ("archive", archive_report()),
    ]
}

/// Returns the messages that wire version 4 has added.
pub(crate) fn messages_v4() -> Vec<(&'static str, PeerMessage)> {
    let key = TicketKey([6; 16]);
    let claim = ClaimId([7; 16]);
    let reply = |progress| PeerMessage::ClaimReply {
        rpc: 300,
        body: Some([1, 2, 3].into()),
        progress,
    };

    vec![
        (
            "claim_request",
            PeerMessage::ClaimRequest {
                rpc: 300,
                key,
                claim,
            },
        ),
        ("claim_undecided", reply(ClaimProgress::Undecided)),
        (
            "claim_opened",
            reply(ClaimProgress::Opened(Vote::Decided(claim, 9))),
        ),
        ("claim_chosen", reply(ClaimProgress::Chosen(claim))),
    ]
}

fn journal_report() -> PeerMessage {
    let (now, node) = (
        TicketTime::from_millis(1_795_000_000_000),
        NodeName::parse("cas2").unwrap(),
    );
    let contents = JournalContents {
        writer: Incarnation([1; 16]),
        roster: vec![Member {
            node: node.clone(),
            incarnation: Incarnation([2; 16]),
        }],
        written_at: now + 1,
        written_wall: now.to_wall_time(2),
    };
    let header = JournalHeader {
        contents: Some(contents),
        never_served: vec![Incarnation([3; 16])],
        serving_since: now,
        members: vec![node],
    };
    PeerMessage::Journal(Box::new(JournalReport {
        sequence: 300,
        stage: RestoreStage::Skipped,
        health: JournalHealth::Failed,
        confirmed: Some(7),
        offer: Some(RestoreOffer {
            header,
            policy: RestorePolicy::Discard,
            host_time: now.to_wall_time(3),
            uptime_ms: 900,
            ticket_time: Some(now + 4),
        }),
    }))
}

fn archive_report() -> PeerMessage {
    let now = TicketTime::from_millis(1_795_000_000_000);
    let member = Member {
        node: NodeName::parse("cas2").unwrap(),
        incarnation: Incarnation([2; 16]),
    };
    let journal = ArchivedJournal {
        contents: JournalContents {
            writer: Incarnation([1; 16]),
            roster: vec![member.clone()],
            written_at: now + 1,
            written_wall: now.to_wall_time(2),
        },
        stop: vec![member.clone()],
        state: ArchiveState::Restored,
        has_entries: true,
        is_complete: false,
        is_exposed: true,
        set_aside_at: now + 3,
    };

    PeerMessage::Archive(Box::new(ArchiveReport {
        version: 300,
        archive: Some(JournalArchive {
            journals: vec![journal],
            merged: vec![Incarnation([3; 16])],
            legacy_serving_since: now,
            stop: vec![member.clone()],
        }),
        is_durable: true,
        shifts: vec![(Incarnation([1; 16]), 7_200_000)],
        never_served: vec![Incarnation([4; 16])],
        pending: Some(PendingRestore {
            tickets: 9,
            written_wall: Some(now.to_wall_time(4)),
            since: now + 5,
            obstacle: RestoreObstacle::LostJournals(vec![member.node]),
        }),
        orders: vec![ArchiveOrder {
            writer: Incarnation([5; 16]),
            state: ArchiveState::Discarded,
        }],
        stopped_at: Some(7),
    }))
}

fn failures() -> PeerMessage {
    let counter = |user, count, forgiven, last| {
        let key = FailureKey {
            address: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 192, 0, 2, 7],
            user,
        };
        let counter_id = FailureCounterId {
            minute: minute_of(last),
            key,
            origin: Incarnation([1; 16]),
        };
        let value = FailureCount {
            count,
            forgiven,
            last,
        };
        (counter_id, value)
    };
    PeerMessage::Failures {
        counters: vec![
            counter(None, 300, 0, TicketTime::from_millis(1_795_000_059_999)),
            counter(
                Some([8; 16]),
                5,
                5,
                TicketTime::from_millis(1_795_000_060_000),
            ),
        ],
    }
}

pub(crate) fn hello() -> Hello {
    Hello {
        cluster: ClusterTag::from_name("demo"),
        node: node(1),
        incarnation: Incarnation([1; 16]),
        wire: VersionRange { min: 1, max: 2 },
        keys: vec![1, 0xffff_ffff],
        advertise: "node-1.example.org:8445".into(),
        phase: Phase::Bootstrapping,
    }
}

pub(crate) fn hello_responses() -> Vec<(&'static str, HelloResponse)> {
    let accepted = HelloAccepted {
        node: node(2),
        incarnation: Incarnation([2; 16]),
        wire: 1,
        advertise: "192.0.2.7:8445".into(),
        phase: Phase::Ready,
    };
    let in_use = HelloRefusal::NameInUse {
        address: "192.0.2.8:8445".into(),
    };
    let no_version = HelloRefusal::NoCommonVersion(VersionRange { min: 3, max: 4 });
    let refused = HelloResponse::Refused;
    vec![
        ("accepted", HelloResponse::Accepted(accepted)),
        ("other_cluster", refused(HelloRefusal::OtherCluster)),
        ("name_in_use", refused(in_use)),
        ("no_common_version", refused(no_version)),
        ("no_common_key", refused(HelloRefusal::NoCommonKey)),
        ("banned", refused(HelloRefusal::Banned)),
        ("not_your_name", refused(HelloRefusal::NameNotInCertificate)),
        ("yourself", refused(HelloRefusal::SelfConnection)),
        ("malformed", refused(HelloRefusal::Malformed)),
    ]
}
