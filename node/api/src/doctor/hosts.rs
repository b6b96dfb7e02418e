//! Judges the hosts of the nodes: files, limits, free space, certificates and time-outs.

use super::finding::{Outcome, finding};
use super::nodes::{abouts, silent};
use super::{Picture, Settings};
use castor_util::words::count_of;

/// A certificate that ends sooner is a finding; the alert has the same. In seconds.
const SOON: i64 = 14 * 86_400;
/// Files that a node needs besides its connections.
const OTHER_FILES: u64 = 200;
/// Free space below this is a finding, in MiB.
const ROOM: u64 = 512;
/// Time after which nginx, as recommended, closes a kept connection, in milliseconds. Other proxies keep them longer.
const PROXY_IDLE: u64 = 60_000;

/// What is wrong with a certificate that ends at `expires`; `None` if that is far enough away.
pub fn ending(expires: i64, now: i64) -> Option<String> {
    let days = (expires - now) / 86_400;
    match expires - now {
        left if left > SOON => None,
        left if left <= 0 => Some(format!(
            "expired {} ago",
            count_of(days.unsigned_abs(), "day", "days")
        )),
        _ => Some(format!(
            "expires in {}",
            count_of(days.unsigned_abs(), "day", "days")
        )),
    }
}

/// Whether the certificates of all nodes, and the files that the asked one trusts, last a while.
pub(super) fn certificates(picture: &Picture, now: i64) -> Outcome {
    let asked = picture.status.node.as_str();
    let files = picture.certificates.iter().filter_map(|file| {
        let (key, path) = (&file.key, file.path.display());
        let says = format!(
            "A certificate in {path} of {asked} {}.",
            ending(file.expires, now)?
        );
        let remedy = match key.as_str() {
            "cluster.certificate" => format!(
                "Run `castor pki renew {asked}` on the host with the cluster CA, and copy the \
                 files to the node."
            ),
            _ => format!(
                "Replace it in the file of `{key}`. The node reloads the file without a restart."
            ),
        };
        Some(finding("certificate-ends", says, remedy))
    });
    let others = abouts(picture).filter(|(node, _)| *node != asked);
    let others = others.filter_map(|(node, about)| {
        let says = format!(
            "The certificate of {node} {}.",
            ending(about.expires?, now)?
        );
        let remedy = format!(
            "Run `castor pki renew {node}` on the host with the cluster CA, and copy the files to \
             the node."
        );
        Some(finding("certificate-ends", says, remedy))
    });
    Outcome::of(files.chain(others).collect()).but(silent(picture))
}

/// Whether every node took all of its files.
pub(super) fn files(picture: &Picture) -> Outcome {
    let with = abouts(picture).filter(|(_, about)| about.left_out > 0);
    let findings = with.map(|(node, about)| {
        let says = format!(
            "{node} works without {} of its files or directories.",
            count_of(about.left_out, "part", "parts")
        );
        let remedy = format!("`castor status` on {node} says what is wrong, and where.");
        finding("file-mistake", says, remedy)
    });
    Outcome::of(findings.collect()).but(silent(picture))
}

/// Whether every node got the receive buffer that it asked for.
pub(super) fn buffers(picture: &Picture) -> Outcome {
    let small: Vec<&str> = abouts(picture)
        .filter(|(_, about)| about.small_buffer)
        .map(|(node, _)| node)
        .collect();
    if small.is_empty() {
        return Outcome::Good.but(silent(picture));
    }
    let says = match &picture.status.advice {
        Some(Some(advice)) => format!(
            "On {}, {}.",
            small.join(" and "),
            advice.split(": run").next().unwrap_or(advice)
        ),
        _ => format!(
            "On {}, the receive buffer of the cluster port is too small.",
            small.join(" and ")
        ),
    };
    let remedy = "Run `sysctl -w net.core.rmem_max=4194304` there, put net.core.rmem_max=4194304 into a file in /etc/sysctl.d, \
                  and restart the nodes one after the other.";
    Outcome::bad("receive-buffer", says, remedy)
}

