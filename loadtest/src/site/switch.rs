//! An Ethernet switch in user space that connects the TAP devices of the hosts.
//!
//! Each direction between two ports has its own delay, jitter and loss, and can be cut. Random
//! choices are seeded, so the same frames get the same treatment. Bandwidth is not limited.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tappers::Tap;

use crate::clock;
use crate::lock::lock;
use crate::rng::SplitMix64;

/// Frames beyond this limit are dropped and counted.
pub const MAX_QUEUED_FRAMES: usize = 100_000;
/// Longest frame; TAP devices have an MTU of 1500.
const MAX_FRAME_BYTES: usize = 2048;
/// Longest time until the switch notices that it has to stop.
const MAX_POLL_TIMEOUT: Duration = Duration::from_millis(100);
/// Frames taken from one port before the next port has its turn.
const BURST: usize = 64;

/// The conditions in one direction between two ports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkConditions {
    /// Whether the link is cut.
    pub cut: bool,
    pub delay: Duration,
    /// Largest additional random delay.
    pub jitter: Duration,
    pub loss_per_mille: u16,
}

/// Counters of the switch.
#[derive(Debug, Default)]
pub struct SwitchCounters {
    /// Frames dropped by random loss or on a cut link.
    pub lost: AtomicU64,
    /// Frames dropped because the queue was full.
    pub overflow: AtomicU64,
}

/// A running switch.
pub struct VirtualSwitch {
    links: Arc<Mutex<Vec<Vec<LinkConditions>>>>,
    counts: Arc<SwitchCounters>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl VirtualSwitch {
    /// Connects `taps`; port `n` is the host whose MAC address ends in `n`.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(taps: Vec<Tap>, seed: u64) -> anyhow::Result<Self> {
        let ports = taps.len();
        let links = Arc::new(Mutex::new(vec![
            vec![LinkConditions::default(); ports];
            ports
        ]));
        let counts = Arc::new(SwitchCounters::default());
        let stop = Arc::new(AtomicBool::new(false));
        let mut worker = SwitchThread {
            taps,
            scheduler: FrameScheduler {
                rng: SplitMix64::new(seed),
                links: Arc::clone(&links),
                counts: Arc::clone(&counts),
                queue: BinaryHeap::new(),
                sequence: 0,
            },
            stop: Arc::clone(&stop),
        };
        let thread = std::thread::Builder::new()
            .name("switch".to_owned())
            .spawn(move || worker.run())
            .context("cannot start the switch")?;
        Ok(Self {
            links,
            counts,
            stop,
            thread: Some(thread),
        })
    }

    /// Changes the links from each of `from` to each of `to`, one way.
    pub fn update_links(&self, from: &[usize], to: &[usize], change: impl Fn(&mut LinkConditions)) {
        let mut links = lock(&self.links);
        for source in from {
            for destination in to {
                if let Some(link) = links
                    .get_mut(*source)
                    .and_then(|row| row.get_mut(*destination))
                {
                    change(link);
                }
            }
        }
    }

    /// Resets all links.
    pub fn heal(&self) {
        for row in lock(&self.links).iter_mut() {
            row.fill(LinkConditions::default());
        }
    }

    pub fn counters(&self) -> &SwitchCounters {
        &self.counts
    }
}

impl Drop for VirtualSwitch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread owns the TAP devices, so joining it closes them.
            let _ = thread.join();
        }
    }
}

/// Arrival time, sequence number, destination port and contents.
type QueuedFrame = Reverse<(Instant, u64, usize, Arc<[u8]>)>;

/// Decides what happens to each frame, without access to the devices.
struct FrameScheduler {
    rng: SplitMix64,
    links: Arc<Mutex<Vec<Vec<LinkConditions>>>>,
    counts: Arc<SwitchCounters>,
    queue: BinaryHeap<QueuedFrame>,
    sequence: u64,
}

impl FrameScheduler {
    /// Queues a frame from `port` for its destinations.
    fn forward(&mut self, port: usize, frame: &[u8], now: Instant) {
        let ports = lock(&self.links).len();
        let Some(&[first, .., last]) = frame.get(..6) else {
            return;
        };
        let frame: Arc<[u8]> = frame.into();
        if first & 1 == 1 {
            for other in (0..ports).filter(|other| *other != port) {
                self.send(port, other, &frame, now);
            }
        } else if usize::from(last) < ports {
            self.send(port, usize::from(last), &frame, now);
        }
    }

