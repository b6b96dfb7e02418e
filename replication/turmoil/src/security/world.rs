//! What the actors of a run share: the cluster, the model and the history.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::model::{Incident, Model, Promise, Store, Subject, Time, Verdict};
use crate::cluster::{BootDisk, ClusterEvent, ClusterHandle, Fault, NODES, NodeHealth};
use crate::machine::clock;
use crate::machine::disk_errors::DiskError;
use crate::report::RunReport;
use crate::trace;

/// The lines about each subject of a finding that a history shows from its start, and from its end.
const HISTORY_HEAD: usize = 2;
const HISTORY_TAIL: usize = 6;

/// What the actors should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Act at random. Check everything once after each of this many meetings.
    Acting { meetings: usize },
    /// Show that everybody can log in, and then stop.
    Closing,
}

/// The shared state of a run.
pub struct World {
    pub cluster: Rc<ClusterHandle>,
    pub phase: Cell<Phase>,
    /// The number of actors that have done their checks since the last meeting.
    pub finished_checks: Cell<usize>,
    model: RefCell<Model>,
    history: RefCell<Vec<(Subject, String)>>,
    report: RefCell<RunReport>,
    /// The findings that the report has already.
    reported: RefCell<BTreeSet<(Verdict, String)>>,
    is_down: Cell<[bool; NODES]>,
}

impl World {
    /// Creates the state, and lets the model follow the cluster's faults.
    pub fn new(cluster: Rc<ClusterHandle>) -> Rc<Self> {
        let world = Rc::new(Self {
            cluster,
            phase: Cell::new(Phase::Acting { meetings: 0 }),
            finished_checks: Cell::default(),
            model: RefCell::default(),
            history: RefCell::default(),
            report: RefCell::default(),
            reported: RefCell::default(),
            is_down: Cell::default(),
        });

        let observer = Rc::clone(&world);
        world.cluster.observe(move |event| observer.observe(event));
        world
    }

    /// Returns the model. Note an answer in the history before reporting it there.
    pub fn model(&self) -> RefMut<'_, Model> {
        self.model.borrow_mut()
    }

    /// Adds a line to the history.
    pub fn note(&self, subject: Subject, text: &str) {
        self.collect_findings();
        trace::event(text);
        self.remember(subject, text);
    }

    /// Counts an event for the summary.
    pub fn count(&self, name: &str) {
        self.report.borrow_mut().count(name, 1);
    }

    /// Returns whether a promise was broken.
    pub fn has_violation(&self) -> bool {
        self.collect_findings();
        !self.report.borrow().violations.is_empty()
    }

    /// Returns the result of the run.
    pub fn take_report(&self) -> RunReport {
        self.collect_findings();
        self.report.take()
    }

    fn remember(&self, subject: Subject, text: &str) {
        let line = format!("{:>9.3} {text}", clock::elapsed().as_secs_f64());
        self.history.borrow_mut().push((subject, line));
    }

    fn collect_findings(&self) {
        let findings = std::mem::take(&mut self.model().findings);
        let mut report = self.report.borrow_mut();

        for finding in findings {
            if !self
                .reported
                .borrow_mut()
                .insert((finding.verdict, finding.text.clone()))
            {
                continue;
            }
            trace::event(&finding.to_string());

            let describe = || format!("{finding}\n{}", self.shorten_history(&finding.subjects));
            match finding.verdict {
                Verdict::Excused(exception) => report.count(&format!("exception {exception:?}"), 1),
                Verdict::Violation(_) => report.violations.push(describe()),
            }
        }
    }

    /// Returns all faults, and the first and last lines about each subject.
    fn shorten_history(&self, subjects: &[Subject]) -> String {
        let history = self.history.borrow();
        let find_lines = |wanted: Subject| -> Vec<usize> {
            let indexes = 0..history.len();
            indexes
                .filter(|index| history[*index].0 == wanted)
                .collect()
        };

        let mut shown = BTreeSet::from_iter(find_lines(Subject::Cluster));
        for subject in subjects {
            let lines = find_lines(*subject);
            shown.extend(lines.iter().take(HISTORY_HEAD));
            shown.extend(lines.iter().rev().take(HISTORY_TAIL));
        }

        let lines = shown
            .into_iter()
            .map(|index| format!("{}\n", history[index].1));
        lines.collect()
    }

    fn observe(&self, event: &ClusterEvent) {
        self.collect_findings();

        match *event {
            ClusterEvent::Linked(links) => {
                return self.model().timeline.links.set(clock::elapsed(), links);
            }
            ClusterEvent::Exited(node, ref error) => {
                let mut model = self.model();
                let episode = model.timeline.current_episode();
                let has_cause = match error {
                    Some(_) => episode.is_some_and(|episode| episode.has_disk_error(node)),
                    None => self.is_down.get()[node],
                };
                if !has_cause {
                    model.violate(
                        Promise::OrderlyBehavior,
                        event.to_string(),
                        Subject::Cluster,
                    );
                }

                drop(model);
                self.record_down(node);
            }
            ClusterEvent::Applied(fault, snapshot_time) => self.record_fault(fault, snapshot_time),
        }
        self.remember(Subject::Cluster, &event.to_string());
    }

    fn record_fault(&self, fault: Fault, snapshot_time: Option<Time>) {
        match fault {
            Fault::Stop(node)
            | Fault::Kill(node)
            | Fault::PowerOff(node)
            | Fault::PowerOffDuringSync(node) => {
                self.record_down(node);
            }
            Fault::Boot(node, disk) => {
                self.record_down(node);
                match disk {
                    BootDisk::Intact => {}
                    BootDisk::New => self.record(Incident::DiskLost(node)),
                    BootDisk::Reverted => {
                        self.record(Incident::DiskReverted(
                            node,
                            snapshot_time.unwrap_or_default(),
                        ));
                    }
                    BootDisk::Damaged("journal") => {
                        self.record(Incident::StoreLost(node, Store::Journal))
                    }
                    BootDisk::Damaged(_) | BootDisk::Missing(_) => {
                        self.record(Incident::StoreLost(node, Store::Documents))
                    }
                    BootDisk::Failing(error) => {
                        self.record(Incident::DiskError(node));
                        if error != DiskError::Unreadable("documents") {
                            self.record_journal_error(node);
                        }
                    }
                }

                self.set_down(node, false);
                self.record(Incident::Up(node));
            }
            Fault::SetClock(_, seconds) => {
                let error = Duration::from_secs(seconds.unsigned_abs());
                self.record(Incident::WrongClock(error));
            }
            Fault::Pause(_) => self.record(Incident::Pause),
            _ => self.record(Incident::Separation),
        }
    }

    fn record_down(&self, node: usize) {
        if !self.is_down.get()[node] {
            self.set_down(node, true);
            self.record(Incident::Down(node));
        }
    }

    fn set_down(&self, node: usize, is_down: bool) {
        let mut all = self.is_down.get();
        all[node] = is_down;
        self.is_down.set(all);
    }

    fn record_journal_error(&self, node: usize) {
        self.record(Incident::JournalError(node));

        let health = self.cluster.health();
        if (0..NODES).any(|peer| peer != node && health[peer] >= NodeHealth::Ready) {
            self.record(Incident::UnrecordedBootstrap(node));
        }
    }

    fn record(&self, incident: Incident) {
        self.model().timeline.record(clock::elapsed(), incident);
    }
}
