//! `castor audit report|tail|why`: counts audit events, follows them, and says why requests were refused.
//!
//! The first two read files of JSON lines as the node writes them: those on the command line, or the one
//! that the configuration names. Neither asks a running node, so a report also works with the files
//! of a node that is gone. The last asks a node.

mod follow;
mod interval;
mod lines;
mod report;
mod tally;
mod why;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::Value;

use super::source::SourceArgs;
use super::table::harmless;
use super::{Done, Failure, print, print_json, say};
use castor_config::{self as config, types::AuditOutput};
use castor_ops::audit::Action;
use castor_user::UserKey;
use castor_util::clock::Clock;
use follow::Follower;
use interval::Interval;
use tally::Tally;

/// Summarizes or follows the audit log, and explains why requests were refused.
#[derive(Debug, Args)]
pub(super) struct AuditArgs {
    #[command(subcommand)]
    command: AuditCommand,
}

#[derive(Debug, Subcommand)]
enum AuditCommand {
    /// Counts the events in the audit files of all nodes by action, with daily averages.
    #[command(
        after_help = "Examples:\n  castor audit report\n  castor audit report --from 2026-10-01 --to 2026-10-15 \
        cas1/audit.log* cas2/audit.log*\n  zcat -f cas*/audit.log* | castor audit report --from 2026-10-01 --to \
        2026-10-15 /dev/stdin\n\n\
        Nodes that have no events, or that were silent while others were active, are reported on \
        standard error and under \"warnings\" in the JSON output. For compressed files, use zcat \
        as in the third example."
    )]
    Report(ReportArgs),
    /// Follows the audit log, also across file rotation. Press Ctrl-C to stop.
    #[command(
        after_help = "Examples:\n  castor audit tail\n  castor audit tail --action AUTHENTICATION_FAILED --who jane\n  \
        castor audit tail --file /var/log/castor/audit.log --json"
    )]
    Tail(TailArgs),
    /// Explains why a login, a ticket or a service was refused and what to do about it, newest
    /// first.
    ///
    /// Queries all nodes. Each node keeps its last 4000 refusals until it restarts.
    #[command(
        after_help = "Examples:\n  castor audit why --user jane\n  castor audit why --reference 4821-7730\n  \
        castor audit why --application reports.example.org --since 1h --json"
    )]
    Why(why::WhyArgs),
}

#[derive(Debug, Args)]
struct ReportArgs {
    /// First day in UTC, or a time such as 2026-10-01T08:00:00Z. If omitted, only the last day is
    /// included.
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// Last day in UTC (inclusive), or a time (exclusive). Defaults to today.
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// Warns if this node has no events. Can be repeated. Nodes that appear in the files are always
    /// checked.
    #[arg(long, value_name = "NAME")]
    node: Vec<String>,
    /// Audit files of all nodes, in any order. Defaults to the configured audit file.
    files: Vec<PathBuf>,
    #[command(flatten)]
    source: SourceArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct TailArgs {
    /// Shows only this action. Can be repeated.
    #[arg(long, value_name = "NAME")]
    action: Vec<String>,
    /// Shows only this user.
    #[arg(long, value_name = "USER")]
    who: Option<String>,
    /// Number of earlier lines to show first, at most 1000.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = clap::value_parser!(u16).range(0..=1000))]
    lines: u16,
    /// Audit file to read instead of the configured one.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    source: SourceArgs,
    /// Prints the lines as recorded, with control characters escaped.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: AuditArgs) -> Done {
    match args.command {
        AuditCommand::Report(args) => count(args),
        AuditCommand::Tail(args) => tail(args),
        AuditCommand::Why(args) => why::run(&args),
    }
}

/// The file that the configuration names.
fn configured(source: SourceArgs) -> Result<PathBuf, Failure> {
    let loaded =
        config::load(&source.sources()).map_err(|error| Failure::Usage(error.to_string()))?;
    let audit = loaded.config.audit;
    match (audit.output, audit.file) {
        (AuditOutput::File, Some(file)) => Ok(file),
        (output, _) => Err(Failure::Usage(format!(
            "audit.output is {:?}, so the configuration names no file; name the files on the command line",
            output.as_str()
        ))),
    }
}

fn count(args: ReportArgs) -> Done {
    let now = Clock::system().timestamp();
    let asked = Interval::asked(args.from.as_deref(), args.to.as_deref(), now);
    let asked = asked.map_err(Failure::Usage)?;
    let files = if args.files.is_empty() {
        vec![configured(args.source)?]
    } else {
        args.files
    };
    let (interval, cut) = asked.until(now.as_millisecond());
    let Some(interval) = interval else {
        return Err(Failure::Usage("--from is in the future".to_owned()));
    };
    if cut {
        say("the interval has not ended yet; events are counted until now");
    }
    let mut tally = Tally::new(interval, &args.node).map_err(Failure::Usage)?;
    lines::read_all(&files, &mut |line| tally.line(line))?;
    for warning in report::warnings(&tally) {
        say(&format!("warning: {warning}"));
    }
    if args.json {
        print_json(&report::as_json(&tally))
    } else {
        print(&report::as_text(&tally))
    }
}

/// Which events are shown.
#[derive(Debug)]
struct Filter {
    actions: Vec<String>,
    who: Option<String>,
}

impl Filter {
    fn new(actions: &[String], who: Option<String>) -> Result<Self, Failure> {
        let known = |name: &String| Action::ALL.iter().any(|(a, _)| a.name() == name);
        let actions: Vec<String> = actions.iter().map(|a| a.to_ascii_uppercase()).collect();
        match actions.iter().find(|name| !known(name)) {
            Some(name) => Err(Failure::Usage(format!("no audit action is named {name}"))),
            None => Ok(Self { actions, who }),
        }
    }