/// Whether every node may open as many files as it may have connections.
pub(super) fn limits(picture: &Picture) -> Outcome {
    let findings = abouts(picture).filter_map(|(node, about)| {
        let files = about
            .files
            .filter(|files| *files < about.connections + OTHER_FILES)?;
        let says = format!(
            "{node} may open {files} files, but `http.max_connections` allows {} connections.",
            about.connections
        );
        let remedy = format!(
            "Set `LimitNOFILE={}` in the systemd unit, or lower `http.max_connections`.",
            about.connections + OTHER_FILES
        );
        Some(finding("file-limit", says, remedy))
    });
    Outcome::of(findings.collect()).but(silent(picture))
}

/// Whether the nodes keep their state when their containers are replaced, and keep no join token.
pub(super) fn containers(picture: &Picture) -> Outcome {
    let findings = abouts(picture).flat_map(|(node, about)| {
let state = about.is_ephemeral.then(|| finding("state-ephemeral",
format!("The state folder of {node} is lost with its container. If all nodes are replaced together, stored definitions, second factors, keys and bans are lost."),
"Mount a persistent volume at `node.state_folder`."));
let token = about.reads_token.then(|| finding("token-readable",
format!("The server on {node} can read the join token. An attacker who controls it can sign new certificates, so a ban does not keep them out."),
"Run `castor join` in a separate container, and mount the token only there."));
[state, token].into_iter().flatten()
});
    Outcome::of(findings.collect()).but(silent(picture))
}

/// Whether there is space for logs.
pub(super) fn space(picture: &Picture) -> Outcome {
    let findings = abouts(picture).filter_map(|(node, about)| {
        let room = about.room.filter(|room| *room < ROOM)?;
        let says = format!("{node} has less than {} MiB left for logs.", room + 128);
        let remedy = format!(
            "Free some space on the disk of {}; events that cannot be written are lost.",
            picture.log_folder.display()
        );
        Some(finding("disk-space", says, remedy))
    });
    Outcome::of(findings.collect()).but(silent(picture))
}

/// Whether a program can sign in with a stolen password where a browser needs a second factor.
pub(super) fn programs(settings: &Settings) -> Outcome {
    if settings.exempt_programs.is_empty() {
        return Outcome::Good;
    }
    Outcome::bad(
        "programs-exempt",
        format!(
            "A stolen password gives access to services without MFA, from any browser, because \
             `factors.exempt_protocols` has {}.",
            settings.exempt_programs.join(" and ")
        ),
        "Remove this setting and list the IP addresses of the API clients in \
         `factors.exempt_networks`, or accept the finding.",
    )
}

/// Whether the time-outs of the asked node are in order, as far as it knows them.
pub(super) fn times(settings: &Settings) -> Outcome {
    let mut findings = Vec::new();
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    if settings.idle_timeout <= PROXY_IDLE {
        let says = format!(
            "`http.idle_timeout` is {} s, but reverse proxies keep connections for 60 s or \
             longer: a request may be sent on a connection that the node is closing.",
            seconds(settings.idle_timeout)
        );
        let remedy = "Set it to 75 s, or longer than the reverse proxy's idle timeout.";
        findings.push(finding("timeouts", says, remedy));
    }
    if settings.drain_timeout < settings.request_timeout {
        let says = format!(
            "`cluster.drain_timeout` is {} s and `http.request_timeout` {} s: a stop cuts off requests.",
            seconds(settings.drain_timeout),
            seconds(settings.request_timeout)
        );
        let remedy = "Make `cluster.drain_timeout` the longer one.";
        findings.push(finding("timeouts", says, remedy));
    }
    Outcome::of(findings)
}

#[cfg(test)]
mod tests {
    use super::super::finding::only;
    use super::*;
    use crate::doctor::{About, Certificates, Said};
    use crate::status::Status;

