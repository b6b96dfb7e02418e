//! `bench tokens`: what applications with OpenID Connect cost the nodes, beside one with CAS.
//!
//! The bench starts a cluster of its own with two such applications: tokens for one are signed with RSA, for the other with P-256.
//! What is compared takes turns. A validation and an exchange cost processor time of all nodes. `userinfo` and introspection are
//! compared with a bare handler: one node and one handler answer as fast as they can, and what each needs for a request is its rate.
//!
//! Promises: every answer is checked; a code that all nodes get at the same moment must give tokens once at most, and these must
//! have ended afterwards. Does not: measure latency.

mod repeat;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use clap::{Args, value_parser};
use tokio::process::Command;
use tokio::task::JoinSet;

use super::constant::{Answer as Same, Answers};
use super::demo::Demo;
use super::folder::Own;
use super::stand_in::StandIns;
use super::usage::{self, Group};
use super::{Goal, compare, ended, want};
use crate::cas;
use crate::clock;
use crate::environment::Environment;
use crate::http::{Answer, HttpRequest};
use crate::judge::{self, Mistake, Tally};
use crate::lab::Lab;
use crate::logins::oidc::App;
use crate::person::Person;
use crate::progress::Progress;
use crate::run::build::as_f64;
use crate::run::{Kind, Run};
use crate::stop::Stop;
use repeat::{REPEATS, repeat};

const NODES: usize = 3;
/// Signatures in the measurement of one.
const SIGNATURES: u32 = 1_000;
/// What a code exchange may cost: a validation and this many RSA signatures.
const SIGNED: f64 = 1.2;
/// With P-256, it may cost this many validations.
const QUICK: f64 = 1.2;
/// Share of the rate of a bare handler that `userinfo` and introspection should reach.
const OF_BARE: f64 = 0.5;

/// What to do.
#[derive(Debug, Args)]
pub struct Settings {
    /// Binary for castor demo
    #[arg(long, value_name = "FILE", default_value = "target/release/castor")]
    pub castor: PathBuf,
    /// Validations or code exchanges per round
    #[arg(long, value_name = "N", default_value_t = 600, value_parser = value_parser!(u64).range(1..=1_000))]
    pub count: u64,
    /// Concurrent requests
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..=256))]
    pub connections: u16,
    /// Rounds of each kind
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u64).range(1..=1_000))]
    pub turns: u64,
    /// Authorization codes that are sent to all nodes at once
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub races: u64,
    /// Parent of the temporary directory
    #[arg(long, value_name = "DIR", default_value = "castor-tokens")]
    pub folder: PathBuf,
}

/// Processor time for one request, by what was asked for.
#[derive(Debug, Default)]
struct Costs {
    validation: Duration,
    rsa: Duration,
    p256: Duration,
    userinfo: Duration,
    introspection: Duration,
    bare: Duration,
}

/// The cluster under measurement.
struct Bench<'a> {
    lab: &'a Lab,
    nodes: Group,
    person: Person,
    tally: Tally,
    count: u64,
    connections: usize,
}

/// Runs it.
///
/// # Errors
/// When the cluster does not start, is not healthy or does not take the applications.
pub async fn run(
    settings: &Settings,
    stop: &Stop,
    environment: Environment,
) -> anyhow::Result<Run> {
    let castor = std::path::absolute(&settings.castor)?;
    let folder = Own::make(&std::path::absolute(&settings.folder)?, "tokens")?;
    let demo = Demo::start(&castor, folder.path().join("cluster"), NODES, &[]).await?;
    let began = clock::monotonic();
    let measured = async {
        let lab = demo.lab(stop)?;
        lab.preflight().await?;
        register(&castor, folder.path(), &lab).await?;
        let people = lab.sign_in_many(1).await?;
        let mut bench = Bench {
            lab: &lab,
            nodes: Group::new("nodes", lab.cluster.nodes.iter().map(|node| node.pid)),
            person: people.into_iter().next().context("no user logged in")?,
            tally: Tally::default(),
            count: settings.count,
            connections: settings.connections.into(),
        };
        let costs = bench.measure(settings.turns, folder.path()).await?;
        let races = bench.race(settings.races).await?;
        anyhow::Ok((costs, races, bench.tally))
    };
    let measured = measured.await;
    let title = "What OpenID Connect costs beside CAS";
    let mut run = Run::new(Kind::Bench, title, environment);
    ended(&mut run, began, stop);
    demo.stop().await;
    let (costs, races, tally) = measured?;
    run.verdict = (&tally).into();
    describe(&mut run, &costs, signature()?);
    run.count("races_with_one_winner_at_most", races);
    Ok(run)
}