    fn send(&mut self, from: usize, to: usize, frame: &Arc<[u8]>, now: Instant) {
        let link = lock(&self.links)
            .get(from)
            .and_then(|row| row.get(to))
            .copied();
        let link = link.unwrap_or_default();
        if link.cut || self.chance(link.loss_per_mille) {
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if self.queue.len() >= MAX_QUEUED_FRAMES {
            self.counts.overflow.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let jitter = u64::try_from(link.jitter.as_micros()).unwrap_or(u64::MAX);
        let extra = match jitter {
            0 => 0,
            max => self.rng.next_u64() % max,
        };
        self.sequence += 1;
        let arrival = now + link.delay + Duration::from_micros(extra);
        let queued = (arrival, self.sequence, to, Arc::clone(frame));
        self.queue.push(Reverse(queued));
    }

    fn chance(&mut self, thousandths: u16) -> bool {
        thousandths > 0 && self.rng.next_u64() % 1000 < u64::from(thousandths)
    }

    /// The next frame that has arrived by `now`.
    fn pop_due(&mut self, now: Instant) -> Option<(usize, Arc<[u8]>)> {
        let Reverse((arrival, ..)) = self.queue.peek()?;
        if *arrival > now {
            return None;
        }
        let Reverse((_, _, port, frame)) = self.queue.pop()?;
        Some((port, frame))
    }

    fn poll_timeout(&self, now: Instant) -> Duration {
        let next = self.queue.peek().map(|Reverse((arrival, ..))| *arrival);
        next.map_or(MAX_POLL_TIMEOUT, |arrival| {
            arrival.saturating_duration_since(now).min(MAX_POLL_TIMEOUT)
        })
    }
}

struct SwitchThread {
    taps: Vec<Tap>,
    scheduler: FrameScheduler,
    stop: Arc<AtomicBool>,
}

impl SwitchThread {
    fn run(&mut self) {
        // Raise this thread's priority. Among thirty busy nodes it would otherwise wait for a CPU,
        // and the devices would drop frames. On Linux this affects only the calling thread. Small
        // sites work even if it fails.
        let _ = rustix::process::setpriority_process(None, -20);
        let mut frame = vec![0; MAX_FRAME_BYTES];
        while !self.stop.load(Ordering::Relaxed) {
            let timeout = Timespec::try_from(self.scheduler.poll_timeout(clock::monotonic()));
            let mut poll_fds: Vec<PollFd<'_>> = self
                .taps
                .iter()
                .map(|tap| PollFd::new(tap, PollFlags::IN))
                .collect();
            // After an interrupted wait, the loop checks again at once.
            let _ = poll(&mut poll_fds, timeout.ok().as_ref());
            let readable: Vec<bool> = poll_fds
                .iter()
                .map(|fd| fd.revents().contains(PollFlags::IN))
                .collect();
            let now = clock::monotonic();
            for (port, tap) in self.taps.iter().enumerate() {
                if readable.get(port) != Some(&true) {
                    continue;
                }
                for _ in 0..BURST {
                    // There are no more frames, or the host's device is down.
                    let Ok(length) = tap.recv(&mut frame) else {
                        break;
                    };
                    self.scheduler
                        .forward(port, frame.get(..length).unwrap_or_default(), now);
                }
            }
            while let Some((port, frame)) = self.scheduler.pop_due(clock::monotonic()) {
                // A device that is down drops frames, like an unplugged cable.
                let _ = self.taps.get(port).map(|tap| tap.send(&frame));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_scheduler(seed: u64, link: LinkConditions) -> FrameScheduler {
        FrameScheduler {
            rng: SplitMix64::new(seed),
            links: Arc::new(Mutex::new(vec![vec![link; 3]; 3])),
            counts: Arc::default(),
            queue: BinaryHeap::new(),
            sequence: 0,
        }
    }

    fn frame(to: u8, number: u8) -> Vec<u8> {
        vec![2, 0, 0, 0, 0, to, 2, 0, 0, 0, 0, 0, 8, 0, number]
    }

    /// Numbers of the frames that arrive at port 1, in their order.
    fn arrivals(scheduler: &mut FrameScheduler, start: Instant) -> Vec<u8> {
        for number in 0..100 {
            let sent_at = start + Duration::from_millis(u64::from(number));
            scheduler.forward(0, &frame(1, number), sent_at);
        }
        let end = start + Duration::from_secs(10);
        let arrived = std::iter::from_fn(|| scheduler.pop_due(end));
        arrived.map(|(_, frame)| *frame.last().unwrap()).collect()
    }

    #[test]
    fn same_seed_gives_same_deliveries() {
        let link = LinkConditions {
            delay: Duration::from_millis(20),
            jitter: Duration::from_millis(10),
            loss_per_mille: 100,
            ..LinkConditions::default()
        };
        let start = clock::monotonic();
        let first = arrivals(&mut new_scheduler(7, link), start);
        assert_eq!(first, arrivals(&mut new_scheduler(7, link), start));
        assert_ne!(first, arrivals(&mut new_scheduler(8, link), start));
        assert!(!first.is_sorted(), "no packet was reordered");
        assert!(first.len() < 100, "nothing was lost");
    }

    #[test]
    fn frames_wait_for_their_delay_and_cuts_are_one_way() {
        let mut scheduler = new_scheduler(7, LinkConditions::default());
        let start = clock::monotonic();
        lock(&scheduler.links)[0][1].delay = Duration::from_millis(5);
        lock(&scheduler.links)[2][0].cut = true;
        scheduler.forward(0, &frame(1, 1), start);
        scheduler.forward(2, &frame(0, 2), start);
        scheduler.forward(0, &frame(2, 3), start);
        assert_eq!(scheduler.pop_due(start).unwrap().0, 2);
        assert!(
            scheduler
                .pop_due(start + Duration::from_millis(4))
                .is_none()
        );
        assert_eq!(
            scheduler
                .pop_due(start + Duration::from_millis(5))
                .unwrap()
                .0,
            1
        );
        assert_eq!(scheduler.counts.lost.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn broadcast_skips_the_sender_and_invalid_frames_are_dropped() {
        let mut scheduler = new_scheduler(7, LinkConditions::default());
        let start = clock::monotonic();
        scheduler.forward(1, &[255; 20], start);
        scheduler.forward(1, &frame(9, 1), start);
        scheduler.forward(1, &[2, 0], start);
        let ports: Vec<usize> = std::iter::from_fn(|| scheduler.pop_due(start))
            .map(|(p, _)| p)
            .collect();
        assert_eq!(ports, [0, 2]);
    }
}
