//! `castor factors move|clean|rebind`: maintains the second factors of users who were renamed, got
//! a new id, or were deprovisioned.

use std::collections::BTreeMap;

use anyhow::anyhow;
use clap::Args;
use serde_json::{Value, json};

use crate::client::{AdminClient, NodeArgs, UnsupportedByNodeError, encode_form, parse_response};
use crate::table::sanitize;
use crate::{CommandResult, print, print_json, print_stderr};
use castor_api::factors::{self, FactorsCleaned, FactorsRebound, OwnerStatus, OwnershipEntry};
use castor_api::selector::Selector;
use castor_util::formatting::pluralize;

const USERS_PER_REQUEST: usize = 50;
/// Without `--many`, a change may affect a fifth of a source's users, or up to this many users if
/// they are at most half.
const SMALL_CHANGE_USERS: usize = 5;

/// Moves a user's second factors to a new user name.
///
/// A rename rarely requires this: if the directory provides a stable id for each user, the factors
/// follow automatically at the next login.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors move jdoe jsmith\n  castor factors move jdoe jsmith --force --json\n\n\
    Make sure that both names belong to the same person: the new account will require these \
    factors."
)]
pub(super) struct MoveArgs {
    /// User name that the factors are registered under.
    old: Selector,
    /// New user name.
    new: Selector,
    /// Moves the factors even if the old name can still log in. That account then needs no second
    /// factor.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn move_factors(args: &MoveArgs) -> CommandResult {
    let form = encode_form(&[
        ("from", Some(args.old.to_string())),
        ("to", Some(args.new.to_string())),
        ("force", args.force.then(|| "true".to_owned())),
    ]);
    let response = AdminClient::new(&args.node)?.post("/admin/v1/factors/move", form)?;
    if args.json {
        return print_json(&response);
    }
    let [old, new] = [&args.old, &args.new].map(|name| sanitize(name));
    print(&format!("moved the second factors of {old} to {new}\n"))
}

/// What `clean` and `rebind` have in common.
#[derive(Debug, Args)]
pub(super) struct BulkChangeArgs {
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Continues even if more than a fifth of a directory's users are affected.
    #[arg(long)]
    many: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Removes the second factors and consents of users who are not in any directory or users file.
///
/// The command looks up every user name, and changes nothing if a directory is unreachable. Renamed
/// users keep their factors, as do users from a directory that is not configured. Users who have
/// not used a factor since Castor began to record directory ids may also have been renamed: review
/// them, then use --without-id. If more than a fifth of a directory's users appear to be gone,
/// --many is required, because the directory may be hiding them from Castor. Consents are always
/// removed once their user has lost the user name.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors clean --dry-run\n  castor factors clean\n  castor factors clean --without-id --json"
)]
pub(super) struct CleanArgs {
    /// Also removes the factors of users whose directory id is unknown, and who may only have been
    /// renamed.
    #[arg(long)]
    without_id: bool,
    #[command(flatten)]
    bulk: BulkChangeArgs,
}

/// Links second factors to the users' new ids after all ids in a directory have changed.
///
/// Rebuilding a directory from an export can give every user a new id. Until you run this command,
/// second factors are matched by user name. Users whose old id belongs to a different user name are
/// skipped.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors rebind --dry-run\n  castor factors rebind --many"
)]
pub(super) struct RebindArgs {
    #[command(flatten)]
    bulk: BulkChangeArgs,
}

/// The records whose user name no longer belongs to their owner.
#[derive(Default)]
struct OwnershipScan {
    records: Vec<OwnershipEntry>,
    scanned: usize,
    /// Users whose source is unknown are counted under the empty string.
    users_per_source: BTreeMap<String, usize>,
}

impl OwnershipScan {
    /// Fetches all pages for `resource`, which is `factors` or `consents`.
    fn fetch(client: &AdminClient, resource: &str) -> anyhow::Result<Self> {
        let (mut scan, mut after) = (Self::default(), String::new());
        loop {
            let path = format!(
                "/admin/v1/{resource}/owners?{}",
                encode_form(&[("after", Some(after))])
            );
            let response = client.get(&path)?;
            let page: factors::OwnershipReport = parse_response(&response)?;
            scan.records.extend(page.users);
            scan.scanned += page.checked;
            for (source, total) in page.sources {
                *scan.users_per_source.entry(source).or_default() += total;
            }
            match page.next {
                Some(next) => after = next,
                None => break,
            }
        }
        Ok(scan)
    }

    fn names_with_status(&self, statuses: &[OwnerStatus]) -> Vec<String> {
        let selected = self
            .records
            .iter()
            .filter(|record| statuses.contains(&record.owner));
        selected.map(|record| record.user.clone()).collect()
    }

