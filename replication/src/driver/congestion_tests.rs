//! Measures the effect of the congestion window's floor on slow and lossy paths. Two real QUIC
//! endpoints run in simulated time, with a flood on one stream and heartbeats on another.
//!
//! To print the measurements: `cargo test -p castor-replication congestion_tests -- --nocapture`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use castor_proto::ids::NodeName;
use quinn_proto::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, EndpointConfig,
    Event, ServerConfig, StreamEvent, StreamId,
};

use super::congestion::{FlooredCubicFactory, fixed_floor_controller};
use super::pki::CertificateAuthority;
use super::tls::{self, IdentityPem, NodeIdentity};
use super::{clock, quic};

/// Duration of a flood, in simulated time.
const FLOOD_DURATION: Duration = Duration::from_secs(10);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
struct PathParams {
    bytes_per_second: u64,
    queue_bytes: u64,
    delay: Duration,
    /// Random loss, per 1,000 datagrams.
    loss_per_mille: u64,
}

struct OneWayPath {
    params: PathParams,
    free_at: Instant,
    rng_state: u64,
    in_flight: VecDeque<(Instant, Vec<u8>)>,
    sent: u64,
    lost: u64,
}

impl OneWayPath {
    fn new(params: PathParams, start: Instant) -> Self {
        Self {
            params,
            free_at: start,
            rng_state: 1,
            in_flight: VecDeque::new(),
            sent: 0,
            lost: 0,
        }
    }

    fn transmit_time(&self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.params.bytes_per_second)
    }

    fn send(&mut self, now: Instant, datagram: Vec<u8>) {
        self.sent += 1;
        let backlog = self.free_at.saturating_duration_since(now);
        let queue_time = self.transmit_time(self.params.queue_bytes as usize);
        // A linear congruential generator is random enough, and the same in every run.
        self.rng_state = self
            .rng_state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        if backlog + self.transmit_time(datagram.len()) > queue_time
            || (self.rng_state >> 33) % 1_000 < self.params.loss_per_mille
        {
            self.lost += 1;
            return;
        }
        self.free_at = self.free_at.max(now) + self.transmit_time(datagram.len());
        self.in_flight
            .push_back((self.free_at + self.params.delay, datagram));
    }
}

struct TestEndpoint {
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
    remote: SocketAddr,
}

impl TestEndpoint {
    fn receive(&mut self, now: Instant, datagram: &[u8], out: &mut OneWayPath) {
        let mut response = Vec::new();
        let event = self.endpoint.handle(
            now,
            self.remote,
            None,
            None,
            BytesMut::from(datagram),
            &mut response,
        );
        match event {
            Some(DatagramEvent::NewConnection(incoming)) => {
                let accepted = self.endpoint.accept(incoming, now, &mut response, None);
                self.connection = Some(accepted.ok().unwrap());
            }
            Some(DatagramEvent::ConnectionEvent(_, event)) => {
                if let Some((_, connection)) = &mut self.connection {
                    connection.handle_event(event);
                }
            }
            Some(DatagramEvent::Response(transmit)) => {
                out.send(now, response[..transmit.size].to_vec());
            }
            None => {}
        }
    }

    fn drive(&mut self, now: Instant, out: &mut OneWayPath) {
        let Some((handle, connection)) = &mut self.connection else {
            return;
        };
        if connection.poll_timeout().is_some_and(|at| at <= now) {
            connection.handle_timeout(now);
        }
        let mut datagram = Vec::new();
        loop {
            while let Some(event) = connection.poll_endpoint_events() {
                if let Some(event) = self.endpoint.handle_event(*handle, event) {
                    connection.handle_event(event);
                }
            }
            datagram.clear();
            let Some(transmit) = connection.poll_transmit(now, 1, &mut datagram) else {
                return;
            };
            out.send(now, datagram[..transmit.size].to_vec());
        }
    }

    fn next_timeout(&mut self) -> Option<Instant> {
        let (_, connection) = self.connection.as_mut()?;
        connection.poll_timeout()
    }
}

#[derive(Debug)]
struct Measurement {
    /// Bytes of the flood that arrive, per second.
    bytes_per_second: u64,
    /// Lost datagrams, in percent.
    loss_percent: u64,
    /// Time from writing a heartbeat to reading it.
    heartbeat_delays: Vec<Duration>,
}

impl Measurement {
    /// The heartbeat delay at this percentile.
    fn heartbeat_percentile(&self, percentile: usize) -> Duration {
        self.heartbeat_delays[(self.heartbeat_delays.len() - 1) * percentile / 100]
    }

