//! Benchmarks encoding, decoding, joining, sealing, opening, signing and verifying, by batch size.
//!
//! Run with `cargo bench -p castor-proto --bench wire`. A batch is one envelope of new sessions
//! with ten attributes each. Results are per batch, not per session.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout
)]

use std::hint::black_box;
use std::sync::Arc;

use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::hello::ClusterTag;
use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::message::{Lane, PeerMessage};
use castor_proto::seal::aead;
use castor_proto::seal::sign::{self, SignatureDomain};
use castor_proto::seal::{
    ClusterKey, ExpectedHeader, KeyId, KeyRing, NodeSigner, OutgoingEnvelope, open_envelope,
    seal_envelope,
};
use castor_proto::ticket::{
    BodySummary, IdKeys, IdParts, Payload, Principal, Tgt, TicketBody, TicketId, TicketKind,
};
use castor_proto::time::{TicketTime, WallMs};
use castor_proto::version::CURRENT;
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, aead::AeadInOut as _};
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};

/// Sessions in a batch.
const BATCH_SIZES: [usize; 5] = [1, 8, 16, 64, 512];

fn node(name: &str) -> NodeName {
    NodeName::parse(name).unwrap()
}

fn body(sequence: u64) -> TicketBody {
    let keys = IdKeys {
        check: &[1; 32],
        tag: &[2; 32],
    };
    let parts = IdParts {
        kind: TicketKind::Tgt,
        sequence,
        random: "AbCdEfGhIjKlMnOpQrStUvWxYz0",
        nodes: &[&node("node-a")],
    };
    let user = format!("user{sequence:07}");
    let attribute = |index: u64| {
        (
            format!("attribute-{index}"),
            vec![format!("{user}@example.org")],
        )
    };
    TicketBody {
        id: TicketId::build(&parts, &keys),
        created: TicketTime::from_millis(1_800_000_000_000),
        hard_expiry: TicketTime::from_millis(1_800_028_800_000),
        idle_ms: 7_200_000,
        ancestors: Vec::new(),
        view: Vec::new(),
        key_id: 1,
        payload: Payload::Tgt(Tgt {
            principal: Principal {
                attributes: (0..10).map(attribute).collect(),
                id: user.clone(),
            },
            authenticated_at: TicketTime::from_millis(1_800_000_000_000),
            handler: "bench".into(),
            remember_me: false,
            client_address: "192.0.2.7".into(),
        }),
        fields: Default::default(),
    }
}

fn entry(sequence: u64) -> Entry {
    let body = body(sequence);
    let mut entry = Entry::bottom(body.key(), body.kind(), body.hard_expiry);
    entry.last_used = body.created;
    entry.body = Some(Arc::from(body.encode()));
    entry
}

fn batch(sessions: usize) -> Vec<PeerMessage> {
    let entries = (0..sessions as u64).map(entry).collect();
    let (first, head) = (1, sessions as u64);
    vec![PeerMessage::Deltas {
        first,
        head,
        entries,
    }]
}

fn tickets(criterion: &mut Criterion) {
    let (body, entry) = (body(7), entry(7));
    let bytes = body.encode();
    println!(
        "the body of a session with ten attributes: {} bytes",
        bytes.len()
    );
    criterion.bench_function("ticket/encode a session", |b| {
        b.iter(|| black_box(&body).encode())
    });
    criterion.bench_function("ticket/decode a session", |b| {
        b.iter(|| TicketBody::decode(black_box(&bytes)).unwrap());
    });
    criterion.bench_function("ticket/validate a session without copying it", |b| {
        b.iter(|| BodySummary::decode(black_box(&bytes)).unwrap());
    });
    criterion.bench_function("entry/join a new session", |b| {
        let bottom = Entry::bottom(entry.key, entry.kind, entry.hard_expiry);
        b.iter_batched_ref(
            || bottom.clone(),
            |stored| stored.join(black_box(&entry)),
            BatchSize::SmallInput,
        );
    });
    criterion.bench_function("entry/join an identical entry", |b| {
        let mut stored = entry.clone();
        b.iter(|| stored.join(black_box(&entry)));
    });
    criterion.bench_function("entry/digest of the state", |b| {
        b.iter(|| black_box(&entry).state_digest(&[3; 32]));
    });
}