    fn takes(&self, event: &Value) -> bool {
        let is = |key: &str, wanted: &str| event[key].as_str() == Some(wanted);
        let action = self.actions.is_empty() || self.actions.iter().any(|a| is("action", a));
        let is_who = |who: &str| {
            let found = event["who"].as_str().unwrap_or_default();
            UserKey::of(found) == UserKey::of(who)
        };
        action && self.who.as_deref().is_none_or(is_who)
    }
}

/// The output for a line; `None` when the filter excludes it.
fn shown(line: &[u8], filter: &Filter, json: bool) -> Option<String> {
    let text = String::from_utf8_lossy(line);
    let Ok(event) = serde_json::from_str::<Value>(&text) else {
        // A line that is not an event is shown only without a filter.
        let all = filter.actions.is_empty() && filter.who.is_none();
        return all.then(|| harmless(&text));
    };
    if !filter.takes(&event) {
        return None;
    }
    if json {
        return Some(plain(&text));
    }
    let keys = ["when", "node", "action", "who", "clientIpAddress", "what"];
    let fields = keys.map(|key| event[key].as_str().unwrap_or("-"));
    Some(harmless(&fields.join(" ")))
}

/// The JSON as it was, with escapes for the control characters beyond ASCII, which could change the
/// terminal. JSON cannot contain the others.
fn plain(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if !c.is_ascii_whitespace() && c.is_control() {
            out.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            out.push(c);
        }
    }
    out
}

fn tail(args: TailArgs) -> Done {
    let filter = Filter::new(&args.action, args.who)?;
    let path = match args.file {
        Some(path) => path,
        None => configured(args.source)?,
    };
    let unreadable =
        |error| Failure::Failed(anyhow::anyhow!("cannot read {}: {error}", path.display()));
    let mut follower = Follower::open(&path, args.lines.into()).map_err(unreadable)?;
    let changes = follow::changes_beside(&path);
    loop {
        let wrote = follower.poll(&mut |line| match shown(line, &filter, args.json) {
            Some(text) => write_line(&text),
            None => Ok(()),
        });
        match wrote {
            Ok(()) => {}
            // The reader of the output has closed it.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(()),
            Err(error) => return Err(unreadable(error)),
        }
        changes.wait();
    }
}

fn write_line(text: &str) -> std::io::Result<()> {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}")?;
    out.flush()
}

/// A path as people read it.
fn name_of(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod tests;
