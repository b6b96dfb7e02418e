//! Asking the nodes of a world: what tests do with it.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that gets another kind of answer has failed"
)]

use std::sync::Arc;

use castor_engine::{
    ClaimOutcome, Code, Command, Deciders, Destroyed, Input, NewReusable, NewSingleUse, Once,
    Refreshed, Reply,
};
use castor_proto::delta::DestroyReason;
use castor_proto::ids::{ClaimId, NodeName};
use castor_proto::ticket::{
    Payload, Pgt, Principal, St, Tgt, TicketBody, TicketId, TicketKey, TicketKind, node_tag,
};

use super::{Happening, WALL_START, World};

impl World {
    /// Sends a command to a node. The answer will have the returned number. A stopped process gets the
    /// command when it continues.
    pub fn command(&mut self, i: usize, command: Command) -> u64 {
        self.next_command += 1;
        let number = self.next_command;
        let stopped = self.frozen.get(&i).map(|(_, until)| *until);
        match (stopped.filter(|until| *until > self.now), &self.nodes[i]) {
            (Some(until), Some(node)) => {
                let ask = Happening::Ask {
                    node: i,
                    life: node.life,
                    number,
                    command,
                };
                self.schedule(until, ask);
            }
            _ => self.input(i, Input::Command(number, command)),
        }
        number
    }

    /// Waits for an answer.
    pub fn answer(&mut self, number: u64) -> Reply {
        self.until("an answer", |w| w.replies.contains_key(&number));
        self.replies.remove(&number).unwrap()
    }

    /// The command for a sign-in.
    pub fn new_session(user: &str, life_ms: u64, idle_ms: u64) -> Command {
        let principal = Principal {
            id: user.to_owned(),
            attributes: vec![("mail".into(), vec![format!("{user}@example.org")])],
        };
        let payload = Payload::Tgt(Tgt {
            principal,
            authenticated_at: 0,
            handler: "test".into(),
            remember_me: false,
            client_address: "192.0.2.1".into(),
        });
        Command::Create(Box::new(NewReusable {
            id: None,
            life_ms,
            idle_ms,
            ancestors: Vec::new(),
            payload,
            key_id: None,
            fields: Default::default(),
        }))
    }

    /// The command for a grant in a session: a proxy-granting ticket, which lives as long as the session.
    pub fn new_grant(session: TicketKey) -> Command {
        let payload = Payload::Pgt(Pgt {
            principal: Principal::default(),
            callback: "https://app.example.org/".into(),
            proxies: Vec::new(),
        });
        Command::Create(Box::new(NewReusable {
            id: None,
            life_ms: 28_800_000,
            idle_ms: 0,
            ancestors: vec![session],
            payload,
            key_id: None,
            fields: Default::default(),
        }))
    }

    /// The same sign-in with a first ticket for an application.
    pub fn with_ticket(session: Command, service: &str) -> Command {
        match (session, Self::new_ticket(TicketKey([0; 16]), service)) {
            (Command::Create(session), Command::Issue(ticket)) => {
                Command::SignIn(Box::new((*session, *ticket)))
            }
            (other, _) => other,
        }
    }

    /// Creates a session that lives for eight hours.
    pub fn sign_in(&mut self, i: usize) -> TicketKey {
        let number = self.command(i, Self::new_session("ada", 28_800_000, 7_200_000));
        match self.answer(number) {
            Reply::Created(Ok(created)) => created.body.key(),
            other => panic!("not created: {other:?}"),
        }
    }

    /// The command for a service ticket that lives for ten seconds.
    pub fn new_ticket(session: TicketKey, service: &str) -> Command {
        Command::Issue(Box::new(NewSingleUse {
            ancestors: vec![session],
            life_ms: 10_000,
            payload: Payload::St(St {
                service: service.to_owned(),
                registered_service: 1,
                from_new_login: true,
            }),
        }))
    }

    /// Issues a service ticket.
    pub fn issue(&mut self, i: usize, session: TicketKey) -> Arc<TicketBody> {
        let number = self.command(i, Self::new_ticket(session, "https://app.example.org/"));
        match self.answer(number) {
            Reply::Issued(Ok(issued)) => issued.body,
            other => panic!("not issued: {other:?}"),
        }
    }

