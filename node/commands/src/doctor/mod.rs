//! `castor doctor`: finds what is wrong with a cluster, from one of its nodes.
//!
//! | file | subject |
//! |---|---|
//! | [`front`] | judges the public address |
//! | [`ask`] | sends requests to the public address |
//! | [`codes`] | lists and explains the findings |
//! | [`report`] | shows what was found |
//! | [`providers`] | shows the other providers at which people sign in |
//!
//! What the nodes know comes from the asked one; [`castor_api::doctor`] judges it. Promises: it changes nothing, shows no secret, and
//! asks no address but that node's socket and `http.public_url`. For a member of a federation, the node asks the MDQ servers of its
//! definitions.

pub(crate) mod ask;
mod codes;
mod front;
mod providers;
mod report;

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::client::{Client, NodeArgs, read_answer};
use super::{Done, Failure, print, print_json};
use castor_api::doctor::{self, Outcome, Picture};
use castor_api::status::Status;
use castor_ops::metrics::{VERSION, revision};
use castor_util::clock::Clock;
use codes::CODES;
use report::Report;

/// Longest time for the answer of the node. With that of the public address the command takes less than 10 s.
const NODE_TIME: Duration = Duration::from_secs(5);
/// The Helm chart sets this variable.
const KUBERNETES_VARIABLE: &str = "CASTOR_KUBERNETES";

/// Diagnoses problems with the cluster: nodes, network links, clocks, certificates and the reverse
/// proxy.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor doctor\n  castor doctor --json --accept upgrade-open\n\n\
    Run it on a node, as root or as the user that Castor runs as. It changes nothing. Each \
    finding has a code, a remedy, and a section in docs/reference/doctor.md.\n\nExit codes: 0 no \
    findings, 1 the node could not be queried, 2 usage error, 3 there are findings."
)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    /// Shows findings with this code, but ignores them for the exit code. Can be repeated.
    #[arg(long, value_name = "CODE", value_parser = PossibleValuesParser::new(CODES), hide_possible_values = true)]
    accept: Vec<String>,
}

pub(super) fn run(args: &DoctorArgs) -> Done {
    let client = Client::new(&args.node)?;
    let picture = client.get_within("/admin/v1/doctor", NODE_TIME)?;
    let picture: Picture = read_answer(&picture)?;
    let mut checks = client.runtime().block_on(examine(&picture));
    if picture.in_federation {
        checks.extend(crate::saml::metadata::examine(&client));
    }
    let report = Report {
        node: picture.status.node.clone(),
        checks,
        accepted: args.accept.clone(),
        providers: picture.upstreams.summary(),
        now: Clock::system().wall_ms(),
    };
    if args.json {
        print_json(&report.as_json())?;
    } else {
        print(&report.as_text())?;
    }
    match report.is_clean() {
        true => Ok(()),
        false => Err(Failure::NotHealthy),
    }
}

async fn examine(picture: &Picture) -> Vec<(&'static str, Outcome)> {
    let now = i64::try_from(Clock::system().wall_ms() / 1_000).unwrap_or(i64::MAX);
    let mut checks = doctor::examine(picture, now);
    name_mistakes(&mut checks, &picture.status);
    let installed = doctor::installed(&picture.status, VERSION, revision());
    checks.push(("installed binary", installed));
    checks.extend(examine_front(picture, now).await);
    if std::env::var_os(KUBERNETES_VARIABLE).is_some() {
        advise_for_pods(&mut checks);
    }
    checks
}

fn list_findings<'a>(
    checks: &'a mut [(&'static str, Outcome)],
) -> impl Iterator<Item = &'a mut doctor::Finding> {
    checks.iter_mut().flat_map(|(_, outcome)| match outcome {
        Outcome::Bad(findings) => findings.as_mut_slice(),
        Outcome::Good | Outcome::Untested(_) => &mut [],
    })
}

