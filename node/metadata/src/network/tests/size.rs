//! Measures the time and memory needed to fetch and load a federation of 12,000 entities.
//!
//! Run it with `make bench-federation`.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::keys::Certificate;
use castor_saml::xml::{CanonicalXml, Namespace, XmlWriter};
use rustix::time::{ClockId, clock_gettime};

use super::*;
use crate::entity::SpEntity;

/// Uses the same allocator as the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
const UI: Namespace = Namespace::new("mdui", "urn:oasis:names:tc:SAML:metadata:ui");
const SIGNATURE: Namespace = Namespace::new("ds", "http://www.w3.org/2000/09/xmldsig#");
const ENTITY_COUNT: usize = 12_000;
/// The remaining entities are IdPs.
const SP_COUNT: usize = 5_500;

/// Randomizes the key and the signature, so that the entities compress realistically.
fn unique_certificate(number: usize) -> String {
    let certificate = Certificate::parse(OTHER_SIGNER.1).unwrap().to_base64();
    let mut der = STANDARD.decode(certificate).unwrap();
    let mut noise = blake3::Hasher::new()
        .update(&number.to_le_bytes())
        .finalize_xof();
    let key = der
        .windows(4)
        .position(|window| window[..3] == [2, 0x82, 1]);
    // Keep the sign byte and the first byte of the modulus, which determine the key size.
    let key = key.unwrap() + 6;
    noise.fill(&mut der[key..key + 240]);
    let end = der.len();
    noise.fill(&mut der[end - 256..]);
    STANDARD.encode(der)
}

fn write_entity(group: &mut XmlWriter, number: usize) {
    let id = format!("https://{number}.example.org/saml");
    let is_sp = number * SP_COUNT % ENTITY_COUNT < SP_COUNT;
    let (role, endpoint) = if is_sp {
        ("SPSSODescriptor", "AssertionConsumerService")
    } else {
        ("IDPSSODescriptor", "SingleSignOnService")
    };
    let certificate = unique_certificate(number);
    group.element(
        METADATA,
        "EntityDescriptor",
        [("entityID", &*id)],
        |entity| {
            let protocol = [(
                "protocolSupportEnumeration",
                "urn:oasis:names:tc:SAML:2.0:protocol",
            )];
            entity.element(METADATA, role, protocol, |role| {
                role.element(METADATA, "Extensions", [], |extensions| {
                    extensions.element(UI, "UIInfo", [], |info| {
                        info.leaf(UI, "DisplayName", [], &format!("Application {number}"));
                        let text = format!("What number {number} is for. ");
                        info.leaf(UI, "Description", [], &text.repeat(65));
                    });
                });
                for usage in ["signing", "encryption"] {
                    role.element(METADATA, "KeyDescriptor", [("use", usage)], |key| {
                        key.element(SIGNATURE, "KeyInfo", [], |info| {
                            info.element(SIGNATURE, "X509Data", [], |data| {
                                data.leaf(SIGNATURE, "X509Certificate", [], &certificate);
                            });
                        });
                    });
                }
                for index in 0..4 {
                    let (index, url) = (index.to_string(), format!("{id}/{index}"));
                    let post = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
                    let attributes = [("Binding", post), ("Location", &url), ("index", &index)];
                    role.leaf(METADATA, endpoint, attributes, "");
                }
            });
            let text = format!("People who help at number {number}. ");
            entity.leaf(METADATA, "ContactPerson", [], &text.repeat(50));
        },
    );
}

/// Runs in a separate process, because it needs a lot of memory.
#[test]
#[ignore = "run as a subprocess by the benchmark below"]
fn write_a_federation() {
    let Some(folder) = std::env::var_os("FEDERATION") else {
        return;
    };
    for (days, name) in [(5, "1.xml"), (6, "2.xml")] {
        let until = (now() + SignedDuration::from_hours(24 * days)).to_string();
        let attributes = [("ID", "_1"), ("validUntil", &*until)];
        let xml = CanonicalXml::write(METADATA, "EntitiesDescriptor", attributes, |group| {
            (0..ENTITY_COUNT).for_each(|number| write_entity(group, number));
        });
        std::fs::write(Path::new(&folder).join(name), sign_metadata(xml, SIGNER)).unwrap();
    }
}