    /// Heartbeats that came so late that the peer would be suspected.
    fn late_heartbeats(&self) -> usize {
        let late = |beat: &&Duration| **beat > Duration::from_millis(750);
        self.heartbeat_delays.iter().filter(late).count()
    }
}

fn configs(factory: Arc<dyn ControllerFactory + Send + Sync>) -> (ClientConfig, ServerConfig) {
    let now = clock::wall_ms();
    let ca = CertificateAuthority::create("blue", now, 30).unwrap();
    let identity = |name: &str| {
        let name = NodeName::parse(name).unwrap();
        let pem = ca.issue_node(&name, now, 30).unwrap();
        let files = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: ca.certificate_pem().as_bytes(),
        };
        NodeIdentity::from_pem(&files, "blue", &name, now).unwrap()
    };
    let provider = tls::provider();
    let mut client = quic::client_config(&identity("a"), &provider).unwrap();
    let mut transport = quic::transport_config();
    transport.congestion_controller_factory(factory);
    client.transport_config(Arc::new(transport));
    let server = quic::server_config(&identity("b"), &provider).unwrap();
    (client, server)
}

/// Floods a path while sending heartbeats.
fn measure(params: PathParams, factory: Arc<dyn ControllerFactory + Send + Sync>) -> Measurement {
    let (client, server) = configs(factory);
    let start = clock::instant().into_std();
    let [addr_a, addr_b]: [SocketAddr; 2] =
        [([127, 0, 0, 1], 1).into(), ([127, 0, 0, 1], 2).into()];
    let config = Arc::new(EndpointConfig::default());
    let mut a = TestEndpoint {
        endpoint: Endpoint::new(Arc::clone(&config), None, true, Some([1; 32])),
        connection: None,
        remote: addr_b,
    };
    let mut b = TestEndpoint {
        endpoint: Endpoint::new(config, Some(Arc::new(server)), true, Some([2; 32])),
        connection: None,
        remote: addr_a,
    };
    a.connection = Some(
        a.endpoint
            .connect(start, client, addr_b, "b.node.blue.castor.internal")
            .unwrap(),
    );
    let [mut forward, mut reverse] = [
        OneWayPath::new(params, start),
        OneWayPath::new(params, start),
    ];
    let mut now = start;
    let mut traffic = Traffic::new(start);
    while now < start + FLOOD_DURATION {
        traffic.write(now, &mut a);
        a.drive(now, &mut forward);
        b.drive(now, &mut reverse);
        traffic.read(now, &mut b);
        b.drive(now, &mut reverse);
        let timeouts = [a.next_timeout(), b.next_timeout(), Some(traffic.next_beat)];
        let arrivals = [&forward, &reverse].map(|path| path.in_flight.front().map(|(at, _)| *at));
        let next = timeouts
            .into_iter()
            .chain(arrivals)
            .flatten()
            .min()
            .unwrap();
        now = next.max(now + Duration::from_micros(1));
        while let Some((_, datagram)) = forward.in_flight.pop_front_if(|(at, _)| *at <= now) {
            b.receive(now, &datagram, &mut reverse);
        }
        while let Some((_, datagram)) = reverse.in_flight.pop_front_if(|(at, _)| *at <= now) {
            a.receive(now, &datagram, &mut forward);
        }
    }
    traffic.heartbeat_delays.sort_unstable();
    Measurement {
        bytes_per_second: traffic.bytes_read / FLOOD_DURATION.as_secs(),
        loss_percent: forward.lost * 100 / forward.sent,
        heartbeat_delays: traffic.heartbeat_delays,
    }
}

/// The flood and the heartbeats, written at one end and read at the other.
struct Traffic {
    start: Instant,
    next_beat: Instant,
    flood: Option<StreamId>,
    beat: Option<StreamId>,
    bytes_read: u64,
    heartbeat_delays: Vec<Duration>,
    partial: Vec<u8>,
}

impl Traffic {
    fn new(start: Instant) -> Self {
        Self {
            start,
            next_beat: start + HEARTBEAT_INTERVAL,
            flood: None,
            beat: None,
            bytes_read: 0,
            heartbeat_delays: Vec::new(),
            partial: Vec::new(),
        }
    }

    fn write(&mut self, now: Instant, side: &mut TestEndpoint) {
        let Some((_, connection)) = &mut side.connection else {
            return;
        };
        while let Some(event) = connection.poll() {
            assert!(!matches!(event, Event::ConnectionLost { .. }), "{event:?}");
        }
        if connection.is_handshaking() {
            return;
        }
        if self.flood.is_none() {
            self.flood = connection.streams().open(Dir::Uni);
            self.beat = connection.streams().open(Dir::Uni);
        }
        let (Some(flood), Some(beat)) = (self.flood, self.beat) else {
            return;
        };
        // The priority that the lanes have.
        let _ = connection.send_stream(beat).set_priority(2);
        if now >= self.next_beat {
            let at = now.duration_since(self.start).as_micros() as u64;
            let _ = connection.send_stream(beat).write(&at.to_le_bytes());
            self.next_beat = now + HEARTBEAT_INTERVAL;
        }
        let chunk = vec![7; 64 << 10];
        // Fill the stream's window of 1 MiB.
        while connection
            .send_stream(flood)
            .write(&chunk)
            .is_ok_and(|n| n == chunk.len())
        {}
    }

