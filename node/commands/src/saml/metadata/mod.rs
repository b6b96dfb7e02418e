//! `castor saml metadata show|check`: the metadata of the identity provider, and whether federations will take it.
//!
//! | file | subject |
//! |---|---|
//! | [`entity`] | finds the parts of a document |
//! | [`points`] | judges the document |
//! | [`copy`] | compares it with the copy of a federation |
//! | [`report`] | shows what was found |
//!
//! The check reads the document that the node publishes, and not the settings. It changes nothing.

mod copy;
mod entity;
mod points;
mod report;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use castor_saml::keys::Certificate;
use castor_saml::metadata::{self, LENGTH_MAX};
use clap::{Args, Subcommand};
use jiff::Timestamp;

use super::NodeAndFormat;
use crate::client::{Client, NodeArgs, read_answer};
use crate::doctor::ask;
use crate::{Done, Failure, print, print_json};
use castor_api::doctor::Outcome;
use castor_api::federation::{Copies, CopyQuery, FederationCopy, OwnMetadata};
use castor_config::pem;
use castor_util::clock::Clock;
use castor_util::files;
use copy::Absent;
use entity::Entity;
use report::Point;

const OWN: &str = "/admin/v1/saml/metadata";
const COPIES: &str = "/admin/v1/saml/metadata/copies";
/// Longer than the node waits for the file of a federation.
const COPY_TIME: Duration = Duration::from_secs(360);
/// How long `castor doctor` waits for the metadata, and for the copies. It promises to end within 10 s.
const DOCTOR_TIMES: [Duration; 2] = [Duration::from_millis(800), Duration::from_secs(2)];

#[derive(Debug, Subcommand)]
pub(super) enum MetadataCommand {
    /// Prints the IdP metadata, for a federation or an SP.
    #[command(after_help = "Example:\n  castor saml metadata show > metadata.xml")]
    Show(NodeArgs),
    /// Checks the IdP metadata against federation requirements, and compares it with the
    /// federation's copy.
    #[command(
        after_help = "Examples:\n  castor saml metadata check\n  castor saml metadata check --copy federation.xml\n  castor saml \
        metadata check --copy 'https://mdq.example.org/entities/{0}' --certificate federation.crt\n\n\
        The command changes nothing. docs/operating/federation.md explains the 16 \
        checks.\n\nExit codes: 0 no problems, though there may be advice, 1 the node or the copy \
        could not be read, 2 usage error, 3 problems were found."
    )]
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Location of the federation's copy: a file, a URL, or an MDQ URL with {0} for the entity ID.
    /// Defaults to the MDQ servers in the service definitions.
    #[arg(long, value_name = "FILE|URL")]
    copy: Option<String>,
    /// PEM file with the certificate that verifies the signature of the copy.
    #[arg(long, value_name = "FILE", requires = "copy")]
    certificate: Option<PathBuf>,
    #[command(flatten)]
    asked: NodeAndFormat,
}

pub(super) fn run(command: &MetadataCommand) -> Done {
    match command {
        MetadataCommand::Show(node) => {
            let own: OwnMetadata = read_answer(&Client::new(node)?.get(OWN)?)?;
            print(&format!("{}\n", own.text))
        }
        MetadataCommand::Check(args) => check(args),
    }
}

fn check(args: &CheckArgs) -> Done {
    let client = Client::new(&args.asked.node)?;
    let own: OwnMetadata = read_answer(&client.get(OWN)?)?;
    let entity = Entity::read(&own.text).map_err(|says| anyhow!("the metadata: {says}"))?;
    let now = Clock::system().timestamp();
    let copy = match &args.copy {
        Some(place) => {
            let named = named_copy(&client, (place, args.certificate.as_deref()), &entity, now)?;
            copy::judge(&entity, &[named], Absent::Wrong)
        }
        None => {
            let copies = fetch(&client, &CopyQuery::default(), COPY_TIME)?;
            copy::judge(&entity, &copies, Absent::NotYet)
        }
    };
    let page = entity.error_url().unwrap_or_default();
    let opened = ask::open(page, own.ca_file.as_deref());
    let opened = client.runtime().block_on(opened);
    let mut points = points::judge(&entity, &own.released, &opened, now);
    points.push(copy);
    match args.asked.json {
        true => print_json(&report::as_json(entity.id(), &points))?,
        false => print(&report::as_text(entity.id(), &points))?,
    }
    match points.iter().any(Point::is_wrong) {
        true => Err(Failure::NotHealthy),
        false => Ok(()),
    }
}

/// The points that can go wrong while nobody touches `[federation]`, for `castor doctor`.
pub(crate) fn examine(client: &Client) -> Vec<(&'static str, Outcome)> {
    let [own_time, copy_time] = DOCTOR_TIMES;
    let examine = || {
        let own: OwnMetadata = read_answer(&client.get_within(OWN, own_time)?)?;
        let entity = Entity::read(&own.text).map_err(anyhow::Error::msg)?;
        let copy = match fetch(client, &CopyQuery::default(), copy_time) {
            Ok(copies) => copy::judge(&entity, &copies, Absent::Wrong).outcome("federation-copy"),
            Err(error) => Outcome::Untested(format!("{error:#}; run castor saml metadata check")),
        };
        let categories = points::categories(&entity, &own.released);
        let keys = points::keys(&entity, Clock::system().timestamp());
        anyhow::Ok(vec![
            (
                "entity categories",
                categories.outcome("federation-categories"),
            ),
            ("keys in the metadata", keys.outcome("federation-key")),
            ("the federation's copy", copy),
        ])
    };
    examine().unwrap_or_else(|error| vec![("federation", Outcome::Untested(format!("{error:#}")))])
}

fn fetch(
    client: &Client,
    query: &CopyQuery,
    limit: Duration,
) -> anyhow::Result<Vec<FederationCopy>> {
    let answer = client.send_json_within(COPIES, query, limit)?;
    Ok(read_answer::<Copies>(&answer)?.copies)
}

/// The copy at a place that the operator has named.
fn named_copy(
    client: &Client,
    (place, certificate): (&str, Option<&Path>),
    entity: &Entity,
    now: Timestamp,
) -> anyhow::Result<FederationCopy> {
    let read = |path: &Path| {
        let name = || path.display().to_string();
        let text = pem::read_certificate_text(path).with_context(name)?;
        let signers = Certificate::read_all(&text).with_context(name)?;
        anyhow::Ok((text, signers))
    };
    let (certificates, signers) = certificate.map(read).transpose()?.unzip();
    if place.contains("://") {
        let url = Some(place.to_owned());
        let copy = fetch(client, &CopyQuery { url, certificates }, COPY_TIME)?.pop();
        let copy = copy.context("the node has fetched nothing")?;
        if let Some(problem) = &copy.problem {
            bail!("{place}: {problem}");
        }
        return Ok(copy);
    }
    let text = files::read_whole(Path::new(place), LENGTH_MAX as u64).context(place.to_owned())?;
    let found = metadata::entity(&text, (signers.as_deref(), now), entity.id());
    Ok(FederationCopy {
        source: place.to_owned(),
        is_verified: signers.is_some(),
        text: found.map_err(|error| anyhow!("{place}: {error}"))?,
        ..FederationCopy::default()
    })
}
