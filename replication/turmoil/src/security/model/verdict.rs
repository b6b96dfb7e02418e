//! How the model judges an answer that the ideal server would not have given.

use std::fmt;

/// The judgment of one answer, from the mildest to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Excused(Exception),
    Violation(Promise),
}

/// What the model checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// Nobody passes a rule that is in force on all nodes.
    RulesHold,
    /// No ticket or code works twice.
    SingleUse,
    /// What was revoked stays revoked once the nodes have met.
    RevocationsLast,
    /// A revocation ends no login that begins after it.
    NewLoginsLast,
    /// No acknowledged document is lost while one intact disk has it.
    DocumentsLast,
    /// Sessions and tokens outlast faults.
    SessionsLast,
    /// After the faults have ended, the nodes meet and everybody can log in.
    Recovery,
    /// Nodes neither panic, nor exit, nor give answers that the protocols do not allow.
    OrderlyBehavior,
}

/// A limit of Castor that the threat model states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exception {
    NotYetReplicated,
    OldDiskHasOldDocuments,
    OldDiskHasOldSessions,
    LostWithItsDisks,
    RestoreLacksADisk,
    TicketTimesDiffer,
    ClockOffByDays,
    ServiceDisabledInTheFuture,
}

/// What a finding and the lines of a history are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The faults, which every history shows.
    Cluster,
    /// The changes to a user's account, rules and factors.
    User(super::UserId),
    /// A user's codes, and logins that have not succeeded.
    Attempts(super::UserId),
    /// A login, and the use of its credentials.
    Login(super::LoginId),
    /// The logout of a login.
    Revocation(super::LoginId),
    Document(super::Document),
    /// Something that only the full trace shows.
    Unrelated,
}

/// An answer with its verdict.
#[derive(Clone, Debug)]
pub struct Finding {
    pub verdict: Verdict,
    pub text: String,
    pub subjects: Vec<Subject>,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.verdict, self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sentence that states an exception, and the next exception. A new one does not
    /// compile without its sentence.
    fn find_sentence(exception: Exception) -> (&'static str, Option<Exception>) {
        match exception {
            Exception::NotYetReplicated => (
                "A logout, a revocation, a changed rule or an enrollment may not apply on a node \
                 that was cut off, paused or down until all nodes have met again.",
                Some(Exception::OldDiskHasOldDocuments),
            ),
            Exception::OldDiskHasOldDocuments => (
                "It lacks later MFA rules and enrollments until it meets a newer peer, and so does \
                 an empty node that copies from it.",
                Some(Exception::OldDiskHasOldSessions),
            ),
            Exception::OldDiskHasOldSessions => (
                "Old disk images restore old sessions",
                Some(Exception::LostWithItsDisks),
            ),
            Exception::LostWithItsDisks => (
                "A change that has not reached every node is lost if the disks of the nodes that \
                 have it are lost, reverted or failing.",
                Some(Exception::RestoreLacksADisk),
            ),
            Exception::RestoreLacksADisk => (
                "If all nodes fail, and one that ran until the end loses its disk, all sessions \
                 and offline tokens wait for an operator.",
                Some(Exception::TicketTimesDiffer),
            ),
            Exception::TicketTimesDiffer => (
                "That can fail if ticket times differ by more than 1 s",
                Some(Exception::ClockOffByDays),
            ),
            Exception::ClockOffByDays => (
                "It can miss a session on the other side of a partition if a node has started \
                 alone with a clock that is wrong by more than a day.",
                Some(Exception::ServiceDisabledInTheFuture),
            ),
            Exception::ServiceDisabledInTheFuture => (
                "If a node that has started alone with its clock ahead disables a service, the \
                 service's new tokens are refused until that time.",
                None,
            ),
        }
    }

    #[test]
    fn threat_model_states_every_exception() {
        let page = include_str!("../../../../../docs/security/threat-model.md");
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");

        let mut next = Some(Exception::NotYetReplicated);
        while let Some(exception) = next {
            let sentence;
            (sentence, next) = find_sentence(exception);
            assert!(page.contains(sentence), "{exception:?}: {sentence}");
        }
    }
}