    /// Returns the old and new name of each renamed user.
    fn renamed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.records
            .iter()
            .filter_map(|record| match &record.owner {
                OwnerStatus::Renamed(new_name) => Some((&*record.user, &**new_name)),
                _ => None,
            })
    }

    /// Returns each user whose account source is no longer configured, with the name of that
    /// source.
    fn with_unconfigured_source(&self) -> impl Iterator<Item = (&str, &str)> {
        self.records
            .iter()
            .filter_map(|record| match &record.owner {
                OwnerStatus::SourceNotConfigured(source) => Some((&*record.user, &**source)),
                _ => None,
            })
    }

    /// Lists the users whose factors are kept, for `--json`.
    fn kept_json(&self, selected: &[OwnerStatus]) -> Value {
        let renamed = self.renamed();
        let renamed = renamed.map(|(old, new)| json!({ "user": old, "now": new }));
        let unconfigured = self.with_unconfigured_source();
        let unconfigured =
            unconfigured.map(|(name, source)| json!({ "user": name, "source": source }));
        json!({
            "renamed": renamed.collect::<Vec<_>>(),
            "unasked": unconfigured.collect::<Vec<_>>(),
            "without_id": self.kept_without_id(selected),
            "looked_at": self.scanned,
        })
    }

    /// Returns the missing users that a cleanup skips because they have no id, and so may only have
    /// been renamed.
    fn kept_without_id(&self, selected: &[OwnerStatus]) -> Vec<String> {
        if selected.contains(&OwnerStatus::Gone) && !selected.contains(&OwnerStatus::GoneWithoutId)
        {
            self.names_with_status(&[OwnerStatus::GoneWithoutId])
        } else {
            Vec::new()
        }
    }

    /// Explains which users keep their factors, and why.
    fn print_kept(&self, selected: &[OwnerStatus]) {
        for (old, new) in self.renamed() {
            let (old, new) = (sanitize(old), sanitize(new));
            print_stderr(&format!(
                "{old} was renamed to {new}: the second factors move at the next login"
            ));
        }
        for (name, source) in self.with_unconfigured_source() {
            let (name, source) = (sanitize(name), sanitize(source));
            print_stderr(&format!(
                "{name} is kept: the user's account source {source} is not configured on this \
                 node. If it was removed permanently, run castor factors reset {name}"
            ));
        }
        for name in self.kept_without_id(selected) {
            let name = sanitize(&name);
            print_stderr(&format!(
                "{name} is kept: no account source has this name, but the user may have been \
                 renamed. Run castor factors move {name} with the new name, or castor factors \
                 clean --without-id"
            ));
        }
    }

    /// Returns whether the selected users are a small share of every source.
    fn is_within_safety_limit(&self, statuses: &[OwnerStatus]) -> bool {
        self.users_per_source.iter().all(|(source, total)| {
            let is_affected = |record: &&OwnershipEntry| {
                statuses.contains(&record.owner) && record.source == *source
            };
            is_small_share(self.records.iter().filter(is_affected).count(), *total)
        })
    }
}

fn is_small_share(affected: usize, total: usize) -> bool {
    affected * 5 <= total || (affected <= SMALL_CHANGE_USERS && affected * 2 <= total)
}

pub(super) fn clean(args: &CleanArgs) -> CommandResult {
    let gone: &[OwnerStatus] = if args.without_id {
        &[OwnerStatus::Gone, OwnerStatus::GoneWithoutId]
    } else {
        &[OwnerStatus::Gone]
    };
    let (args, client) = (&args.bulk, AdminClient::new(&args.bulk.node)?);
    // Fetch both scans before changing anything.
    let factors = OwnershipScan::fetch(&client, "factors")?;
    let consents = match OwnershipScan::fetch(&client, "consents") {
        Err(error) if error.is::<UnsupportedByNodeError>() => OwnershipScan::default(),
        result => result?,
    };
    let parse_names = |response: &Value| Ok(parse_response::<FactorsCleaned>(response)?.removed);
    let removed = factors.apply(&client, args, gone, "factors/clean", parse_names)?;
    let removed_consents = consents.apply(&client, args, gone, "consents/clean", parse_names)?;
    let reason = "not found in any directory or users file";
    let extra = json!({ "consents_removed": removed_consents });
    factors.print_result(args, gone, "removed", reason, &removed, extra)?;
    if !args.json && consents.scanned > 0 {
        let verb = if args.dry_run { "would be " } else { "" };
        let (users, total) = (
            pluralize(removed_consents.len(), "user", "users"),
            consents.scanned,
        );
        print_stderr(&format!(
            "the consents of {users} of {total} {verb}removed: they have left or were renamed. \
             --json lists them"
        ));
    }
    factors.check_safety_limit(args, gone, "users")?;
    consents.check_safety_limit(args, gone, "users with consents")
}

