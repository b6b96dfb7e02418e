//! Benchmarks writing a response with one signed assertion: `cargo bench -p castor-saml`.
//!
//! The response has 5.5 kB, which is typical for a dozen attributes. The benchmark measures CPU
//! time, so other processes do not affect it.

#![allow(clippy::unwrap_used)]

use std::hint::black_box;
use std::time::Duration;

use castor_saml::keys::SamlCredential;
use castor_saml::message::{
    Assertion, AuthnResponse, MessageHeader, NameId, ResponseProtection, SamlAttribute,
    SamlAttributeValue, SamlStatus,
};
use castor_saml::signature::{Sha1Policy, verify};
use castor_saml::xml::{XmlLimits, parse};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use jiff::Timestamp;
use rustix::time::{ClockId, clock_gettime};

fn response() -> AuthnResponse {
    let attribute = |number: u32| SamlAttribute {
        name: format!("urn:oid:1.3.6.1.4.1.5923.1.1.1.{number}"),
        name_format: Some("urn:oasis:names:tc:SAML:2.0:attrname-format:uri".to_owned()),
        friendly_name: Some(format!("attribute{number}")),
        values: vec![SamlAttributeValue::Text(format!(
            "member{number}@example.org"
        ))],
    };
    AuthnResponse {
        header: MessageHeader {
            id: "_1".to_owned(),
            issue_instant: Timestamp::UNIX_EPOCH,
            destination: Some("https://app.example.org/acs".to_owned()),
            issuer: "https://sso.example.org/idp".to_owned(),
        },
        in_response_to: Some("_0".to_owned()),
        status: SamlStatus::SUCCESS,
        assertion: Some(Assertion {
            id: "_2".to_owned(),
            in_response_to: Some("_0".to_owned()),
            name_id: NameId {
                value: "alice".to_owned(),
                ..NameId::default()
            },
            not_before: Timestamp::UNIX_EPOCH,
            not_on_or_after: Timestamp::UNIX_EPOCH,
            audiences: vec!["https://app.example.org/sp".to_owned()],
            authn_instant: Timestamp::UNIX_EPOCH,
            authn_context: "urn:oasis:names:tc:SAML:2.0:ac:classes:Password".to_owned(),
            session_index: Some("_3".to_owned()),
            session_not_on_or_after: None,
            attributes: (1..=9).map(attribute).collect(),
        }),
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

fn measure<T>(iterations: u64, mut work: impl FnMut() -> T) -> Duration {
    let start = thread_cpu_time();
    for _ in 0..iterations {
        black_box(work());
    }
    thread_cpu_time() - start
}

fn bench(criterion: &mut Criterion) {
    let sample = |name| {
        std::fs::read_to_string(format!("{}/testdata/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    };
    let mut group = criterion.benchmark_group("saml");
    for (key, algorithm) in [("idp", "rsa-2048"), ("ec", "ecdsa-p256")] {
        let credential =
            SamlCredential::from_pem(&sample(format!("{key}.key")), &sample(format!("{key}.crt")))
                .unwrap();
        let assertion_only = ResponseProtection {
            sign_assertion: Some(&credential),
            ..ResponseProtection::default()
        };
        let both = ResponseProtection {
            sign_response: Some(&credential),
            ..assertion_only
        };
        let response = response();
        let signed = response.write(both).unwrap().into_text();
        let length = response.write(assertion_only).unwrap().text().len();
        let certificates = [credential.certificate().clone()];
        group.throughput(Throughput::Elements(1));
        let name = format!("sign/{algorithm}/{length}-bytes");
        group.bench_function(name, |b| {
            b.iter_custom(|iterations| {
                measure(iterations, || response.write(assertion_only).unwrap())
            });
        });
        let name = format!("verify/{algorithm}/{}-bytes", signed.len());
        group.bench_function(name, |b| {
            b.iter_custom(|iterations| {
                measure(iterations, || {
                    let root = parse(signed.as_bytes(), &XmlLimits::MESSAGE).unwrap();
                    verify(&root, &certificates, Sha1Policy::Deny).unwrap();
                })
            });
        });
    }
}

criterion_group!(benches, bench);
criterion_main!(benches);