    const NOW: i64 = 1_800_000_000;

    fn good() -> About {
        About {
            expires: Some(NOW + 2 * SOON),
            files: Some(65_536),
            connections: 10_000,
            room: Some(1_024),
            ..About::default()
        }
    }

    /// Two nodes that are as they should be, of which one is then changed.
    fn with(change: impl Fn(&mut About)) -> Picture {
        let mut changed = good();
        change(&mut changed);
        let nodes = [("cas1", good()), ("cas2", changed)].map(|(node, about)| {
            let about = Some(about);
            (
                node.to_owned(),
                Said {
                    about,
                    ..Said::default()
                },
            )
        });
        Picture {
            status: Status {
                node: "cas1".to_owned(),
                ..Status::default()
            },
            nodes: nodes.into(),
            ..Picture::default()
        }
    }

    #[test]
    fn a_certificate_that_ends_soon_or_has_ended_is_named() {
        assert_eq!(certificates(&with(|_| ()), NOW), Outcome::Good);
        let soon = with(|about| about.expires = Some(NOW + 3 * 86_400));
        let says = only(certificates(&soon, NOW), "certificate-ends");
        assert_eq!(says, "The certificate of cas2 expires in 3 days.");
        let mut old = with(|_| ());
        old.certificates.push(Certificates {
            key: "outbound.ca_file".to_owned(),
            path: "/ca.pem".into(),
            expires: NOW - 86_400,
        });
        let says = only(certificates(&old, NOW), "certificate-ends");
        assert_eq!(says, "A certificate in /ca.pem of cas1 expired 1 day ago.");
    }

    #[test]
    fn a_file_with_a_mistake_is_found() {
        assert_eq!(files(&with(|_| ())), Outcome::Good);
        let says = only(files(&with(|about| about.left_out = 2)), "file-mistake");
        assert!(says.contains("cas2 works without 2 parts"), "{says}");
    }

    #[test]
    fn a_small_receive_buffer_is_found() {
        assert_eq!(buffers(&with(|_| ())), Outcome::Good);
        let says = only(
            buffers(&with(|about| about.small_buffer = true)),
            "receive-buffer",
        );
        assert!(says.starts_with("On cas2, "), "{says}");
    }

    #[test]
    fn fewer_files_than_connections_are_found() {
        assert_eq!(limits(&with(|_| ())), Outcome::Good);
        assert_eq!(limits(&with(|about| about.files = None)), Outcome::Good);
        let says = only(
            limits(&with(|about| about.files = Some(1_024))),
            "file-limit",
        );
        assert!(says.contains("1024 files"), "{says}");
    }

    #[test]
    fn a_disk_that_is_nearly_full_is_found() {
        assert_eq!(space(&with(|_| ())), Outcome::Good);
        let says = only(space(&with(|about| about.room = Some(0))), "disk-space");
        assert_eq!(says, "cas2 has less than 128 MiB left for logs.");
    }

    #[test]
    fn programs_for_which_a_stolen_password_is_enough_are_found() {
        let settings = |exempt: &[&str]| Settings {
            exempt_programs: exempt.iter().map(|one| (*one).to_owned()).collect(),
            ..Settings::default()
        };
        assert_eq!(programs(&settings(&[])), Outcome::Good);
        let says = only(programs(&settings(&["rest", "ecp"])), "programs-exempt");
        assert!(says.contains("has rest and ecp"), "{says}");
    }

    #[test]
    fn time_outs_in_the_wrong_order_are_found() {
        let settings = |idle_timeout, drain_timeout| Settings {
            idle_timeout,
            drain_timeout,
            request_timeout: 10_000,
            ..Settings::default()
        };
        assert_eq!(times(&settings(75_000, 15_000)), Outcome::Good);
        assert!(only(times(&settings(30_000, 15_000)), "timeouts").contains("30 s"));
        assert!(only(times(&settings(75_000, 5_000)), "timeouts").contains("cuts off"));
    }
}
