//! People who sign in and use an application all the time, while a test breaks something. What they see is counted.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::answer::Answer;
use super::demo::{Demo, START_LIMIT};
use super::person::{Person, login_url, validate_url};
use super::wait;

/// The demo needs these people (`--users`). Their passwords take next to no time to check, so that a busy machine does not
/// look like a broken node.
pub(crate) const USERS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../loadtest/scenarios/castor_users.toml"
);
const NAME: &str = "load1";
const PASSWORD: &str = "locust-1";
const PEOPLE: usize = 4;
/// Tickets of one session. After that the person signs in anew.
const TICKETS: usize = 10;
/// Time between two tickets.
const PAUSE: Duration = Duration::from_millis(100);

/// What people and their application have seen.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Seen {
    pub(crate) requests: usize,
    /// Requests without an answer, or with one that nobody can use.
    pub(crate) failed: usize,
    /// Those of them that sent a password. No proxy sends a password again.
    pub(crate) passwords: usize,
    /// Sessions for which a node asked for the password again.
    pub(crate) lost: usize,
    /// Tickets that were valid twice.
    pub(crate) doubled: usize,
}

/// Runs `work` under load. The load validates some tickets before and after it, however short it is.
pub(crate) fn watch(demo: &mut Demo, front: &str, app: &str, work: impl FnOnce(&mut Demo)) -> Seen {
    let (done, validated) = (AtomicBool::new(false), AtomicUsize::new(0));
    let wait_for_validations = || {
        let wanted = validated.load(Ordering::Relaxed) + 3 * PEOPLE;
        wait::until("tickets are validated", START_LIMIT, || {
            (validated.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    };
    let crowd: Vec<PersonAtApplication<'_>> = (0..PEOPLE)
        .map(|_| PersonAtApplication {
            person: demo.person(),
            application: demo.person(),
            front,
            app,
            done: &done,
            validated: &validated,
            seen: Seen::default(),
        })
        .collect();
    std::thread::scope(|scope| {
        let all: Vec<_> = crowd
            .into_iter()
            .map(|visit| scope.spawn(|| visit.go_on()))
            .collect();
        // Also after a panic, so that the threads end.
        let _end = Finally(&done);
        wait_for_validations();
        work(demo);
        wait_for_validations();
        done.store(true, Ordering::Relaxed);
        let seen = all.into_iter().map(|one| one.join().expect("a result"));
        seen.fold(Seen::default(), |all, one| Seen {
            requests: all.requests + one.requests,
            failed: all.failed + one.failed,
            passwords: all.passwords + one.passwords,
            lost: all.lost + one.lost,
            doubled: all.doubled + one.doubled,
        })
    })
}

struct Finally<'a>(&'a AtomicBool);

impl Drop for Finally<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// One person, with the application that checks the tickets.
struct PersonAtApplication<'a> {
    person: Person,
    application: Person,
    front: &'a str,
    app: &'a str,
    done: &'a AtomicBool,
    validated: &'a AtomicUsize,
    seen: Seen,
}

impl PersonAtApplication<'_> {
    fn go_on(mut self) -> Seen {
        while !self.is_over() {
            self.person.cookies.clear();
            if let Some(ticket) = self.sign_in() {
                self.validate(&ticket);
                (1..TICKETS).take_while(|_| self.use_application()).count();
            }
        }
        self.seen
    }

    /// Waits for the next step.
    fn is_over(&self) -> bool {
        let done = || self.done.load(Ordering::Relaxed).then_some(());
        wait::poll(PAUSE, done).is_some()
    }

    /// Counts a request, and as failed if the answer is not what it should be.
    fn count(
        &mut self,
        what: &str,
        answer: Result<Answer, ureq::Error>,
        good: impl Fn(&Answer) -> bool,
    ) -> Option<Answer> {
        self.seen.requests += 1;
        match answer {
            Ok(answer) if good(&answer) => return Some(answer),
            Ok(answer) => println!("{what}: {} {:.80}", answer.status, answer.body),
            Err(error) => println!("{what}: {error}"),
        }
        self.seen.failed += 1;
        None
    }

    /// Returns the first ticket.
    fn sign_in(&mut self) -> Option<String> {
        let url = login_url(self.front, self.app);
        let page = self.person.try_get(&url);
        let page = self.count("form", page, Answer::asks_for_password)?;
        let mut fields = page.hidden_fields();
        fields.push(("username".to_owned(), NAME.to_owned()));
        fields.push(("password".to_owned(), PASSWORD.to_owned()));
        let answer = self.person.try_post(&url, &fields);
        let answer = self.count("sign-in", answer, |answer| answer.status == 302);
        self.seen.passwords += usize::from(answer.is_none());
        answer.map(|answer| answer.ticket())
    }

    /// Gets another ticket and uses it. Returns false if the person has to sign in, or the test is over.
    fn use_application(&mut self) -> bool {
        let answer = self.person.try_get(&login_url(self.front, self.app));
        let known = |answer: &Answer| answer.status == 302 || answer.asks_for_password();
        if let Some(answer) = self.count("ticket", answer, known) {
            if answer.status != 302 {
                self.seen.lost += 1;
                return false;
            }
            self.validate(&answer.ticket());
        }
        !self.is_over()
    }

    /// Validates a ticket twice, which may succeed once.
    fn validate(&mut self, ticket: &str) {
        let url = validate_url(self.front, self.app, ticket);
        let answer = self.application.try_get(&url);
        let first = self.count("validation", answer, |answer| answer.verdict().is_ok());
        let answer = self.application.try_get(&url);
        let second = self.count("second validation", answer, |answer| answer.status == 200);
        let both = first.is_some() && second.is_some_and(|answer| answer.verdict().is_ok());
        self.seen.doubled += usize::from(both);
        self.validated
            .fetch_add(usize::from(first.is_some()), Ordering::Relaxed);
    }
}
