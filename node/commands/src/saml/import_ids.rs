//! `castor saml import-ids`: imports the persistent IDs stored in the database of a Shibboleth IdP.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::json;

use super::id_conflicts::OwnerConflicts;
use super::shibpid::{ShibpidRow, is_mangled, parse_rows};
use super::user_sample::UserSample;
use crate::client::{AdminClient, CommonArgs, parse_response};
use crate::table::sanitize;
use crate::{CommandResult, print, print_json, print_stderr};
use castor_api::saml::NameIdsImported;
use castor_api::selector::Selector;
use castor_cluster::documents::name_ids::{ImportedNameId, NameIdAction, shard_id};
use castor_config::source::read_up_to;
use castor_user::UserKey;
use castor_util::formatting::pluralize;

/// About a million rows.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// Approximate, because a document is never split.
const IDS_PER_REQUEST: usize = 5_000;
/// Further errors are only counted.
const MAX_LISTED_ERRORS: usize = 20;

/// Imports stored persistent IDs from the database of a Shibboleth IdP, so that SPs continue to
/// recognize users.
///
/// The file is a CSV export of the table shibpid. Any separator is accepted, and NULL may be
/// written as \N, NULL or an empty field. Without a header line, the columns must be in this order:
/// localEntity, peerEntity, persistentId, principalName, localId, peerProvidedId, creationDate,
/// deactivationDate.
///
/// If a user has several IDs for one SP, the newest is used. If that one is deactivated, the user
/// gets a new, random ID. peerProvidedId is ignored.
///
/// Users are skipped if their user name has several localIds or their localId has several user
/// names, because the IDs might belong to someone else. The command prints what to do in that case.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor saml import-ids shibpid.csv --dry-run\n  castor saml import-ids shibpid.csv\n  castor \
    saml import-ids shibpid.csv --remove\n\n\
    Exit codes: 0 all rows were imported; 1 some were skipped."
)]
pub(super) struct ImportIdsArgs {
    /// The exported table.
    file: PathBuf,
    /// The localEntity whose IDs to import. Required if the table has IDs of several IdPs.
    #[arg(long, value_name = "ENTITY-ID")]
    local_entity: Option<Selector>,
    /// Removes the IDs of the users and SPs in the file, including random IDs that Castor
    /// generated.
    #[arg(long)]
    remove: bool,
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// The parsed contents of an exported table.
#[derive(Debug, Default)]
struct PersistentIdImport {
    /// Keyed by document, then by SP and normalized user name, so that each document is written
    /// once.
    ids_by_document: BTreeMap<String, BTreeMap<(String, UserKey), ImportedNameId>>,
    /// The IdPs that issued the IDs.
    issuers: BTreeSet<String>,
    deactivated: usize,
    /// The number of rows with a `peerProvidedId`.
    peer_provided: usize,
    rejected: Vec<String>,
}

pub(super) fn run(args: &ImportIdsArgs) -> CommandResult {
    let text = read_export(&args.file).with_context(|| args.file.display().to_string())?;
    let action = if args.remove {
        NameIdAction::Remove
    } else {
        NameIdAction::Import
    };
    let import = PersistentIdImport::parse(&text, args.local_entity.as_deref(), action)?;
    drop(text);
    let client = AdminClient::new(&args.common.node)?;
    let records = import.ids_by_document.values().flat_map(BTreeMap::values);
    let sps: BTreeSet<&str> = records
        .clone()
        .map(|item| item.entity_id.as_str())
        .collect();
    let (total, sps) = (records.clone().count(), sps.len());
    let example = records
        .clone()
        .find_map(|item| Some((item, item.name.as_ref()?)));
    let mut changed = 0;
    for names in import.batches() {
        let body = json!({ "names": names, "remove": args.remove, "trial": args.dry_run });
        let response = client.post_json("/admin/v1/saml/name-ids", &body)?;
        changed += parse_response::<NameIdsImported>(&response)?.changed;
    }
    let sample = match action {
        NameIdAction::Import => UserSample::look_up(&client, records),
        NameIdAction::Remove => None,
    };
    if args.common.json {
        print_json(&json!({
            "people_looked_up": sample.as_ref().map(|item| item.size),
            "people_unknown": sample.as_ref().map(|item| item.unknown.len()),
            "ids": total,
            "changed": changed,
            "applications": sps,
            "deactivated": import.deactivated,
            "peer_provided": import.peer_provided,
            "refused": import.rejected,
            "dry_run": args.dry_run,
        }))?;
    } else {
        import.print_warnings(action);
        if let Some(message) = sample.and_then(|item| item.warning()) {
            print_stderr(&message);
        }
        if let Some((record, name)) = example.filter(|_| args.dry_run) {
            let [user, sp, name] =
                [&record.user, &record.entity_id, name].map(|text| sanitize(text));
            print_stderr(&format!("for example, {user} is {name} at {sp}"));
        }
        let ids = pluralize(total, "id", "ids");
        let sp = pluralize(sps, "SP", "SPs");
        let verb = match (args.dry_run, args.remove) {
            (true, _) => "would change",
            (false, true) => "removed",
            (false, false) => "changed",
        };
        print(&format!("{ids} of {sp}, {changed} {verb}\n"))?;
    }
    match import.rejected.len() {
        0 => Ok(()),
        refused => Err(anyhow!(
            "not imported, see above: {}",
            pluralize(refused, "case", "cases")
        )
        .into()),
    }
}

fn read_export(path: &Path) -> anyhow::Result<String> {
    read_up_to(path, MAX_FILE_BYTES).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => {
            anyhow!("it is {error}: export a few SPs at a time")
        }
        _ => error.into(),
    })
}