/// Gives the cluster a key of each kind and the applications, and waits until all nodes have them.
async fn register(castor: &Path, folder: &Path, lab: &Lab) -> anyhow::Result<()> {
    let config = lab.cluster.node(0).config.as_ref();
    let config = config.context("the cluster names no configuration file")?;
    let run = async |arguments: &[&str]| {
        let mut command = Command::new(castor);
        command.args(arguments).arg("--config").arg(config);
        let done = command.kill_on_drop(true).output().await?;
        if !done.status.success() {
            let said = String::from_utf8_lossy(&done.stderr);
            bail!("castor {}: {}", arguments.join(" "), said.trim());
        }
        Ok(())
    };
    for algorithm in ["rs256", "es256"] {
        run(&["oidc", "keys", "init", "--algorithm", algorithm]).await?;
    }
    for app in [App::RSA, App::P256] {
        let file = folder.join(format!("{}.json", app.client_id));
        std::fs::write(&file, app.definition()).with_context(|| file.display().to_string())?;
        run(&["services", "put", &file.display().to_string()]).await?;
    }
    let deadline = clock::monotonic() + Duration::from_secs(10);
    for node in &lab.cluster.nodes {
        let url = format!("{}/oidc/.well-known/openid-configuration", node.url);
        while !(lab.client.page(&url).await).is_some_and(|page| page.text().contains("ES256")) {
            if clock::monotonic() > deadline {
                bail!("{} has no signing key", node.name);
            }
            clock::pause(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

impl Bench<'_> {
    async fn measure(&mut self, turns: u64, folder: &Path) -> anyhow::Result<Costs> {
        let mut all = Costs::default();
        let token = self.access_token().await?;
        let [first, ..] = self.lab.cluster.nodes.as_slice() else {
            bail!("the cluster has no nodes");
        };
        let example = self
            .lab
            .client
            .call(App::userinfo(&first.url, &token))
            .await?;
        let same = Same::from(&example);
        let answers = Answers {
            path: "/cas".to_owned(),
            issue: same.clone(),
            validate: same,
        };
        let bare = StandIns::start(folder, &answers, &self.lab.cluster, None).await?;
        let bare_url = bare.urls.first().context("no bare handler")?.clone();
        let bare_group = bare.groups().into_iter().next().unwrap_or_default();
        let node = Group::new("node", [first.pid]);
        let userinfo = App::userinfo(&first.url, &token);
        let introspection = App::RSA.introspection(&first.url, &token);
        let constant = HttpRequest::get(format!("{bare_url}/login"));
        let progress = Progress::new("turns", turns);
        for _ in 0..turns {
            if self.lab.stop.is_set() {
                break;
            }
            let calls = self.validations().await;
            all.validation += self.cost(calls, "authenticationSuccess").await;
            for (app, cost) in [(App::RSA, &mut all.rsa), (App::P256, &mut all.p256)] {
                let calls = self.exchanges(app).await?;
                *cost += self.cost(calls, "id_token").await;
            }
            for (call, right, server, cost) in [
                (&userinfo, "\"sub\"", &node, &mut all.userinfo),
                (
                    &introspection,
                    "\"active\":true",
                    &node,
                    &mut all.introspection,
                ),
                (&constant, "\"sub\"", &bare_group, &mut all.bare),
            ] {
                let before = server.spent();
                repeat(&self.lab.client, call, right).await?;
                *cost += server.spent().saturating_sub(before);
            }
            progress.tick();
        }
        progress.finish();
        bare.stop().await;
        let in_all = |each| u32::try_from(turns * each).unwrap_or(u32::MAX).max(1);
        for cost in [&mut all.validation, &mut all.rsa, &mut all.p256] {
            *cost /= in_all(self.count);
        }
        for cost in [&mut all.userinfo, &mut all.introspection, &mut all.bare] {
            *cost /= in_all(REPEATS);
        }
        Ok(all)
    }

    fn url(&self, index: u64) -> &str {
        let index = usize::try_from(index).unwrap_or(0);
        &self.lab.cluster.node(index % NODES).url
    }

    /// Tickets that wait for their validation at another node.
    async fn validations(&mut self) -> Vec<HttpRequest> {
        let mut calls = Vec::new();
        for index in 0..self.count {
            let (service, at) = (self.lab.service(index), self.url(index).to_owned());
            let answer = self.person.ticket(&at, &service).await;
            if let Some(ticket) = judge::ticket(&mut self.tally, answer) {
                let url = cas::validate_url(self.url(index + 1), &service, &ticket);
                calls.push(HttpRequest::get(url));
            }
        }
        calls
    }

    /// Codes that wait for their exchange at another node.
    async fn exchanges(&mut self, app: App) -> anyhow::Result<Vec<HttpRequest>> {
        let mut calls = Vec::new();
        for index in 0..self.count {
            let code = self.code(app, index).await?;
            calls.push(app.exchange(self.url(index + 1), &code));
        }
        Ok(calls)
    }

    async fn code(&mut self, app: App, index: u64) -> anyhow::Result<String> {
        let call = HttpRequest::get(app.request(self.url(index)));
        let answer = self.person.call(call).await?;
        let code = answer.location().and_then(App::code_in);
        code.with_context(|| format!("status {} without a code", answer.status))
    }

    async fn access_token(&mut self) -> anyhow::Result<String> {
        let code = self.code(App::RSA, 0).await?;
        let call = App::RSA.exchange(self.url(1), &code);
        let answer = self.lab.client.call(call).await?;
        App::access_token(&answer).context("no access token")
    }

    /// Sends these requests, and returns the processor time that the nodes needed. Every answer must contain a text.
    async fn cost(&mut self, calls: Vec<HttpRequest>, right: &str) -> Duration {
        let before = self.nodes.spent();
        let (mut calls, mut under_way) = (calls.into_iter(), JoinSet::new());
        loop {
            for call in calls.by_ref().take(self.connections - under_way.len()) {
                let client = self.lab.client.clone();
                under_way.spawn(async move { client.call(call).await });
            }
            match under_way.join_next().await {
                None => return self.nodes.spent().saturating_sub(before),
                Some(Ok(Ok(answer))) if answer.text().contains(right) => self.tally.right(),
                Some(Ok(Ok(answer))) => refused(&mut self.tally, &answer),
                Some(Ok(Err(error))) => self.unanswered(&error),
                Some(Err(error)) => self.unanswered(&error),
            }
        }
    }

    fn unanswered(&mut self, error: &dyn std::error::Error) {
        (self.tally).mistake(Mistake::Unanswered, || error.to_string());
    }

    /// Shows codes at all nodes at the same moment. Returns how many of them had one winner at most, whose tokens had ended.
    async fn race(&mut self, races: u64) -> anyhow::Result<u64> {
        let progress = Progress::new("races", races);
        let mut good = 0;
        for index in 0..races {
            if self.lab.stop.is_set() {
                break;
            }
            let code = self.code(App::P256, index).await?;
            let call = |node| {
                self.lab
                    .client
                    .call(App::P256.exchange(self.url(node), &code))
            };
            let answers: [_; NODES] = tokio::join!(call(0), call(1), call(2)).into();
            let answers = answers.into_iter().filter_map(Result::ok);
            let winners: Vec<String> = answers
                .filter_map(|answer| App::access_token(&answer))
                .collect();
            let mut is_good = winners.len() <= 1;
            for token in &winners {
                let call = App::userinfo(self.url(index), token);
                is_good &= self.lab.client.call(call).await?.status == 401;
            }
            if is_good {
                good += 1;
                self.tally.right();
            } else {
                (self.tally).mistake(Mistake::ValidatedTwice, || {
                    format!(
                        "{} times one code yielded tokens twice, or its tokens were not revoked",
                        winners.len()
                    )
                });
            }
            progress.tick();
        }
        progress.finish();
        Ok(good)
    }
}

fn refused(tally: &mut Tally, answer: &Answer) {
    let status = answer.status.as_u16();
    let mistake = match status {
        500..=599 => Mistake::Unavailable,
        _ => Mistake::Refused,
    };
    tally.mistake(mistake, || format!("status {status}"));
}

/// Processor time of an RSA signature on this machine.
fn signature() -> anyhow::Result<Duration> {
    let key = RsaKeyPair::generate(KeySize::Rsa2048).context("cannot make an RSA key")?;
    let (mut signed, random) = (vec![0; key.public_modulus_len()], SystemRandom::new());
    let before = usage::own().spent();
    for _ in 0..SIGNATURES {
        key.sign(&RSA_PKCS1_SHA256, &random, b"castor", &mut signed)
            .context("cannot sign")?;
    }
    Ok(usage::own().spent().saturating_sub(before) / SIGNATURES)
}

fn micros(time: Duration) -> f64 {
    as_f64(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)) / 1_000.0
}

fn describe(run: &mut Run, costs: &Costs, signature: Duration) {
    let (validation, signature) = (micros(costs.validation), micros(signature));
    run.figure("validation", validation.round(), "µs");
    run.figure("rsa_signature", signature.round(), "µs");
    let allowed = validation + SIGNED * signature;
    for (name, cost, beside, most) in [
        ("exchange_with_rsa", costs.rsa, allowed, 1.0),
        ("exchange_with_p256", costs.p256, validation, QUICK),
    ] {
        compare(run, (name, "µs"), micros(cost), micros(cost) / beside);
        want(run, name, micros(cost) / beside, Goal::AtMost(most));
    }
    let bare = micros(costs.bare);
    run.figure("bare_handler", bare.round(), "µs");
    for (name, cost) in [
        ("userinfo", costs.userinfo),
        ("introspection", costs.introspection),
    ] {
        compare(run, (name, "µs"), micros(cost), bare / micros(cost));
        want(run, name, bare / micros(cost), Goal::AtLeast(OF_BARE));
    }
}
