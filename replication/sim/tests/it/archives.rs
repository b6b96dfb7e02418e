//! A model of three nodes that set their journals aside and restore them late (rules J10 to J13).
//!
//! It has one session. Nodes crash, start in any order, lose a disk and stop together. Running nodes
//! share one store, so there are no partitions. A revocation reaches only the disk of the node that
//! takes it, until another one writes. The engine's own function decides whether a set is closed.

use castor_mutants::{ArchiveGaps, PresentArchive, find_archive_gaps};
use castor_proto::archive::{ArchiveState, ArchivedJournal, JournalArchive};
use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::journal::JournalContents;
use castor_proto::time::{TicketTime, WallMs};
use stateright::{Checker, Model, Property};

const NODES: usize = 3;
const MAX_STARTS: u8 = 4;

const STAYS_REVOKED: &str = "a revoked session does not return";
const CAN_RETURN: &str = "with all disks, a session that is not revoked returns";

#[derive(Clone, Copy, Debug, PartialEq)]
enum RestoreCondition {
    /// A node publishes the revocations of its archive before it serves.
    RevocationsAreMerged,
    /// The set of a journal is closed.
    SetIsClosed,
    /// So are the sets of the journals that were written later.
    LaterJournalsCount,
    /// The mark of a stop counts only on a majority of its nodes.
    StopNeedsMajority,
    /// A journal is dropped only when the next one has its entries.
    ReleaseFollowsWrite,
}

/// The rules, with at most one condition left out.
struct ArchiveModel(Option<RestoreCondition>);

/// A node, and the number of the start that has created the process.
type Process = (usize, u8);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Entries {
    has_session: bool,
    has_tombstone: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Journal {
    writer: Process,
    roster: Vec<Process>,
    entries: Entries,
    /// The number of starts before its last write.
    written_at: u8,
    is_marked: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    is_running: bool,
    current: Option<Journal>,
    archive: Vec<Journal>,
    merged: Vec<Process>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; NODES],
    store: Entries,
    starts: u8,
    has_lost_disk: bool,
    /// Whether the first journals may be restored without one of the nodes.
    has_excluded_node: bool,
    is_revoked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// The others may write their journals before anything else happens.
    Crash {
        node: usize,
        is_noticed: bool,
    },
    Start {
        node: usize,
        has_disk: bool,
    },
    Revoke(usize),
    /// The node restores all journals of its archive whose set is closed.
    Restore(usize),
}

fn to_member((node, start): Process) -> Member {
    Member {
        node: NodeName::parse(["a", "b", "c"][node]).unwrap(),
        incarnation: Incarnation([start * 4 + node as u8; 16]),
    }
}

impl Journal {
    fn to_archived(&self) -> ArchivedJournal {
        let stop = self.roster.iter().copied().chain([self.writer]);
        ArchivedJournal {
            contents: JournalContents {
                writer: to_member(self.writer).incarnation,
                roster: self.roster.iter().copied().map(to_member).collect(),
                written_at: TicketTime::from_millis(self.written_at.into()),
                written_wall: WallMs::from_millis(self.written_at.into()),
            },
            stop: stop.filter(|_| self.is_marked).map(to_member).collect(),
            state: ArchiveState::Pending,
            has_entries: true,
            is_complete: true,
            is_exposed: false,
            set_aside_at: TicketTime::ZERO,
        }
    }
}

impl State {
    fn list_running(&self) -> Vec<Process> {
        let running = self.nodes.iter().filter(|node| node.is_running);
        let journals = running.filter_map(|node| node.current.as_ref());
        journals.map(|journal| journal.writer).collect()
    }

    fn write(&mut self, node: usize) {
        let mut roster = self.list_running();
        roster.retain(|(other, _)| *other != node);

        let journal = self.nodes[node].current.as_mut().unwrap();
        self.has_excluded_node |= journal.writer.1 == 0 && roster != journal.roster;
        journal.roster = roster;
        journal.entries = self.store;
        journal.written_at = self.starts;
    }

    fn crash(&mut self, node: usize, is_noticed: bool) {
        self.nodes[node].is_running = false;
        let survivors = self.list_running();
        if survivors.is_empty() {
            self.store = Entries::default();
        }

        for (survivor, _) in survivors.into_iter().filter(|_| is_noticed) {
            self.write(survivor);
        }
    }
}

impl ArchiveModel {
    fn has(&self, condition: RestoreCondition) -> bool {
        self.0 != Some(condition)
    }

    /// The donors name the newcomer, and it writes a journal of its own before it serves.
    fn start(&self, state: &mut State, index: usize) {
        state.starts += 1;
        let node = &mut state.nodes[index];
        node.is_running = true;
        let inherited = node.current.replace(Journal {
            writer: (index, state.starts),
            roster: Vec::new(),
            entries: Entries::default(),
            written_at: 0,
            is_marked: false,
        });
        node.archive.extend(inherited);

        if self.has(RestoreCondition::RevocationsAreMerged) {
            state.store.has_tombstone |= node.archive.iter().any(|it| it.entries.has_tombstone);
        }
        for (node, _) in state.list_running() {
            state.write(node);
        }
    }