fn batches(criterion: &mut Criterion) {
    for (operation, is_encode) in [("encode", true), ("decode", false)] {
        let mut group = criterion.benchmark_group(format!("batch/{operation}"));
        for sessions in BATCH_SIZES {
            let messages = batch(sessions);
            let bytes = codec::encode(&messages);
            group.throughput(Throughput::Elements(sessions as u64));
            group.bench_function(BenchmarkId::from_parameter(sessions), |b| {
                b.iter(|| {
                    if is_encode {
                        codec::encode(black_box(&messages)).len()
                    } else {
                        codec::decode::<Vec<PeerMessage>>(black_box(&bytes))
                            .unwrap()
                            .len()
                    }
                });
            });
        }
    }
}

fn envelopes(criterion: &mut Criterion) {
    let ring = KeyRing::new(
        None,
        ClusterKey::new(KeyId(1), [1; 32].into(), WallMs::ZERO),
        None,
    )
    .unwrap();
    let signer = NodeSigner::from_seed(&[2; 32]).unwrap();
    let (sender, receiver) = (node("node-a"), node("node-b"));
    let (cluster, incarnation) = (ClusterTag::from_name("bench"), Incarnation([4; 16]));
    let outgoing = OutgoingEnvelope {
        version: CURRENT,
        cluster,
        sender: &sender,
        incarnation,
        receiver: &receiver,
        lane: Lane::Stream,
        sequence: 16,
        nonce: [5; 24],
        link: &[0; 32],
        signed: true,
    };
    let expected = ExpectedHeader {
        cluster,
        sender: &sender,
        incarnation,
        receiver: &receiver,
        lane: Lane::Stream,
        link: &[0; 32],
    };
    let mut group = criterion.benchmark_group("envelope");
    for sessions in BATCH_SIZES {
        let payload = codec::encode(&batch(sessions));
        let sealed = seal_envelope(&ring, &signer, &outgoing, &payload).unwrap();
        group.throughput(Throughput::Bytes(payload.len() as u64));
        group.bench_function(BenchmarkId::new("seal and sign", sessions), |b| {
            b.iter(|| seal_envelope(&ring, &signer, &outgoing, black_box(&payload)).unwrap());
        });
        group.bench_function(BenchmarkId::new("verify and open", sessions), |b| {
            b.iter_batched(
                || sealed.clone(),
                |sealed| open_envelope(sealed, &ring, &signer.public_key(), &expected).unwrap(),
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
    let (digest, key) = ([6; 32], signer.public_key());
    let signature = signer.sign(SignatureDomain::Envelope, &digest).unwrap();
    criterion.bench_function("signature/sign, any batch size", |b| {
        b.iter(|| {
            signer
                .sign(SignatureDomain::Envelope, black_box(&digest))
                .unwrap()
        });
    });
    criterion.bench_function("signature/verify, any batch size", |b| {
        b.iter(|| {
            sign::verify(
                &key,
                SignatureDomain::Envelope,
                black_box(&digest),
                &signature,
            )
        });
    });
}

/// Compares our XChaCha20-Poly1305 with the `chacha20poly1305` crate.
fn ciphers(criterion: &mut Criterion) {
    let (key, nonce, header) = ([1; 32], [2; 24], [3; 120]);
    let reference = XChaCha20Poly1305::new(&key.into());
    let mut group = criterion.benchmark_group("cipher");
    for bytes in [200_usize, 500, 1_000, 2_000, 256 << 10] {
        let mut buffer = vec![4; bytes];
        group.throughput(Throughput::Bytes(bytes as u64));
        group.bench_function(BenchmarkId::new("castor", bytes), |b| {
            b.iter(|| aead::seal_in_place(&key, &nonce, &header, black_box(&mut buffer)).unwrap());
        });
        group.bench_function(BenchmarkId::new("chacha20poly1305", bytes), |b| {
            b.iter(|| {
                let buffer = black_box(buffer.as_mut_slice()).into();
                reference
                    .encrypt_inout_detached(&nonce.into(), &header, buffer)
                    .unwrap()
            });
        });
    }
    group.finish();
}

criterion_group!(benches, tickets, batches, envelopes, ciphers);
criterion_main!(benches);