fn to_record(row: &ShibpidRow) -> ImportedNameId {
    ImportedNameId {
        entity_id: row.sp.clone(),
        user: row.user.clone(),
        name: Some(row.persistent_id.clone()),
        ..ImportedNameId::default()
    }
}

/// Aborts on a row whose owner, age or status is unclear. Skipping it could reactivate an older ID.
fn check_required_columns(row: &ShibpidRow, line: usize) -> anyhow::Result<()> {
    if row.local_id.is_empty() || !is_sortable_date(&row.created) {
        bail!("line {line} needs a localId, and a creationDate such as 2026-01-31 10:00:00");
    }
    if row.is_deactivation_unclear {
        bail!(
            "line {line}: the deactivationDate must be empty, NULL, or the date when the id was deactivated"
        );
    }
    Ok(())
}

/// Returns whether a date sorts correctly as text. Databases write a missing date as zeros, which
/// sorts first.
fn is_sortable_date(text: &str) -> bool {
    let mut chars = text.chars();
    let matches_pattern = |expected| match (expected, chars.next()) {
        ('0', Some(c)) => c.is_ascii_digit(),
        (_, c) => c == Some(expected),
    };
    text.is_empty() || "0000-00-00".chars().all(matches_pattern)
}

impl PersistentIdImport {
    /// Parses a table. Unless IDs are being removed, users whose IDs might belong to another user
    /// are skipped.
    fn parse(text: &str, issuer: Option<&str>, action: NameIdAction) -> anyhow::Result<Self> {
        let mut import = Self::default();
        let mut rows = Vec::new();
        for (line, row) in parse_rows(text)? {
            let mut row = match row {
                Ok(row) => row,
                Err(reason) => {
                    import.rejected.push(format!("line {line}: {reason}"));
                    continue;
                }
            };
            let row_issuer = row.issuer.as_deref();
            if row_issuer.is_some() && issuer.is_some() && row_issuer != issuer {
                continue;
            }
            check_required_columns(&row, line)?;
            if is_mangled(&row.persistent_id) {
                let reason = "a spreadsheet or an editor has changed the persistentId: use the file as it was exported";
                import.rejected.push(format!("line {line}: {reason}"));
                row.persistent_id.clear();
            } else if let Err(reason) = to_record(&row).validate() {
                import.rejected.push(format!("line {line}: {reason}"));
            }
            import.issuers.extend(row.issuer.clone());
            rows.push(row);
        }
        if import.issuers.len() > 1 && issuer.is_none() {
            let issuers: Vec<&str> = import.issuers.iter().map(String::as_str).collect();
            let issuers = sanitize(&issuers.join(", "));
            bail!(
                "the ids are of several identity providers ({issuers}): choose one with --local-entity"
            );
        }
        if rows.is_empty() && import.rejected.is_empty() {
            bail!(
                "there are no ids in it{}",
                match issuer {
                    Some(issuer) => format!(" whose localEntity is {}", sanitize(issuer)),
                    None => String::new(),
                }
            );
        }
        let conflicts = match action {
            NameIdAction::Import => OwnerConflicts::find(&rows),
            NameIdAction::Remove => OwnerConflicts::default(),
        };
        import.rejected.extend(conflicts.reasons);
        rows.sort_by(|a, b| a.created.cmp(&b.created));
        for row in rows {
            if !conflicts.users.contains(&UserKey::new(&row.user)) {
                import.add_row(&row);
            }
        }
        Ok(import)
    }

    /// Rows must be added from oldest to newest.
    fn add_row(&mut self, row: &ShibpidRow) {
        let mut record = to_record(row);
        if record.validate().is_err() {
            return;
        }
        self.peer_provided += usize::from(row.is_peer_provided);
        if row.is_deactivated {
            self.deactivated += 1;
            record.revoked.extend(record.name.take());
        }
        let user = UserKey::new(&record.user);
        let document = self
            .ids_by_document
            .entry(shard_id(user.as_str()).key)
            .or_default();
        let previous = document.entry((record.entity_id.clone(), user));
        let previous = previous.or_default();
        // Of several IDs, Shibboleth issues the newest.
        record.revoked.append(&mut previous.revoked);
        record.revoked.extend(previous.name.take());
        *previous = record;
    }