    fn is_closed(&self, state: &State, start: &Journal) -> bool {
        let counts = |journal: &&Journal| {
            self.has(RestoreCondition::LaterJournalsCount) || journal.writer.1 <= start.writer.1
        };
        let list_archive = |process: Process| {
            let node = &state.nodes[process.0];
            let merged = node.merged.iter().map(|it| to_member(*it).incarnation);
            let journals = node.archive.iter().filter(counts);
            let archive = JournalArchive {
                journals: journals.map(Journal::to_archived).collect(),
                merged: merged.collect(),
                ..JournalArchive::default()
            };
            (to_member(process), archive)
        };
        let archives: Vec<_> = state.list_running().into_iter().map(list_archive).collect();
        let present = archives.iter().map(|(process, archive)| PresentArchive {
            process,
            archive,
            is_offered: true,
            never_served: &[],
            shifts: &[],
            is_durable: true,
        });

        let gaps = find_archive_gaps(&start.to_archived(), 0, &present.collect::<Vec<_>>());
        gaps == ArchiveGaps::default()
            || !self.has(RestoreCondition::SetIsClosed)
            || (start.is_marked && !self.has(RestoreCondition::StopNeedsMajority))
    }

    fn restore(&self, state: &mut State, index: usize) -> Option<()> {
        let archive = state.nodes[index].archive.iter().cloned();
        let (closed, open): (Vec<_>, _) = archive.partition(|it| self.is_closed(state, it));
        closed.first()?;

        let node = &mut state.nodes[index];
        node.archive = open;
        node.merged.extend(closed.iter().map(|it| it.writer));
        node.merged.sort_unstable();
        state.store.has_session |= closed.iter().any(|it| it.entries.has_session);

        if self.has(RestoreCondition::ReleaseFollowsWrite) {
            state.write(index);
        }
        Some(())
    }

    /// Starts all nodes, and returns whether the session comes back.
    fn returns_with_all_nodes(&self, state: &State) -> bool {
        let mut state = state.clone();
        for node in 0..NODES {
            if !state.nodes[node].is_running {
                self.start(&mut state, node);
            }
        }

        let mut archived = state.nodes.iter().flat_map(|node| &node.archive);
        state.store.has_session
            || archived.any(|it| it.entries.has_session && self.is_closed(&state, it))
    }
}

impl Model for ArchiveModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        state.store.has_session = true;
        for (index, node) in state.nodes.iter_mut().enumerate() {
            let others = (0..NODES).filter(|other| *other != index);
            node.is_running = true;
            node.current = Some(Journal {
                writer: (index, 0),
                roster: others.map(|other| (other, 0)).collect(),
                entries: state.store,
                written_at: 0,
                is_marked: false,
            });
        }

        // The nodes are alike, so one order of their crashes is enough.
        let outage = |noticed: usize| {
            let mut state = state.clone();
            for node in 0..NODES {
                state.crash(node, node < noticed);
            }
            state
        };
        let mut outages: Vec<State> = (0..NODES).map(outage).collect();

        // The last survivor may have taken the revocation alone.
        for mut revoked in outages.clone() {
            let last = revoked.nodes[NODES - 1].current.as_mut().unwrap();
            last.entries.has_tombstone = true;
            revoked.is_revoked = true;
            outages.push(revoked);
        }

        let mut shutdown = outage(0);
        shutdown.has_excluded_node = true;
        for node in &mut shutdown.nodes {
            node.current.as_mut().unwrap().is_marked = true;
        }
        outages.push(shutdown);
        outages
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // A node that serves alone without the session is like one that is cut off, unless the
        // journals that have the session need it.
        let running = state.list_running().len();
        let is_promised = state.store.has_session || running == NODES || !state.has_excluded_node;
        let may_start = state.starts < MAX_STARTS;

        for node in 0..NODES {
            if state.nodes[node].is_running {
                actions.push(Action::Restore(node));
                actions.extend((is_promised && !state.is_revoked).then_some(Action::Revoke(node)));
                let crashes = [false, true].map(|is_noticed| Action::Crash { node, is_noticed });
                actions.extend(crashes.into_iter().filter(|_| may_start));
            } else if may_start {
                let disks = [true, state.has_lost_disk];
                actions.extend(disks.map(|has_disk| Action::Start { node, has_disk }));
            }
        }
        actions.dedup();
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Crash { node, is_noticed } => next.crash(node, is_noticed),
            Action::Start { node, has_disk } => {
                if !has_disk {
                    next.nodes[node] = Node::default();
                    next.has_lost_disk = true;
                }
                self.start(&mut next, node);
            }
            Action::Restore(node) => self.restore(&mut next, node)?,
            Action::Revoke(node) => {
                next.store.has_tombstone = true;
                next.is_revoked = true;
                next.write(node);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(STAYS_REVOKED, |_: &Self, state: &State| {
                !state.is_revoked || !state.store.has_session || state.store.has_tombstone
            }),
            Property::always(CAN_RETURN, |model: &Self, state: &State| {
                state.is_revoked || state.has_lost_disk || model.returns_with_all_nodes(state)
            }),
        ]
    }
}

fn find_violation(omitted: Option<RestoreCondition>) -> Option<Vec<Action>> {
    let checker = ArchiveModel(omitted).checker().threads(2);
    let checker = checker.finish_when(stateright::HasDiscoveries::Any);
    let discoveries = checker.spawn_bfs().join().discoveries();
    Some(discoveries.into_values().next()?.into_actions())
}

#[test]
fn late_restore_brings_back_sessions_but_no_logouts() {
    assert_eq!(find_violation(None), None);
}

#[test]
fn each_restore_condition_is_necessary() {
    for condition in [
        RestoreCondition::RevocationsAreMerged,
        RestoreCondition::SetIsClosed,
        RestoreCondition::LaterJournalsCount,
        RestoreCondition::StopNeedsMajority,
        RestoreCondition::ReleaseFollowsWrite,
    ] {
        assert!(find_violation(Some(condition)).is_some(), "{condition:?}");
    }
}