    /// The nodes that an id names.
    pub fn hints(id: &TicketId, nodes: usize) -> Vec<NodeName> {
        let names = (0..nodes).map(Self::name);
        let tags = id.tags();
        names
            .filter(|name| tags.contains(&node_tag(&[2; 32], name).as_str()))
            .collect()
    }

    /// The command for a claim, in a world with this many nodes.
    pub fn new_claim(id: &TicketId, claim: u8, nodes: usize) -> Command {
        Command::Claim {
            key: id.key(),
            hints: Self::hints(id, nodes),
            unresolved_hint: false,
            claim: ClaimId([claim; 16]),
        }
    }

    /// The present step of one-time codes at a node.
    pub fn code_step(&self, i: usize) -> u64 {
        let store = &self.node(i).store;
        store.date(store.ticket_time(self.mono(i))) / self.step_ms
    }

    /// Tries to use a one-time code and waits for the outcome.
    pub fn use_code(&mut self, i: usize, code: Code, claim: u8) -> ClaimOutcome {
        let number = self.start_code(i, code, claim);
        self.claimed(number)
    }

    /// Starts to use a one-time code without waiting for the answer.
    pub fn start_code(&mut self, i: usize, code: Code, claim: u8) -> u64 {
        self.start_once(i, Once::Code(code), claim)
    }

    /// Starts to use a code or another value that nobody has issued, without waiting for the answer.
    pub fn start_once(&mut self, i: usize, once: Once, claim: u8) -> u64 {
        self.start_once_by(i, once, Deciders::Voters, claim)
    }

    /// The same with these deciders.
    pub fn start_once_by(&mut self, i: usize, once: Once, deciders: Deciders, claim: u8) -> u64 {
        let command = Command::UseOnce {
            once,
            deciders,
            claim: ClaimId([claim; 16]),
        };
        self.command(i, command)
    }

    /// Shows a refresh token and waits for the number of the next one; `None` if that ends the grant, or it has ended.
    pub fn refresh(&mut self, i: usize, grant: TicketKey, shown: u64) -> Option<u64> {
        let number = self.command(i, Command::Refresh { key: grant, shown });
        match self.answer(number) {
            Reply::Refreshed(Refreshed::Next(next)) => Some(next),
            Reply::Refreshed(Refreshed::Ended) | Reply::Destroyed(_) => None,
            other => panic!("not an answer to a refresh token: {other:?}"),
        }
    }

    /// Starts a claim without waiting for the answer.
    pub fn start_claim(&mut self, i: usize, id: &TicketId, claim: u8) -> u64 {
        let command = Self::new_claim(id, claim, self.nodes.len());
        self.command(i, command)
    }

    /// Claims a ticket and waits for the outcome.
    pub fn claim(&mut self, i: usize, id: &TicketId, claim: u8) -> ClaimOutcome {
        let number = self.start_claim(i, id, claim);
        self.claimed(number)
    }

    /// Waits for the outcome of a claim.
    pub fn claimed(&mut self, number: u64) -> ClaimOutcome {
        match self.answer(number) {
            Reply::Claimed(outcome) => outcome,
            other => panic!("not an answer to a claim: {other:?}"),
        }
    }

    /// Starts to end a session without waiting for the answer.
    pub fn start_sign_out(&mut self, i: usize, session: TicketKey) -> u64 {
        let hard_expiry = WALL_START + self.now / 1_000 + 28_800_000;
        let destroy = Command::Destroy {
            key: session,
            kind: TicketKind::Tgt,
            hard_expiry,
            reason: DestroyReason::Logout,
        };
        self.command(i, destroy)
    }

    /// Ends a session and waits for the answer.
    pub fn sign_out(&mut self, i: usize, session: TicketKey) -> Destroyed {
        let number = self.start_sign_out(i, session);
        match self.answer(number) {
            Reply::Destroyed(destroyed) => destroyed,
            other => panic!("not destroyed: {other:?}"),
        }
    }
}

/// Whether an outcome accepts the ticket.
pub fn is_valid(outcome: &ClaimOutcome) -> bool {
    matches!(outcome, ClaimOutcome::Won(_) | ClaimOutcome::Replayed(_))
}
