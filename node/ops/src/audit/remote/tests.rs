//! Tests of the way to a collector: nothing is lost while it, or the node, restarts.

use std::io::{BufRead as _, BufReader, Read as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use prometheus::Registry;
use socket2::{Domain, Socket, Type};

use super::*;
use crate::audit::{Action, Audit, Event, NodeAddress, start_with};
use castor_config::types::{AuditOutput, HostPort, SyslogTarget};
use castor_util::clock::Clock;

fn config(address: SocketAddr) -> castor_config::Audit {
    let mut config = castor_config::Config::defaults().unwrap().audit;
    config.output = AuditOutput::Syslog;
    config.syslog = SyslogTarget::Tcp(host_and_port(address));
    config
}

fn host_and_port(address: SocketAddr) -> HostPort {
    HostPort {
        host: address.ip().to_string(),
        port: address.port(),
    }
}

fn started(config: &castor_config::Audit, file: &Path) -> Audit {
    let place = NodeAddress {
        node: "cas1".to_owned(),
        server: None,
    };
    let (clock, registry) = (Clock::system(), Registry::new());
    start_with(config, Some(file.to_owned()), place, clock, &registry).unwrap()
}

fn record(audit: &Audit, people: std::ops::Range<usize>) {
    for number in people {
        audit.record(&Event {
            action: Action::AuthenticationSuccess,
            who: Some(format!("user{number}")),
            what: "file: accepted".to_owned(),
            client: None,
            request: None,
        });
    }
}

/// The next message, and the person in it.
fn next(stream: &mut BufReader<TcpStream>) -> (String, String) {
    let mut length = Vec::new();
    stream.read_until(b' ', &mut length).unwrap();
    let length = std::str::from_utf8(&length).unwrap().trim();
    let length = length.parse().unwrap_or_else(|_| panic!("{length:?}"));
    let mut message = vec![0; length];
    stream.read_exact(&mut message).unwrap();
    let message = String::from_utf8(message).unwrap();
    let json = &message[message.find('{').unwrap()..];
    let event: Value = serde_json::from_str(json).unwrap();
    let person = event["who"].as_str().unwrap().to_owned();
    (message, person)
}

/// An address at which no collector listens yet, and that nobody else can take meanwhile.
fn reserved() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    socket.bind(&any.into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

fn accepted(collector: &TcpListener) -> BufReader<TcpStream> {
    let (stream, _) = collector.accept().unwrap();
    let limit = Some(Duration::from_secs(20));
    stream.set_read_timeout(limit).unwrap();
    BufReader::new(stream)
}

/// The people of this many messages, in order.
fn people(stream: &mut BufReader<TcpStream>, count: usize) -> Vec<String> {
    (0..count).map(|_| next(stream).1).collect()
}

fn users(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| format!("user{number}")).collect()
}

#[test]
fn no_event_is_lost_while_the_collector_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = collector.local_addr().unwrap();
    let audit = started(&config(address), &folder.path().join("waiting"));
    record(&audit, 0..3);
    let mut stream = accepted(&collector);
    let (first, person) = next(&mut stream);
    assert!(first.starts_with("<86>1 2") && person == "user0", "{first}");
    let head = " cas1 castor ";
    let data = " AUTHENTICATION_SUCCESS [meta sequenceId=\"1\"] {\"who\":";
    assert!(first.contains(head) && first.contains(data), "{first}");
    assert_eq!(people(&mut stream, 2), users(1..3));
    drop((stream, collector));
    record(&audit, 3..6);
    audit.flush(Duration::from_secs(10));
    let collector = TcpListener::bind(address).unwrap();
    let mut stream = accepted(&collector);
    // Nobody knows whether the collector had stored the first three.
    let (again, person) = next(&mut stream);
    assert!(again.contains("sequenceId=\"1\"") && person == "user0");
    assert_eq!(people(&mut stream, 5), users(1..6));
}

#[test]
fn events_outlast_a_restart_of_the_node_without_a_collector() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("waiting");
    let (_absent, address) = reserved();
    let audit = started(&config(address), &file);
    record(&audit, 0..3);
    audit.flush(Duration::from_secs(10));
    drop(audit);
    assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 3);
    // Another port: the sender of the first run may still try the old one, which a stopped process would not.
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let audit = started(&config(collector.local_addr().unwrap()), &file);
    record(&audit, 3..4);
    let mut stream = accepted(&collector);
    assert_eq!(people(&mut stream, 4), users(0..4));
    audit.flush(Duration::from_secs(10));
    assert!(!file.exists(), "the events would come twice");
}

#[test]
fn the_spool_file_outlasts_an_output_that_has_no_successor() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("waiting");
    let (_absent, address) = reserved();
    let peer = Peer {
        place: host_and_port(address),
        tls: None,
        host: "cas1".to_owned(),
    };
    let gauge = IntGauge::new("waiting", "Events that wait.").unwrap();
    let remote = Remote::start(peer, 10, gauge, (Some(file.clone()), &[])).unwrap();
    remote.push("{}").unwrap();
    remote.settle(Duration::ZERO);
    drop(remote.finish(Duration::from_secs(10)));
    assert_eq!(left_in(&file), ["{}"]);
}

#[test]
fn another_output_gets_what_an_absent_collector_has_not_taken() {
    let folder = tempfile::tempdir().unwrap();
    let (_absent, address) = reserved();
    let mut config = config(address);
    let spool = folder.path().join("waiting");
    let audit = started(&config, &spool);
    record(&audit, 0..3);
    audit.flush(Duration::from_secs(10));
    assert!(spool.exists());
    let log = folder.path().join("audit.log");
    config.output = AuditOutput::File;
    config.file = Some("/nonexistent/audit.log".into());
    let says = audit.change(&config).unwrap_err().to_string();
    assert!(says.starts_with("audit.file: "), "{says}");
    record(&audit, 3..5);
    config.file = Some(log.clone());
    audit.change(&config).unwrap();
    record(&audit, 5..7);
    audit.flush(Duration::from_secs(10));
    let written = std::fs::read_to_string(log).unwrap();
    let written = written.lines().map(|line| {
        let event: Value = serde_json::from_str(line).unwrap();
        event["who"].as_str().unwrap().to_owned()
    });
    assert_eq!(written.collect::<Vec<_>>(), users(0..7));
    assert!(!spool.exists(), "the next start would send them again");
}
