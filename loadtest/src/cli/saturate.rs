//! `castor-loadtest bench saturate|ceiling|logins|factors|tokens|growth|constant`: their arguments.
//!
//! Promises: no foreign server gets load by mistake: a server that is not on loopback needs
//! `--i-own-this-target`; the record is written even when the run was interrupted. Does not:
//! measure ([`crate::bench`]).

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;

use super::output::Output;
use super::site::Folder;
use super::{CLUSTER, Common, Usage, close, open, open_at, positive, record};
use crate::bench::load::Effort;
use crate::bench::usage::{self, Group};
use crate::bench::{Bed, ceiling, constant, factors, growth, hashing, saturate, tokens};
use crate::clock;
use crate::environment::Environment;
use crate::lab::Lab;
use crate::run::Run;
use crate::server::{Named, Whom};
use crate::site::Hosts;
use crate::stop::Stop;

/// What the commands here share.
#[derive(Debug, Args)]
pub(super) struct Load {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    effort: Effort,
}

#[derive(Debug, Args)]
pub(super) struct SaturateArgs {
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    settings: saturate::Settings,
    #[command(flatten)]
    server: Named,
    /// Record every call in FILE, for castor-loadtest check
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
}

impl SaturateArgs {
    /// The server: a URL needs no description of a cluster, unless one is named.
    fn whom(&self) -> anyhow::Result<Whom> {
        let common = &self.load.common;
        let named = common.cluster != Path::new(CLUSTER);
        let cluster = (named || self.server.url.is_none()).then(|| common.cluster.clone());
        if self.settings.nodes && cluster.is_none() {
            bail!("--nodes needs a --cluster FILE that names the nodes");
        }
        Ok(Whom {
            named: self.server.clone(),
            cluster,
            mine: common.i_own_this_target,
        })
    }
}

#[derive(Debug, Args)]
pub(super) struct CeilingArgs {
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    settings: ceiling::Settings,
}

#[derive(Debug, Args)]
pub(super) struct LoginsArgs {
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    settings: hashing::Settings,
}

#[derive(Debug, Args)]
pub(super) struct FactorsArgs {
    #[command(flatten)]
    settings: factors::Settings,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub(super) struct TokensArgs {
    #[command(flatten)]
    settings: tokens::Settings,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub(super) struct GrowthArgs {
    #[command(flatten)]
    settings: growth::Settings,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Args)]
pub(super) struct ConstantArgs {
    /// The answers, as bench ceiling writes them
    #[arg(long, value_name = "FILE")]
    answers: PathBuf,
    /// Address
    #[arg(long, value_name = "ADDR:PORT")]
    listen: SocketAddr,
}

/// Opens the target and finds the processes whose CPU time is counted.
fn ready(load: &Load) -> anyhow::Result<Bed> {
    let (lab, environment) = open(&load.common)?;
    Ok(Bed {
        groups: groups(&lab, Some(&load.common.cluster)),
        lab,
        environment,
    })
}

/// This program, the nodes that run on this machine, and the nginx of a demo whose files are next to
/// its description.
fn groups(lab: &Lab, cluster: Option<&Path>) -> Vec<Group> {
    let mut groups = vec![usage::own()];
    let servers = Group::new("servers", lab.cluster.nodes.iter().map(|node| node.pid));
    if !servers.pids.is_empty() {
        groups.push(servers);
    }
    let nginx = cluster.map(|file| file.with_file_name("nginx/nginx.conf"));
    if let Some(Ok(pid)) = nginx.map(|file| ceiling::nginx_pid(&file)) {
        groups.push(Group::tree("nginx", pid));
    }
    groups
}

pub(super) async fn saturate(arguments: SaturateArgs) -> anyhow::Result<bool> {
    let (load, settings) = (&arguments.load, &arguments.settings);
    let whom = arguments.whom().map_err(Usage)?;
    let (mut lab, environment) = open_at(&load.common, &whom)?;
    let recorder = record(&mut lab, arguments.history.as_deref())?;
    let rate = settings.rate.map(|rate| positive("rate", rate));
    rate.transpose()?;
    let bed = Bed {
        groups: groups(&lab, whom.cluster.as_deref()),
        lab,
        environment,
    };
    let run = saturate::run(&bed, settings, load.effort).await?;
    let passed = end(run, &load.common.output);
    close(recorder, arguments.history.as_deref())?;
    passed
}

pub(super) async fn ceiling(arguments: CeilingArgs) -> anyhow::Result<bool> {
    let load = &arguments.load;
    let run = ceiling::run(&ready(load)?, &arguments.settings, load.effort).await?;
    end(run, &load.common.output)
}

pub(super) async fn logins(arguments: LoginsArgs) -> anyhow::Result<bool> {
    let (load, settings) = (&arguments.load, &arguments.settings);
    let bed = ready(load)?;
    positive("validations", settings.validations)?;
    let run = hashing::run(&bed, settings, load.effort.time).await?;
    end(run, &load.common.output)
}

pub(super) async fn factors(arguments: FactorsArgs) -> anyhow::Result<bool> {
    let (stop, environment) = (Stop::on_signals()?, unseeded());
    let run = factors::run(&arguments.settings, &stop, environment).await?;
    end(run, &arguments.output)
}

pub(super) async fn tokens(arguments: TokensArgs) -> anyhow::Result<bool> {
    let (stop, environment) = (Stop::on_signals()?, unseeded());
    let run = tokens::run(&arguments.settings, &stop, environment).await?;
    end(run, &arguments.output)
}

pub(super) async fn growth(arguments: GrowthArgs) -> anyhow::Result<bool> {
    arguments.check()?;
    let (stop, environment) = (Stop::on_signals()?, unseeded());
    let run = growth::run(&arguments.settings, &stop, environment, None).await?;
    end(run, &arguments.output)
}

impl GrowthArgs {
    pub(super) fn has_namespaces(&self) -> bool {
        self.settings.namespaces
    }

    /// Runs it outside any async runtime: a new thread is in the network namespace of the thread that started it.
    pub(super) fn in_namespaces(&self) -> anyhow::Result<bool> {
        self.check()?;
        let (settings, environment) = (&self.settings, unseeded());
        let folder = Folder::make()?;
        let most = settings.nodes.iter().copied().max().unwrap_or(1);
        let hosts = Hosts::make(most, clock::fresh_seed())?;
        hosts.enter()?;
        let run = tokio::runtime::Runtime::new()?.block_on(async {
            let site = Some((&hosts, folder.path()));
            growth::run(settings, &Stop::on_signals()?, environment, site).await
        })?;
        end(run, &self.output)
    }

    fn check(&self) -> anyhow::Result<()> {
        let settings = &self.settings;
        for (name, rate) in [
            ("rate", Some(settings.rate)),
            ("rate-per-node", settings.rate_per_node),
            ("sign-ins-per-node", settings.sign_ins_per_node),
        ] {
            rate.map(|rate| positive(name, rate)).transpose()?;
        }
        Ok(())
    }
}

pub(super) async fn constant(arguments: ConstantArgs) -> anyhow::Result<bool> {
    let stop = Stop::on_signals()?;
    constant::serve(&arguments.answers, arguments.listen, &stop).await?;
    Ok(true)
}

/// The environment of a bench without random choices. Every record has a seed.
fn unseeded() -> Environment {
    Environment::find(clock::fresh_seed())
}

fn end(mut run: Run, output: &Output) -> anyhow::Result<bool> {
    run.must_be_judged();
    run.bound();
    output.finish(&run)
}
