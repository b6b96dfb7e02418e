//! Checks before a run whether the server has everything that the scenario needs.
//!
//! Why: otherwise a missing part would show in the middle of a run, as wrong answers of a correct server. Promises:
//! checks the login form, also for each application; that an invented ticket is refused; that each account can sign in
//! and out, up to [`ACCOUNTS_MAX`]; and, where the scenario needs it, that passwords can be checked and that an
//! application refuses. Each kind of failure has its own message with what to do: no answer, a server error, no login
//! page, throttling, wrong passwords. Returns what was done, because it is in the server's audit record. Does not:
//! judge; the first missing part ends it.

use std::collections::BTreeMap;

use anyhow::{Context, bail};

use super::counts::Counts;
use super::scenario::Scenario;
use super::target::Target;
use crate::cas::TicketAnswer;
use crate::cas::validation::Validation;
use crate::crowd;
use crate::lab::Unhealthy;
use crate::person::{SignIn, SignOut};
use crate::stop::Stop;

/// Accounts that are tried; when there are more, these are spread evenly over them.
pub const ACCOUNTS_MAX: usize = 100;
/// Sign-ins under way at the same moment.
const AT_ONCE: usize = 8;
/// Accounts that a message lists.
const NAMED_MAX: usize = 5;

/// The requirements of a scenario.
#[derive(Debug, Clone, Copy)]
pub struct Needs {
    accounts: usize,
    services: usize,
    /// Passwords are checked by the REST protocol.
    checks: bool,
    /// An application must refuse everybody.
    refusals: bool,
}

impl Needs {
    /// The requirements of this scenario.
    pub fn of(scenario: &Scenario) -> Self {
        let day = match scenario {
            Scenario::Day(day) => Some(&day.events),
            Scenario::Population(_) => None,
        };
        Self {
            accounts: usize::from(scenario.accounts()),
            services: usize::from(scenario.services()),
            checks: day
                .is_some_and(|day| day.authentication_success > day.ticket_granting_ticket_created),
            refusals: day.is_some_and(|day| day.service_ticket_not_created > 0),
        }
    }
}

/// Checks everything; returns what was done.
///
/// # Errors
/// [`Unhealthy`], with the missing part and what to do; or when it was interrupted.
pub async fn look(target: &Target, needs: Needs, stop: &Stop) -> anyhow::Result<Counts> {
    tokio::select! {
        done = all(target, needs) => done,
        () = stop.wait() => bail!("interrupted before anything was measured"),
    }
}

async fn all(target: &Target, needs: Needs) -> anyhow::Result<Counts> {
    let client = target.lab.client.another(target.browsers.at(0));
    target.lab.look_at_forms(&client, needs.services).await?;
    made_up_ticket(target).await?;
    let mut done = Counts {
        replays: 1,
        ..accounts(target, needs.accounts).await?
    };
    if needs.refusals {
        done += refusal(target).await?;
    }
    if needs.checks {
        done += checks(target).await?;
    }
    Ok(done)
}

async fn made_up_ticket(target: &Target) -> anyhow::Result<()> {
    let front = &target.lab.cluster.front;
    let applications = target.applications(1);
    let application = applications.first().context("no service")?;
    let what = match application.validate(front, "ST-1-nobody").await {
        Validation::Refused { .. } => return Ok(()),
        Validation::Unavailable(status) => SignIn::Unavailable(status).advice(),
        Validation::Failed(error) => SignIn::Failed(error).advice(),
        answer => format!(
            "{answer}, with protocol version {}. For a server without /p3/serviceValidate, use --protocol 2",
            target.protocol
        ),
    };
    bail!(Unhealthy(format!(
        "{front}: wrong answer to a forged ticket: {what}"
    )))
}

/// Signs in and out with each account.
async fn accounts(target: &Target, wanted: usize) -> anyhow::Result<Counts> {
    let accounts = target.accounts.len().min(wanted.max(1));
    let tried = accounts.min(ACCOUNTS_MAX);
    // Spread evenly over the accounts that the run uses.
    let chosen = (0..tried).filter_map(|number| target.accounts.get(number * accounts / tried));
    let all = crowd::each(AT_ONCE, (0..).zip(chosen), |(index, account)| {
        let (user, password) = (account.user.clone(), account.password(false));
        let (mut person, front) = (target.browser(index), target.lab.cluster.front.clone());
        async move {
            Ok(match person.sign_in(&front, &user, &password).await {
                SignIn::Done => Ok(person.sign_out(&front).await),
                other => Err((other.remedy(), format!("{user}: {other}"))),
            })
        }
    });
    let mut done = Counts::default();
    // Accounts that cannot sign in, grouped by what to do.
    let mut failed: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for one in all.await? {
        match one {
            Ok(out) => {
                done.sign_ins += 1;
                done.sign_outs += u64::from(matches!(out, SignOut::Done));
            }
            Err((remedy, what)) => failed.entry(remedy).or_default().push(what),
        }
    }
    if failed.is_empty() {
        return Ok(done);
    }
    let causes = failed.into_iter().map(|(remedy, mut accounts)| {
        accounts.sort();
        let count = accounts.len();
        accounts.truncate(NAMED_MAX);
        let accounts = accounts.join("; ");
        format!("{count} of {tried} accounts cannot log in ({accounts}). {remedy}")
    });
    let causes: Vec<String> = causes.collect();
    bail!(Unhealthy(format!(
        "{}: {}",
        target.lab.cluster.front,
        causes.join(". ")
    )))
}

/// The application that refuses everybody must refuse, and no other one.
async fn refusal(target: &Target) -> anyhow::Result<Counts> {
    let front = &target.lab.cluster.front;
    let account = target.accounts.first().context("no account")?;
    let mut person = target.browser(0);
    let answer = person
        .sign_in(front, &account.user, &account.password(false))
        .await;
    if !matches!(answer, SignIn::Done) {
        bail!(Unhealthy(format!(
            "{front}: {} cannot log in: {}",
            account.user,
            answer.advice()
        )));
    }
    let asked = person.ticket(front, &target.refused).await;
    let out = person.sign_out(front).await;
    if !matches!(asked, TicketAnswer::Odd(_)) {
        bail!(Unhealthy(format!(
            "{front}: the scenario needs a registered service that denies all users, and {} did \
             not deny {}: change its definition, or give another service with --refused-service",
            target.refused, account.user
        )));
    }
    Ok(Counts {
        sign_ins: 1,
        sign_outs: u64::from(matches!(out, SignOut::Done)),
        not_created: 1,
        ..Counts::default()
    })
}

/// Checks that passwords can be checked at every URL where the run will do it.
async fn checks(target: &Target) -> anyhow::Result<Counts> {
    let account = target.accounts.first().context("no account")?;
    let applications = target.applications(1);
    let application = applications.first().context("no service")?;
    let mut done = Counts::default();
    for door in &target.replay_at {
        let password = account.password(false);
        let answer = application.check(door, &account.user, &password).await;
        if !matches!(answer, SignIn::Done) {
            // An odd answer already says what to do: the protocol is missing.
            let what = match answer {
                SignIn::Odd(what) => what,
                other => other.advice(),
            };
            bail!(Unhealthy(format!(
                "{door}: the scenario checks passwords by the REST protocol: {what}"
            )));
        }
        done.checks += 1;
    }
    Ok(done)
}