    fn read(&mut self, now: Instant, side: &mut TestEndpoint) {
        let Some((_, connection)) = &mut side.connection else {
            return;
        };
        while let Some(event) = connection.poll() {
            assert!(!matches!(event, Event::ConnectionLost { .. }), "{event:?}");
            if let Event::Stream(StreamEvent::Opened { dir }) = event {
                while connection.streams().accept(dir).is_some() {}
            }
        }
        for stream in [self.flood, self.beat].into_iter().flatten() {
            let mut receiving = connection.recv_stream(stream);
            let Ok(mut chunks) = receiving.read(true) else {
                continue;
            };
            while let Ok(Some(chunk)) = chunks.next(usize::MAX) {
                if Some(stream) == self.flood {
                    self.bytes_read += chunk.bytes.len() as u64;
                } else {
                    self.partial.extend_from_slice(&chunk.bytes);
                }
            }
            let _ = chunks.finalize();
        }
        while let Some((stamp, rest)) = self.partial.split_first_chunk::<8>() {
            let sent = self.start + Duration::from_micros(u64::from_le_bytes(*stamp));
            self.heartbeat_delays.push(now.duration_since(sent));
            self.partial = rest.to_vec();
        }
    }
}

/// Builds a controller whose floor is never lowered.
struct FixedFloorFactory;

impl ControllerFactory for FixedFloorFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        fixed_floor_controller(now, mtu)
    }
}

fn compare(label: &str, params: PathParams) -> [Measurement; 3] {
    let cubic = measure(params, Arc::new(CubicConfig::default()));
    let fixed = measure(params, Arc::new(FixedFloorFactory));
    let floored = measure(params, Arc::new(FlooredCubicFactory::default()));
    for (name, measured) in [
        ("Cubic", &cubic),
        ("fixed floor", &fixed),
        ("floor", &floored),
    ] {
        println!(
            "{label}, {name}: {} KiB/s, {} % lost, heartbeats p50 {} ms, p99 {} ms, {} of {} late",
            measured.bytes_per_second >> 10,
            measured.loss_percent,
            measured.heartbeat_percentile(50).as_millis(),
            measured.heartbeat_percentile(99).as_millis(),
            measured.late_heartbeats(),
            measured.heartbeat_delays.len(),
        );
    }
    [cubic, fixed, floored]
}

const SLOW_PATH: PathParams = PathParams {
    bytes_per_second: 125_000,
    queue_bytes: 16 << 10,
    delay: Duration::from_millis(10),
    loss_per_mille: 0,
};

#[test]
fn heartbeats_survive_flood_on_slow_path_with_short_queue() {
    let [cubic, fixed, floored] = compare("1 Mbit/s, queue 16 KiB", SLOW_PATH);
    assert!(
        fixed.loss_percent > 40,
        "the link is not congested: {fixed:?}"
    );
    assert!(floored.loss_percent < 25, "{floored:?}");
    assert!(
        floored.late_heartbeats() <= cubic.late_heartbeats() + 2,
        "{floored:?}"
    );
    assert!(floored.bytes_per_second * 10 > 8 * cubic.bytes_per_second);
}

#[test]
fn floor_is_no_worse_than_cubic_on_slow_path_with_long_queue() {
    let params = PathParams {
        queue_bytes: 64 << 10,
        ..SLOW_PATH
    };
    let [cubic, _, floored] = compare("1 Mbit/s, queue 64 KiB", params);
    assert!(floored.loss_percent < 25, "{floored:?}");
    assert!(
        floored.late_heartbeats() <= cubic.late_heartbeats() + 2,
        "{floored:?}"
    );
}

#[test]
fn floor_keeps_throughput_with_five_percent_loss() {
    let params = PathParams {
        bytes_per_second: 2_500_000,
        queue_bytes: 256 << 10,
        delay: Duration::from_millis(50),
        loss_per_mille: 50,
    };
    let [cubic, _, floored] = compare("20 Mbit/s, 5 % lost", params);
    assert!(
        floored.bytes_per_second > 4 * cubic.bytes_per_second,
        "{floored:?}"
    );
}