/// Streams the two generated files without loading them into memory.
async fn serve_files(folder: std::path::PathBuf) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for name in ["1.xml", "2.xml"] {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.read_u8().await.unwrap() != b'\n' {}
            let mut file = File::open(folder.join(name)).unwrap();
            let length = file.metadata().unwrap().len();
            let head = format!("HTTP/1.1 200 x\r\nContent-Length: {length}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            let mut part = vec![0; 1 << 16];
            loop {
                let read = std::io::Read::read(&mut file, &mut part).unwrap();
                if read == 0 {
                    break;
                }
                stream.write_all(&part[..read]).await.unwrap();
            }
            // Wait until the client has read everything.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    port
}

/// Returns the current (`VmRSS`) or peak (`VmHWM`) memory use of this process.
fn memory_mib(name: &str) -> i64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    let number = line.split_whitespace().nth(1).unwrap();
    number.parse::<i64>().unwrap() / 1024
}

/// Returns `VmRSS` after three seconds. The allocator releases memory after a second, but only when
/// it is called.
async fn settled_memory() -> i64 {
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        drop(std::hint::black_box(vec![1_u8; 1 << 20]));
    }
    memory_mib("VmRSS")
}

fn cpu_time_ms() -> i64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "benchmark; needs a release build"]
async fn a_large_federation_stays_within_time_and_memory() {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["write_a_federation", "--ignored"])
        .env("FEDERATION", folder.path())
        .output();
    assert!(output.unwrap().status.success());
    let size = std::fs::metadata(folder.path().join("1.xml")).unwrap();
    println!("{} MB", size.len() / 1_000_000);
    let port = serve_files(folder.path().to_owned()).await;
    let location = format!("http://127.0.0.1:{port}/all.xml");
    let definitions = [definition(
        1,
        "https://.*",
        &location,
        signer_settings(folder.path()),
    )];
    let node = TestCluster::new("test", 1).start("n1", folder.path()).await;
    node.wait_until_ready().await;
    let idp = TestResolver::new(node, None, Some(LOOPBACK));
    idp.services.replace(snapshot(&definitions));
    // Disable huge pages, as `castor serve` does.
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    let (before, mut measurements) = (memory_mib("VmRSS"), Vec::new());
    for time in [now(), now() + minutes(61)] {
        // Reset the peak.
        std::fs::write("/proc/self/clear_refs", "5").unwrap();
        let start = cpu_time_ms();
        idp.resolver.fetch_due(&idp.services, time).await;
        let fetched = cpu_time_ms();
        idp.resolver.refresh(&idp.services, time);
        let loaded = cpu_time_ms();
        let peak = memory_mib("VmHWM") - before;
        idp.resolver.0.feeds.load().values().for_each(|state| {
            let entities = state.entities.values().flatten();
            assert_eq!(entities.flat_map(SpEntity::provider).count(), SP_COUNT);
        });
        let lookup_us = (cpu_time_ms() - loaded) * 1000 / SP_COUNT as i64;
        let retained = settled_memory().await - before;
        println!(
            "{} ms to fetch it, {} ms to read it on each node, {peak} MiB at most, {retained} MiB afterwards, \
             {lookup_us} µs for a service that is not in the cache",
            fetched - start,
            loaded - fetched,
        );
        measurements.push((loaded - start, peak, retained));
    }
    let entries = CachedMetadata::list(&idp.node.documents.versions().read());
    let text = entries[0].load_text(idp.node.documents.versions()).unwrap();
    let compressed = entries[0]
        .load_compressed(idp.node.documents.versions())
        .unwrap();
    let [text, compressed] = [text, compressed].map(|bytes| bytes.len() / 1_000);
    println!("the extract has {text} kB, and {compressed} kB compressed");
    for (ms, peak, retained) in measurements {
        assert!(ms <= 3_000 && peak <= 150 && retained <= 40);
    }
}