pub(super) fn rebind(args: &RebindArgs) -> CommandResult {
    let (args, client) = (&args.bulk, AdminClient::new(&args.bulk.node)?);
    let (scan, selected) = (
        OwnershipScan::fetch(&client, "factors")?,
        &[OwnerStatus::Other][..],
    );
    let parse_names = |response: &Value| Ok(parse_response::<FactorsRebound>(response)?.rebound);
    let rebound = scan.apply(&client, args, selected, "factors/rebind", parse_names)?;
    let reason = "the same users with new ids";
    scan.print_result(args, selected, "rebound", reason, &rebound, json!({}))?;
    scan.check_safety_limit(args, selected, "users")
}

impl OwnershipScan {
    /// Changes the selected records, unless that would exceed the safety limit. Returns the
    /// affected users, also in a dry run.
    fn apply(
        &self,
        client: &AdminClient,
        args: &BulkChangeArgs,
        selected: &[OwnerStatus],
        path: &str,
        parse_names: fn(&Value) -> anyhow::Result<Vec<String>>,
    ) -> anyhow::Result<Vec<String>> {
        let affected = self.names_with_status(selected);
        if args.dry_run {
            return Ok(affected);
        }
        let mut changed = Vec::new();
        if args.many || self.is_within_safety_limit(selected) {
            for batch in affected.chunks(USERS_PER_REQUEST) {
                let users = json!({ "users": batch });
                changed.extend(parse_names(
                    &client.post_json(&format!("/admin/v1/{path}"), &users)?,
                )?);
            }
        }
        Ok(changed)
    }

    /// Prints the affected users. `extra` adds fields to the JSON output.
    fn print_result(
        &self,
        args: &BulkChangeArgs,
        selected: &[OwnerStatus],
        action: &str,
        reason: &str,
        changed: &[String],
        extra: Value,
    ) -> CommandResult {
        if args.json {
            let mut output = self.kept_json(selected);
            output[action] = json!(changed);
            output["dry_run"] = json!(args.dry_run);
            if let (Some(output), Value::Object(extra)) = (output.as_object_mut(), extra) {
                output.extend(extra);
            }
            return print_json(&output);
        }
        for name in changed {
            print(&format!("{}\n", sanitize(name)))?;
        }
        self.print_kept(selected);
        let verb = if args.dry_run { "would be " } else { "" };
        let (users, total) = (pluralize(changed.len(), "user", "users"), self.scanned);
        print_stderr(&format!("{users} of {total} {verb}{action}: {reason}"));
        Ok(())
    }

    /// Fails if `apply` did nothing because too many users are affected.
    fn check_safety_limit(
        &self,
        args: &BulkChangeArgs,
        selected: &[OwnerStatus],
        noun: &str,
    ) -> CommandResult {
        if args.dry_run || args.many || self.is_within_safety_limit(selected) {
            return Ok(());
        }
        let (affected, total) = (self.names_with_status(selected).len(), self.scanned);
        Err(anyhow!(
            "this would affect {affected} of {total} {noun}, which is unusually many: review them \
             with --dry-run, and repeat with --many"
        )
        .into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mass_removal_needs_confirmation() {
        for (affected, total, expected) in [
            (1, 1, false),
            (1, 2, true),
            (5, 6, false),
            (5, 10, true),
            (6, 12, false),
            (200, 1_000, true),
            (201, 1_000, false),
        ] {
            assert_eq!(
                is_small_share(affected, total),
                expected,
                "{affected} of {total}"
            );
        }
    }

    #[test]
    fn renamed_user_is_not_treated_as_deprovisioned() {
        let record = |name: &str, owner: OwnerStatus| OwnershipEntry {
            user: name.to_owned(),
            owner,
            source: "campus".to_owned(),
        };
        let mut scan = OwnershipScan {
            records: vec![
                record("left", OwnerStatus::Gone),
                record("doe", OwnerStatus::Renamed("smith".to_owned())),
                record("new", OwnerStatus::Other),
                record("old", OwnerStatus::SourceNotConfigured("staff".to_owned())),
                record("early", OwnerStatus::GoneWithoutId),
            ],
            scanned: 100,
            users_per_source: [("campus".to_owned(), 4), ("other".to_owned(), 96)].into(),
        };
        let gone = [OwnerStatus::Gone];
        assert_eq!(scan.names_with_status(&gone), ["left"]);
        assert_eq!(scan.names_with_status(&[OwnerStatus::Other]), ["new"]);
        assert_eq!(scan.kept_without_id(&gone), ["early"]);
        let all_gone = [OwnerStatus::Gone, OwnerStatus::GoneWithoutId];
        assert_eq!(scan.kept_without_id(&all_gone), [""; 0]);
        assert!(scan.renamed().eq([("doe", "smith")]));
        assert!(scan.with_unconfigured_source().eq([("old", "staff")]));
        assert!(scan.is_within_safety_limit(&gone));
        // The limit is per source, so a large directory cannot mask the loss of all users of a
        // small one.
        scan.users_per_source.insert("campus".to_owned(), 1);
        assert!(!scan.is_within_safety_limit(&gone));
    }
}
