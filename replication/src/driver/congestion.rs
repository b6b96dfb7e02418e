//! Congestion control for links: CUBIC with a floor under the window.
//!
//! CUBIC treats every lost packet as congestion and shrinks its window, down to two packets. A link
//! between nodes carries little traffic, so its window hardly grows back. With 5% random loss,
//! claims would wait for the window rather than for the network. Traffic below the floor is too
//! small to flood a network.
//!
//! The exception is a slow path, which drops whatever does not fit into its queue. The floor is
//! therefore lowered when the loss is far above what a bad path loses at random.
//! `congestion_tests.rs` measures both cases.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::RttEstimator;
use quinn_proto::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};

/// The initial and highest floor (128 KiB). At 10 Mbit/s this is a tenth of a second of traffic;
/// with a round trip of 200 ms it allows 5 Mbit/s.
pub(super) const MAX_FLOOR_BYTES: u64 = 128 << 10;

/// The floor never falls below this many packets.
const MIN_FLOOR_PACKETS: u64 = 4;

/// The floor is adjusted each time this many packets have been acknowledged or lost.
const SAMPLE_PACKETS: u64 = 32;

/// The floor is halved when more than one packet in this many is lost.
const HIGH_LOSS_ONE_IN: u64 = 4;

/// The floor grows by one packet when fewer than one in this many is lost.
const LOW_LOSS_ONE_IN: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct FlooredCubicFactory {
    cubic: Arc<CubicConfig>,
}

impl ControllerFactory for FlooredCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let inner = Cubic::new(Arc::clone(&self.cubic), now, mtu);
        let floor = WindowFloor::new(mtu);
        Box::new(FlooredCubic { inner, floor })
    }
}

#[derive(Debug, Clone)]
struct WindowFloor {
    mtu: u64,
    bytes: u64,
    /// Bytes acknowledged in the current sample.
    acked: u64,
    lost: u64,
}

impl WindowFloor {
    fn new(mtu: u16) -> Self {
        Self {
            mtu: mtu.into(),
            bytes: MAX_FLOOR_BYTES,
            acked: 0,
            lost: 0,
        }
    }

    fn adjust(&mut self) {
        let total = self.acked + self.lost;
        if total < SAMPLE_PACKETS * self.mtu {
            return;
        }
        if self.lost * HIGH_LOSS_ONE_IN > total {
            self.bytes = (self.bytes / 2).max(MIN_FLOOR_PACKETS * self.mtu);
        } else if self.lost * LOW_LOSS_ONE_IN < total {
            self.bytes = (self.bytes + self.mtu).min(MAX_FLOOR_BYTES);
        }
        (self.acked, self.lost) = (0, 0);
    }
}

#[derive(Debug, Clone)]
struct FlooredCubic {
    inner: Cubic,
    floor: WindowFloor,
}

impl Controller for FlooredCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, last: u64) {
        self.inner.on_sent(now, bytes, last);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
        self.floor.acked += bytes;
        self.floor.adjust();
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest: Option<u64>,
    ) {
        self.inner.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persistent: bool, lost: u64) {
        self.inner.on_congestion_event(now, sent, persistent, lost);
        self.floor.lost += lost;
        self.floor.adjust();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.inner.on_mtu_update(mtu);
        self.floor.mtu = mtu.into();
    }

    fn window(&self) -> u64 {
        self.inner.window().max(self.floor.bytes)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window().max(MAX_FLOOR_BYTES)
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Builds a controller whose floor is never lowered.
#[cfg(test)]
pub(super) fn fixed_floor_controller(now: Instant, mtu: u16) -> Box<dyn Controller> {
    let mut floor = WindowFloor::new(mtu);
    floor.mtu = MAX_FLOOR_BYTES * 1_000_000;
    let inner = Cubic::new(Arc::default(), now, mtu);
    Box::new(FlooredCubic { inner, floor })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::driver::clock;

    fn record_sample(floor: &mut WindowFloor, lost: u64, total: u64) {
        floor.acked += (total - lost) * floor.mtu;
        floor.lost += lost * floor.mtu;
        floor.adjust();
    }

    #[test]
    fn floor_tolerates_moderate_loss_and_recovers_from_heavy_loss() {
        let mut floor = WindowFloor::new(1_452);
        (0..1_000).for_each(|_| record_sample(&mut floor, 4, 40));
        assert_eq!(floor.bytes, MAX_FLOOR_BYTES);
        record_sample(&mut floor, 11, 40);
        assert_eq!(floor.bytes, MAX_FLOOR_BYTES / 2);
        record_sample(&mut floor, 8, 40);
        assert_eq!(floor.bytes, MAX_FLOOR_BYTES / 2);
        (0..20).for_each(|_| record_sample(&mut floor, 40, 40));
        assert_eq!(floor.bytes, MIN_FLOOR_PACKETS * 1_452);
        (0..100).for_each(|_| record_sample(&mut floor, 0, 40));
        assert_eq!(floor.bytes, MAX_FLOOR_BYTES);
    }

    #[test]
    fn random_loss_never_shrinks_window_below_floor() {
        let start = clock::instant().into_std();
        let window = Arc::new(FlooredCubicFactory::default()).build(start, 1_452);
        let mut window = window.into_any().downcast::<FlooredCubic>().unwrap();
        assert_eq!(window.window(), MAX_FLOOR_BYTES);
        for second in 1..100 {
            let now = start + Duration::from_secs(second);
            window.floor.acked += 19 * 1_452;
            window.on_congestion_event(now, now, second % 10 == 0, 1_452);
            assert!(window.window() >= MAX_FLOOR_BYTES);
        }
        let plain = Cubic::new(Arc::default(), start, 1_452);
        assert!(
            plain.window() < MAX_FLOOR_BYTES,
            "plain CUBIC must start below the floor"
        );
    }
}
