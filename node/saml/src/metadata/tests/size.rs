//! Measures the time and memory needed to parse a federation.
//!
//! `cargo test -p castor-saml --release metadata::tests::size -- --ignored --nocapture`

use super::trust_unsigned;
use crate::binding::POST;
use crate::metadata::identity_provider::write_key_descriptor;
use crate::metadata::{METADATA, TrustPolicy, parse_metadata};
use crate::namespace::PROTOCOL;
use crate::signature::sign;
use crate::testdata::{idp_credential, sp_certificate};
use crate::xml::{CanonicalXml, XmlWriter};

/// Returns the current (`VmRSS`) or peak (`VmHWM`) memory use of this process.
fn memory_mib(name: &str) -> i64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    let number = line.split_whitespace().nth(1).unwrap();
    number.parse::<i64>().unwrap() / 1024
}

fn write_sp(writer: &mut XmlWriter, id: &str) {
    writer.element(METADATA, "EntityDescriptor", [("entityID", id)], |entity| {
        let protocol = [("protocolSupportEnumeration", PROTOCOL.uri)];
        entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
            write_key_descriptor(role, "signing", &sp_certificate(), &[]);
            for index in 0..8 {
                let (index, url) = (index.to_string(), format!("{id}/acs/{index}"));
                let consumer = [("Binding", POST), ("Location", &url), ("index", &index)];
                role.text("\n        ");
                role.leaf(METADATA, "AssertionConsumerService", consumer, "");
            }
        });
    });
}

#[test]
#[ignore = "benchmark; needs a release build"]
#[expect(
    clippy::disallowed_methods,
    reason = "the benchmark measures real time"
)]
fn federation_parses_in_bounded_memory() {
    let unsigned = CanonicalXml::write(METADATA, "EntitiesDescriptor", [("ID", "_1")], |root| {
        (0..5_000).for_each(|n| write_sp(root, &format!("https://sp{n}.example.org")));
    });
    let text = sign(unsigned, &idp_credential()).unwrap().into_text();
    let trust = TrustPolicy {
        certificates: Some(&[idp_credential().certificate().clone()]),
        ..trust_unsigned()
    };
    // Reset the peak.
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let before = memory_mib("VmRSS");
    let start = std::time::Instant::now();
    let metadata = parse_metadata(text.as_bytes(), &trust, |id| id.starts_with("https://sp77"));
    let time = start.elapsed();
    let peak = memory_mib("VmHWM") - before;
    let after = memory_mib("VmRSS") - before;
    let size = text.len() / 1_000_000;
    println!("{size} MB in {time:?}, peak {peak} MiB, retained {after} MiB");
    assert_eq!(metadata.unwrap().entities.len(), 11);
    assert!(peak < 20 && after < 10);
}