    /// Groups the IDs into requests, without splitting a document.
    fn batches(&self) -> impl Iterator<Item = Vec<&ImportedNameId>> {
        let mut documents = self.ids_by_document.values().peekable();
        std::iter::from_fn(move || {
            let mut names: Vec<&ImportedNameId> = documents.next()?.values().collect();
            while let Some(next) =
                documents.next_if(|next| names.len() + next.len() <= IDS_PER_REQUEST)
            {
                names.extend(next.values());
            }
            Some(names)
        })
    }

    fn print_warnings(&self, action: NameIdAction) {
        for reason in self.rejected.iter().take(MAX_LISTED_ERRORS) {
            print_stderr(&sanitize(reason));
        }
        if self.rejected.len() > MAX_LISTED_ERRORS {
            print_stderr(&format!(
                "and {} more",
                self.rejected.len() - MAX_LISTED_ERRORS
            ));
        }
        if self.deactivated > 0 {
            let ids = pluralize(self.deactivated, "deactivated id is", "deactivated ids are");
            print_stderr(&format!("{ids} not issued again"));
        }
        let mut records = self.ids_by_document.values().flat_map(BTreeMap::values);
        if action == NameIdAction::Remove && records.any(|record| record.name.is_none()) {
            print_stderr(
                "the random ids that Castor issued in place of deactivated ones are deleted: \
                 after another import, users get different ones",
            );
        }
        if self.peer_provided > 0 {
            let rows = pluralize(self.peer_provided, "row has", "rows have");
            print_stderr(&format!(
                "{rows} a peerProvidedId, which Castor does not use: SPs receive the persistentId"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &str = "localEntity,peerEntity,persistentId,principalName,localId,peerProvidedId,creationDate,deactivationDate\n\
        idp,wiki,A,Jane,1,,2021-01-01,\n\
        idp,wiki,B,jane,1,,2020-01-01,\n\
        idp,wiki,C,joe,2,mine,2020-01-01,2021-01-01\n\
        idp,moodle,D,joe,2,,2020-01-01,\n\
        idp,moodle,,jim,3,,2020-01-01,\n";

    fn parse(rows: &str) -> PersistentIdImport {
        PersistentIdImport::parse(rows, None, NameIdAction::Import).unwrap()
    }

    /// Returns each SP, user and active ID.
    fn ids(import: &PersistentIdImport) -> BTreeSet<(&str, &str, Option<&str>)> {
        let names = import.batches().flatten().map(|record| {
            let name = record.name.as_deref();
            (record.entity_id.as_str(), record.user.as_str(), name)
        });
        names.collect()
    }

    #[test]
    fn newest_id_of_each_user_wins() {
        let import = parse(ROWS);
        let expected = [
            ("wiki", "Jane", Some("A")),
            ("wiki", "joe", None),
            ("moodle", "joe", Some("D")),
        ];
        assert_eq!(ids(&import), BTreeSet::from(expected));
        assert_eq!((import.deactivated, import.peer_provided), (1, 1));
        assert!(
            import.rejected[0].starts_with("line 6: the persistent id must"),
            "{:?}",
            import.rejected
        );
        let deactivated = parse(&format!("{ROWS}idp,wiki,E,jane,1,,2022-01-01,2023-01-01\n"));
        assert!(ids(&deactivated).contains(&("wiki", "jane", None)));
        let empty = parse(&format!("{ROWS}idp,moodle,,jane,1,,2020-01-01,\n"));
        assert_eq!((ids(&empty), empty.rejected.len()), (ids(&import), 2));
    }

    #[test]
    fn ids_with_ambiguous_owner_are_skipped() {
        let header = ROWS.lines().next().unwrap();
        let joe = "idp,wiki,J,joe,9,,2020-01-01,";
        for (rows, expected) in [
            // The user name was reassigned, even if its new owner has used only other SPs or has no
            // active ID.
            (
                "idp,wiki,A,jane,1,,2015-01-01,\nidp,wiki,B,jane,2,,2021-01-01,",
                "jane has the localId 1 and the newer 2: remove",
            ),
            (
                "idp,wiki,A,jane,1,,2015-01-01,\nidp,moodle,B,JANE,2,,2021-01-01,",
                "jane has the localId 1 and the newer 2: remove",
            ),
            (
                "idp,wiki,A,jane,1,,2015-01-01,\nidp,wiki,B,jane,2,,2021-01-01,2022-01-01",
                "jane has the localId 1 and the newer 2: remove",
            ),
            // The user was renamed.
            (
                "idp,wiki,A,jane,1,,2015-01-01,\nidp,moodle,B,jsmith,1,,2021-01-01,",
                "the localId 1 has the principalName jane and the newer jsmith: write",
            ),
            // An edited table.
            (
                "idp,wiki,A,jane,1,,2015-01-01,\nidp,wiki,A,jim,2,,2021-01-01,",
                "jane and jim have the same persistentId at wiki: remove",
            ),
        ] {
            let table = format!("{header}\n{rows}\n{joe}\n");
            let import = parse(&table);
            let others = BTreeSet::from([("wiki", "joe", Some("J"))]);
            assert_eq!(ids(&import), others, "{rows}");
            assert_eq!(import.rejected.len(), 1, "{:?}", import.rejected);
            assert!(
                import.rejected[0].starts_with(expected),
                "{:?}",
                import.rejected
            );
            let removed = PersistentIdImport::parse(&table, None, NameIdAction::Remove).unwrap();
            assert!(ids(&removed).len() > 1 && removed.rejected.is_empty());
        }
        let deactivated_rows =
            "idp,wiki,A,jane,1,,2015-01-01,2020-01-01\nidp,wiki,B,jane,2,,2021-01-01,";
        let import = parse(&format!("{header}\n{deactivated_rows}\n"));
        let active = BTreeSet::from([("wiki", "jane", Some("B"))]);
        assert_eq!((ids(&import), import.rejected.len()), (active, 0));
    }

    #[test]
    fn missing_local_id_or_invalid_date_aborts_import() {
        for row in [
            "idp,wiki,X,jane,,,2020-01-01,",
            "idp,wiki,X,jane,1,,31.1.2020,",
        ] {
            let error =
                PersistentIdImport::parse(&format!("{ROWS}{row}\n"), None, NameIdAction::Import)
                    .unwrap_err();
            assert!(
                error.to_string().starts_with("line 7 needs a localId"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_ids_of_one_idp_are_imported() {
        let rows = format!("{ROWS}test,wiki,X,jane,1,,2020-01-01,\n");
        let parse_for = |issuer| PersistentIdImport::parse(&rows, issuer, NameIdAction::Import);
        let error = parse_for(None).unwrap_err().to_string();
        assert!(
            error.contains("(idp, test): choose one with --local-entity"),
            "{error}"
        );
        let import = parse_for(Some("test")).unwrap();
        assert_eq!(import.batches().flatten().count(), 1);
        let error = parse_for(Some("other")).unwrap_err().to_string();
        assert!(error.contains("is other"), "{error}");
    }

    #[test]
    fn documents_are_not_split_across_batches() {
        let row = |number| format!("idp,wiki,id{number},person{number},{number},,2020-01-01,\n");
        let rows: String = (0..12_000).map(row).collect();
        let import = parse(&rows);
        let requests: Vec<Vec<&ImportedNameId>> = import.batches().collect();
        assert_eq!(requests.iter().map(Vec::len).sum::<usize>(), 12_000);
        let documents = requests.iter().flat_map(|names| {
            let documents: BTreeSet<String> = names
                .iter()
                .map(|record| shard_id(&record.user).key)
                .collect();
            documents
        });
        assert_eq!(documents.count(), 256);
        assert!(requests.len() < 5 && requests.iter().all(|names| names.len() <= IDS_PER_REQUEST));
    }

    #[test]
    fn only_a_date_deactivates_an_id() {
        let table = |deactivation: &str| {
            format!("idp,wiki,Xk3+9a=,ada,4711,(null),2019-03-04 10:00:00,{deactivation}\n")
        };
        for (deactivation, id) in [
            ("(null)", Some("Xk3+9a=")),
            ("None", Some("Xk3+9a=")),
            ("2020-01-31", None),
            ("31.1.2020 10:00", None),
            ("31-JAN-20", None),
        ] {
            assert_eq!(
                ids(&parse(&table(deactivation))),
                BTreeSet::from([("wiki", "ada", id)]),
                "{deactivation}"
            );
        }
        for deactivation in ["no", "0", "########", "00.00.0000", "1970-01-01 00:00:00"] {
            let error = PersistentIdImport::parse(&table(deactivation), None, NameIdAction::Import)
                .unwrap_err();
            assert!(
                error.to_string().contains("deactivationDate"),
                "{deactivation}: {error}"
            );
        }
    }

    #[test]
    fn placeholder_is_never_imported_as_id() {
        for id in ["(null)", "#NAME?", "=+Xk3", "1.23E+27", "Xk\u{200b}3"] {
            let import = parse(&format!("idp,wiki,{id},ada,4711,,2019-03-04,\n"));
            assert_eq!((ids(&import).len(), import.rejected.len()), (0, 1), "{id}");
        }
    }
}