/// A pod has no plan, no service manager and no writable configuration.
fn advise_for_pods(checks: &mut [(&'static str, Outcome)]) {
    const REMEDIES: [(&[&str], &str); 11] = [
        (
            &["certificate-ends"],
            "`kubectl rollout restart` renews the pods' certificates, and a replacement of the token renews their CA. For HTTPS, renew the Secret in `tlsSecret`.",
        ),
        (
            &["client-address", "sign-in-address"],
            "Put the addresses of the ingress controller into `trustedProxies`. It must see the client's address, and send it in `X-Forwarded-For`.",
        ),
        (
            &["request-id"],
            "Set `requestIdHeader` only if the ingress controller overwrites that header in every request.",
        ),
        (
            &["long-address"],
            "Let the ingress controller accept URLs and response headers of 32 KiB: see docs/operating/kubernetes.md#the-ingress-controller.",
        ),
        (
            &["public-address"],
            "Correct `publicUrl` in the chart's values.",
        ),
        (
            &["receive-buffer"],
            "Set `net.core.rmem_max` and `net.core.wmem_max` to 4194304 on the worker nodes, and restart the pods. A pod cannot set them.",
        ),
        (
            &["file-limit"],
            "Raise the container runtime's limit on open files, or lower `http.max_connections` in `settings`.",
        ),
        (
            &["node-down"],
            "See `kubectl describe pod` and `kubectl logs --previous`. If the pod was removed on purpose, run `castor members remove`.",
        ),
        (
            &["definitions-differ", "users-differ"],
            "Kubernetes takes up to two minutes to update a mounted Secret or ConfigMap. If the difference stays, see `kubectl rollout status`.",
        ),
        (
            &["settings-differ", "versions-differ", "tokens-differ"],
            "Wait for `kubectl rollout status`. If no update is running, run `kubectl rollout restart`.",
        ),
        (
            &["state-ephemeral"],
            "Install the release with `persistence.enabled: true`.",
        ),
    ];
    for finding in list_findings(checks) {
        if let Some((_, remedy)) = REMEDIES
            .iter()
            .find(|(codes, _)| codes.contains(&finding.code))
        {
            (*remedy).clone_into(&mut finding.remedy);
        }
    }
}

/// Adds to the number of the mistakes on the asked node what they are. Of other nodes only the number is known here.
fn name_mistakes(checks: &mut [(&'static str, Outcome)], status: &Status) {
    let lines = status.degraded.as_deref().unwrap_or_default();
    for finding in list_findings(checks).filter(|one| one.code == "file-mistake") {
        if finding.says.split(' ').next() == Some(&status.node) && !lines.is_empty() {
            finding.says = format!("{} {}", finding.says, lines.join("; "));
        }
    }
}

async fn examine_front(picture: &Picture, now: i64) -> Vec<(&'static str, Outcome)> {
    let settings = &picture.settings;
    let sign_ins = picture.sign_ins.as_ref();
    let asked = match &settings.public_url {
        Some(url) => {
            let answers = ask::ask(url, settings, &picture.token).await;
            answers.map(|answers| (url, answers))
        }
        None => Err("http.public_url is not set".to_owned()),
    };
    let (url, answers) = match asked {
        Ok(asked) => asked,
        Err(why) => {
            return vec![
                ("public URL", Outcome::Untested(why)),
                ("IP addresses of logins", front::sign_ins(sign_ins, None)),
            ];
        }
    };
    let header = settings.request_id_header.as_deref();
    let untested = |why: &String| Outcome::Untested(why.clone());
    let (client, scheme, request_id, last_resort) = match &answers.arrived {
        Ok((arrived, local)) => (
            front::client(arrived, *local),
            front::scheme(arrived),
            front::request_id(arrived, header),
            match std::env::var_os(KUBERNETES_VARIABLE) {
                Some(_) => {
                    Outcome::Untested("a Kubernetes Service has no backup servers".to_owned())
                }
                None => front::last_resort(arrived, !picture.status.members.is_empty()),
            },
        ),
        Err(why) => (untested(why), untested(why), untested(why), untested(why)),
    };
    vec![
        ("public URL", front::door(url, &answers.home)),
        (
            "certificate of the public URL",
            front::certificate(url, answers.certificate.as_ref(), now),
        ),
        (
            "long URLs",
            front::long_address(&answers.home, &answers.long),
        ),
        (
            "IP addresses of logins",
            front::sign_ins(sign_ins, Some(&client)),
        ),
        ("client IP addresses", client),
        ("scheme", scheme),
        ("request ids", request_id),
        ("isolated nodes as last resort", last_resort),
    ]
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::Castor;
    use super::*;

    #[test]
    fn the_mistakes_of_the_asked_node_are_named() {
        let says = |node: &str| format!("{node} works without 1 part of its files or directories.");
        let bad = |node| Outcome::bad("file-mistake", says(node), "");
        let mut checks = vec![("files", bad("cas1")), ("files", bad("cas2"))];
        let status = Status {
            node: "cas1".to_owned(),
            degraded: Some(vec!["directories: check base".to_owned()]),
            ..Status::default()
        };
        name_mistakes(&mut checks, &status);
        let first = format!("{} directories: check base", says("cas1"));
        let named = Outcome::bad("file-mistake", first, "");
        assert_eq!(checks, [("files", named), ("files", bad("cas2"))]);
    }

    #[test]
    fn only_known_codes_can_be_accepted() {
        let parse = |code| Castor::try_parse_from(["castor", "doctor", "--accept", code]);
        assert!(parse("no-link").is_ok());
        assert_eq!(parse("nonsense").unwrap_err().exit_code(), 2);
    }
}
