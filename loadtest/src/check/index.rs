//! The first pass over a history: indexes sessions, issued tickets and fault windows.
//!
//! Memory grows with the number of tickets and sessions, up to a limit.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{anyhow, bail};

use super::read::{HistoryError, HistoryReader};
use super::single_use::SingleUseTracker;
use super::windows::FaultWindows;
use super::{CheckLimits, DEFAULT_SESSION_LIFETIME, DEFAULT_TICKET_LIFETIME, micros};
use crate::history::{CallOp, CallOutcome, HistoryHeader, HistoryLine, RecordedCall};

/// An interned string.
pub(super) type Symbol = u32;

#[derive(Debug, Default)]
pub(super) struct Interner {
    by_text: HashMap<Box<str>, Symbol>,
}

impl Interner {
    pub(super) fn get(&self, text: &str) -> Option<Symbol> {
        self.by_text.get(text).copied()
    }

    /// Returns the symbol for `text`, and whether it is new.
    pub(super) fn intern(&mut self, text: &str) -> (Symbol, bool) {
        if let Some(id) = self.get(text) {
            return (id, false);
        }
        let id = Symbol::try_from(self.by_text.len()).unwrap_or(Symbol::MAX);
        self.by_text.insert(text.into(), id);
        (id, true)
    }

    pub(super) fn len(&self) -> usize {
        self.by_text.len()
    }

    fn resolve(&self, id: Symbol) -> &str {
        // A linear search suffices, because only the few reported examples need it.
        let found = self.by_text.iter().find(|(_, other)| **other == id);
        found.map_or("?", |(text, _)| text)
    }
}

#[derive(Debug)]
pub(super) struct IndexedSession {
    /// `None` if the login is not in the history.
    pub(super) user: Option<Symbol>,
    /// When the login completed.
    pub(super) acknowledged: u64,
    /// When the first logout attempt started.
    pub(super) logout_started: u64,
    /// When a logout was first acknowledged.
    pub(super) logout_acknowledged: u64,
    /// When the last successful ticket request started.
    pub(super) last_ticket: Option<u64>,
    /// The first line that mentions the session.
    pub(super) line: u64,
}

#[derive(Debug)]
pub(super) struct IndexedTicket {
    pub(super) session: Symbol,
    pub(super) service: Symbol,
    pub(super) started: u64,
    pub(super) ended: u64,
    pub(super) line: u64,
    pub(super) success_line: u64,
    pub(super) single_use: SingleUseTracker,
}

/// The results of the first pass.
#[derive(Debug, Default)]
pub(super) struct HistoryIndex {
    pub(super) ticket_lifetime: u64,
    pub(super) session_lifetime: u64,
    pub(super) windows: FaultWindows,
    pub(super) session_ids: Interner,
    pub(super) sessions: Vec<IndexedSession>,
    pub(super) ticket_ids: Interner,
    pub(super) tickets: Vec<IndexedTicket>,
    pub(super) strings: Interner,
    /// Lines that issued a ticket that had been issued before.
    pub(super) issued_twice: Vec<(u64, Symbol)>,
}

impl HistoryIndex {
    pub(super) fn build(file: &Path, limits: &CheckLimits) -> Result<Self, HistoryError> {
        let mut index = Self::default();
        for line in HistoryReader::open(file)? {
            let (line_number, line) = line?;
            let result = index.add(line_number, &line, limits);
            result.map_err(|error| HistoryError::at_line(file, line_number, error))?;
        }
        index.windows.close();
        for session in &index.sessions {
            if session.user.is_none() {
                let error = anyhow!("this session's login is not in the history");
                return Err(HistoryError::at_line(file, session.line, error));
            }
        }
        Ok(index)
    }

    fn add(
        &mut self,
        line_number: u64,
        line: &HistoryLine,
        limits: &CheckLimits,
    ) -> anyhow::Result<()> {
        match line {
            HistoryLine::Header(header) => self.add_header(header, limits),
            HistoryLine::Nemesis { name, phase, at } => self.windows.add(name, *phase, *at)?,
            HistoryLine::Call(call) => self.add_call(line_number, call)?,
            HistoryLine::End => {}
        }
        if self.sessions.len() + self.tickets.len() > limits.entries_max {
            bail!(
                "more than {} tickets and sessions (--entries-max)",
                limits.entries_max
            );
        }
        Ok(())
    }

    fn add_header(&mut self, header: &HistoryHeader, limits: &CheckLimits) {
        let lifetime = |recorded: Option<u64>, configured: Option<_>, default| {
            let recorded = recorded.map(std::time::Duration::from_millis);
            micros(configured.or(recorded).unwrap_or(default))
        };
        self.ticket_lifetime = lifetime(
            header.ticket_life_ms,
            limits.ticket_life,
            DEFAULT_TICKET_LIFETIME,
        );
        self.session_lifetime = lifetime(
            header.session_life_ms,
            limits.session_life,
            DEFAULT_SESSION_LIFETIME,
        );
    }

    fn add_call(&mut self, line_number: u64, call: &RecordedCall) -> anyhow::Result<()> {
        match (&call.op, &call.outcome, call.ended) {
            (CallOp::Login { user }, CallOutcome::Ok(name), Some(ended)) => {
                let user = self.strings.intern(user).0;
                let session = self.session_entry(name, line_number);
                if session.user.replace(user).is_some() {
                    bail!("session {name:?} was logged in before");
                }
                session.acknowledged = ended;
            }
            (CallOp::Logout { session }, outcome, ended) => {
                let session = self.session_entry(session, line_number);
                session.logout_started = session.logout_started.min(call.started);
                if let (CallOutcome::Ok(_), Some(ended)) = (outcome, ended) {
                    session.logout_acknowledged = session.logout_acknowledged.min(ended);
                }
            }
            (CallOp::Issue { session, service }, CallOutcome::Ok(ticket), Some(ended)) => {
                let service = self.strings.intern(service).0;
                let entry = self.session_entry(session, line_number);
                entry.last_ticket = entry.last_ticket.max(Some(call.started));
                let session = self.session_ids.intern(session).0;
                let (id, is_new) = self.ticket_ids.intern(ticket);
                if !is_new {
                    self.issued_twice.push((line_number, id));
                    return Ok(());
                }
                self.tickets.push(IndexedTicket {
                    session,
                    service,
                    started: call.started,
                    ended,
                    line: line_number,
                    success_line: 0,
                    single_use: SingleUseTracker::default(),
                });
            }
            (CallOp::Issue { session, .. }, ..) => {
                self.session_entry(session, line_number);
            }
            _ => {}
        }
        Ok(())
    }

    fn session_entry(&mut self, name: &str, line: u64) -> &mut IndexedSession {
        let (id, is_new) = self.session_ids.intern(name);
        if is_new {
            self.sessions.push(IndexedSession {
                user: None,
                acknowledged: 0,
                logout_started: u64::MAX,
                logout_acknowledged: u64::MAX,
                last_ticket: None,
                line,
            });
        }
        let index = id as usize;
        &mut self.sessions[index]
    }

    pub(super) fn ticket_name(&self, id: Symbol) -> &str {
        self.ticket_ids.resolve(id)
    }

    pub(super) fn session_name(&self, id: Symbol) -> &str {
        self.session_ids.resolve(id)
    }
}
