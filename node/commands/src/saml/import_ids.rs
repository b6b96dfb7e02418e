//! `castor saml import-ids`: takes over the persistent names that a Shibboleth identity provider has stored in its database.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::json;

use super::NodeAndFormat;
use super::looked_up::LookedUp;
use super::owners::Unclear;
use super::shibpid::{Entry, entries, is_damaged};
use crate::client::{Client, read_answer};
use crate::table::harmless;
use crate::{Done, print, print_json, say};
use castor_api::saml::Imported;
use castor_cluster::documents::name_ids::{KnownName, Wish, place};
use castor_config::source::read_up_to;
use castor_user::UserKey;
use castor_util::words::count_of;

/// Largest file that is read: about a million rows.
const FILE_MAX: u64 = 256 << 20;
/// About so many names are in one request.
const NAMES_AT_ONCE: usize = 5_000;
/// So many lines that cannot be taken are named; the others are counted.
const NAMED_MAX: usize = 20;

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
    local_entity: Option<String>,
    /// Removes the IDs of the users and SPs in the file, including random IDs that Castor
    /// generated.
    #[arg(long)]
    remove: bool,
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    asked: NodeAndFormat,
}

/// What a table has.
#[derive(Debug, Default)]
struct Found {
    /// By document, and within it by application and folded user name: so every document is written once.
    names: BTreeMap<String, BTreeMap<(String, UserKey), KnownName>>,
    /// The identity providers that have given out names.
    issuers: BTreeSet<String>,
    deactivated: usize,
    /// How many rows have a name that the application has chosen.
    peer_provided: usize,
    refused: Vec<String>,
}

pub(super) fn run(args: &ImportIdsArgs) -> Done {
    let text = read(&args.file).with_context(|| args.file.display().to_string())?;
    let wish = if args.remove {
        Wish::Remove
    } else {
        Wish::Take
    };
    let found = Found::read(&text, args.local_entity.as_deref(), wish)?;
    drop(text);
    let client = Client::new(&args.asked.node)?;
    let people = found.names.values().flat_map(BTreeMap::values);
    let applications: BTreeSet<&str> = people.clone().map(|one| one.application.as_str()).collect();
    let (total, applications) = (people.clone().count(), applications.len());
    let example = people
        .clone()
        .find_map(|one| Some((one, one.name.as_ref()?)));
    let mut changed = 0;
    for names in found.requests() {
        let body = json!({ "names": names, "remove": args.remove, "trial": args.dry_run });
        let answer = client.post_json("/admin/v1/saml/name-ids", &body)?;
        changed += read_answer::<Imported>(&answer)?.changed;
    }
    let looked_up = match wish {
        Wish::Take => LookedUp::ask(&client, people),
        Wish::Remove => None,
    };
    if args.asked.json {
        print_json(&json!({
            "people_looked_up": looked_up.as_ref().map(|one| one.people),
            "people_unknown": looked_up.as_ref().map(|one| one.unknown.len()),
            "ids": total,
            "changed": changed,
            "applications": applications,
            "deactivated": found.deactivated,
            "peer_provided": found.peer_provided,
            "refused": found.refused,
            "dry_run": args.dry_run,
        }))?;
    } else {
        found.tell(wish);
        if let Some(says) = looked_up.and_then(|one| one.says()) {
            say(&says);
        }
        if let Some((known, name)) = example.filter(|_| args.dry_run) {
            let [person, at, name] =
                [&known.person, &known.application, name].map(|text| harmless(text));
            say(&format!("for example, {person} is {name} at {at}"));
        }
        let ids = count_of(total, "id", "ids");
        let at = count_of(applications, "SP", "SPs");
        let verb = match (args.dry_run, args.remove) {
            (true, _) => "would change",
            (false, true) => "removed",
            (false, false) => "changed",
        };
        print(&format!("{ids} of {at}, {changed} {verb}\n"))?;
    }
    match found.refused.len() {
        0 => Ok(()),
        refused => Err(anyhow!(
            "not imported, see above: {}",
            count_of(refused, "case", "cases")
        )
        .into()),
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    read_up_to(path, FILE_MAX).map_err(|error| match error.kind() {
        std::io::ErrorKind::FileTooLarge => {
            anyhow!("it is {error}: export a few SPs at a time")
        }
        _ => error.into(),
    })
}

fn known(entry: &Entry) -> KnownName {
    KnownName {
        application: entry.application.clone(),
        person: entry.person.clone(),
        name: Some(entry.name.clone()),
        ..KnownName::default()
    }
}

/// Stops the import at a row that does not say whose id is in force. Without the row, an older id could be used.
fn check_order(entry: &Entry, line: usize) -> anyhow::Result<()> {
    if entry.local_id.is_empty() || !is_date(&entry.created) {
        bail!("line {line} needs a localId, and a creationDate such as 2026-01-31 10:00:00");
    }
    if entry.is_deactivation_unclear {
        bail!(
            "line {line}: the deactivationDate must be empty, NULL, or the date when the id was deactivated"
        );
    }
    Ok(())
}

/// Whether dates of this form can be sorted as text. Databases write none as zeros, which is the oldest.
fn is_date(text: &str) -> bool {
    let mut letters = text.chars();
    let is_right = |wanted| match (wanted, letters.next()) {
        ('0', Some(letter)) => letter.is_ascii_digit(),
        (_, letter) => letter == Some(wanted),
    };
    text.is_empty() || "0000-00-00".chars().all(is_right)
}

impl Found {
    /// Reads a table. Without a `wish` to remove ids, people whose ids may be those of somebody else are left out.
    fn read(text: &str, issuer: Option<&str>, wish: Wish) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let mut rows = Vec::new();
        for (line, entry) in entries(text)? {
            let mut entry = match entry {
                Ok(entry) => entry,
                Err(why) => {
                    found.refused.push(format!("line {line}: {why}"));
                    continue;
                }
            };
            let own = entry.issuer.as_deref();
            if own.is_some() && issuer.is_some() && own != issuer {
                continue;
            }
            check_order(&entry, line)?;
            if is_damaged(&entry.name) {
                let why = "a spreadsheet or an editor has changed the persistentId: use the file as it was exported";
                found.refused.push(format!("line {line}: {why}"));
                entry.name.clear();
            } else if let Err(why) = known(&entry).check() {
                found.refused.push(format!("line {line}: {why}"));
            }
            found.issuers.extend(entry.issuer.clone());
            rows.push(entry);
        }
        if found.issuers.len() > 1 && issuer.is_none() {
            let issuers: Vec<&str> = found.issuers.iter().map(String::as_str).collect();
            let issuers = harmless(&issuers.join(", "));
            bail!(
                "the ids are of several identity providers ({issuers}): choose one with --local-entity"
            );
        }
        if rows.is_empty() && found.refused.is_empty() {
            bail!(
                "there are no ids in it{}",
                match issuer {
                    Some(issuer) => format!(" whose localEntity is {}", harmless(issuer)),
                    None => String::new(),
                }
            );
        }
        let unclear = match wish {
            Wish::Take => Unclear::among(&rows),
            Wish::Remove => Unclear::default(),
        };
        found.refused.extend(unclear.reasons);
        rows.sort_by(|one, other| one.created.cmp(&other.created));
        for entry in rows {
            if !unclear.names.contains(&UserKey::of(&entry.person)) {
                found.add_row(&entry);
            }
        }
        Ok(found)
    }

    /// Takes a row that is newer than all before.
    fn add_row(&mut self, entry: &Entry) {
        let mut known = known(entry);
        if known.check().is_err() {
            return;
        }
        self.peer_provided += usize::from(entry.is_peer_provided);
        if entry.is_deactivated {
            self.deactivated += 1;
            known.ended.extend(known.name.take());
        }
        let person = UserKey::of(&known.person);
        let document = self.names.entry(place(person.as_str()).key).or_default();
        let former = document.entry((known.application.clone(), person));
        let former = former.or_default();
        // Of several ids, a Shibboleth identity provider gives out the newest.
        known.ended.append(&mut former.ended);
        known.ended.extend(former.name.take());
        *former = known;
    }

    /// The names for each request: whole documents.
    fn requests(&self) -> impl Iterator<Item = Vec<&KnownName>> {
        let mut documents = self.names.values().peekable();
        std::iter::from_fn(move || {
            let mut names: Vec<&KnownName> = documents.next()?.values().collect();
            while let Some(more) =
                documents.next_if(|more| names.len() + more.len() <= NAMES_AT_ONCE)
            {
                names.extend(more.values());
            }
            Some(names)
        })
    }

    fn tell(&self, wish: Wish) {
        for why in self.refused.iter().take(NAMED_MAX) {
            say(&harmless(why));
        }
        if self.refused.len() > NAMED_MAX {
            say(&format!("and {} more", self.refused.len() - NAMED_MAX));
        }
        if self.deactivated > 0 {
            let ids = count_of(self.deactivated, "deactivated id is", "deactivated ids are");
            say(&format!("{ids} not issued again"));
        }
        let mut people = self.names.values().flat_map(BTreeMap::values);
        if wish == Wish::Remove && people.any(|one| one.name.is_none()) {
            say(
                "the random ids that Castor issued in place of deactivated ones are deleted: \
                 after another import, users get different ones",
            );
        }
        if self.peer_provided > 0 {
            let rows = count_of(self.peer_provided, "row has", "rows have");
            say(&format!(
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

    fn read(rows: &str) -> Found {
        Found::read(rows, None, Wish::Take).unwrap()
    }

    /// Application, person, and the id if it counts.
    fn ids(found: &Found) -> BTreeSet<(&str, &str, Option<&str>)> {
        let names = found.requests().flatten().map(|one| {
            let name = one.name.as_deref();
            (one.application.as_str(), one.person.as_str(), name)
        });
        names.collect()
    }

    #[test]
    fn the_newest_id_of_each_person_counts() {
        let found = read(ROWS);
        let expected = [
            ("wiki", "Jane", Some("A")),
            ("wiki", "joe", None),
            ("moodle", "joe", Some("D")),
        ];
        assert_eq!(ids(&found), BTreeSet::from(expected));
        assert_eq!((found.deactivated, found.peer_provided), (1, 1));
        assert!(
            found.refused[0].starts_with("line 6: the persistent id must"),
            "{:?}",
            found.refused
        );
        let ended = read(&format!("{ROWS}idp,wiki,E,jane,1,,2022-01-01,2023-01-01\n"));
        assert!(ids(&ended).contains(&("wiki", "jane", None)));
        let empty = read(&format!("{ROWS}idp,moodle,,jane,1,,2020-01-01,\n"));
        assert_eq!((ids(&empty), empty.refused.len()), (ids(&found), 2));
    }

    #[test]
    fn nobody_gets_the_id_of_somebody_else() {
        let head = ROWS.lines().next().unwrap();
        let joe = "idp,wiki,J,joe,9,,2020-01-01,";
        for (rows, says) in [
            // The user name belongs to another person, also if she has been elsewhere alone, or has no id any more.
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
            // The person has another user name.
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
            let table = format!("{head}\n{rows}\n{joe}\n");
            let found = read(&table);
            let others = BTreeSet::from([("wiki", "joe", Some("J"))]);
            assert_eq!(ids(&found), others, "{rows}");
            assert_eq!(found.refused.len(), 1, "{:?}", found.refused);
            assert!(found.refused[0].starts_with(says), "{:?}", found.refused);
            let removed = Found::read(&table, None, Wish::Remove).unwrap();
            assert!(ids(&removed).len() > 1 && removed.refused.is_empty());
        }
        let ended = "idp,wiki,A,jane,1,,2015-01-01,2020-01-01\nidp,wiki,B,jane,2,,2021-01-01,";
        let found = read(&format!("{head}\n{ended}\n"));
        let present = BTreeSet::from([("wiki", "jane", Some("B"))]);
        assert_eq!((ids(&found), found.refused.len()), (present, 0));
    }

    #[test]
    fn a_row_that_does_not_say_whose_id_it_has_stops_the_import() {
        for row in [
            "idp,wiki,X,jane,,,2020-01-01,",
            "idp,wiki,X,jane,1,,31.1.2020,",
        ] {
            let error = Found::read(&format!("{ROWS}{row}\n"), None, Wish::Take).unwrap_err();
            assert!(
                error.to_string().starts_with("line 7 needs a localId"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_the_names_of_one_identity_provider_are_taken() {
        let rows = format!("{ROWS}test,wiki,X,jane,1,,2020-01-01,\n");
        let read = |issuer| Found::read(&rows, issuer, Wish::Take);
        let error = read(None).unwrap_err().to_string();
        assert!(
            error.contains("(idp, test): choose one with --local-entity"),
            "{error}"
        );
        let found = read(Some("test")).unwrap();
        assert_eq!(found.requests().flatten().count(), 1);
        let error = read(Some("other")).unwrap_err().to_string();
        assert!(error.contains("is other"), "{error}");
    }

    #[test]
    fn each_document_is_in_one_request() {
        let row = |number| format!("idp,wiki,id{number},person{number},{number},,2020-01-01,\n");
        let rows: String = (0..12_000).map(row).collect();
        let found = read(&rows);
        let requests: Vec<Vec<&KnownName>> = found.requests().collect();
        assert_eq!(requests.iter().map(Vec::len).sum::<usize>(), 12_000);
        let places = requests.iter().flat_map(|names| {
            let places: BTreeSet<String> = names.iter().map(|one| place(&one.person).key).collect();
            places
        });
        assert_eq!(places.count(), 256);
        assert!(requests.len() < 5 && requests.iter().all(|names| names.len() <= NAMES_AT_ONCE));
    }

    #[test]
    fn only_a_date_deactivates_an_id() {
        let table =
            |end: &str| format!("idp,wiki,Xk3+9a=,ada,4711,(null),2019-03-04 10:00:00,{end}\n");
        for (end, id) in [
            ("(null)", Some("Xk3+9a=")),
            ("None", Some("Xk3+9a=")),
            ("2020-01-31", None),
            ("31.1.2020 10:00", None),
            ("31-JAN-20", None),
        ] {
            assert_eq!(
                ids(&read(&table(end))),
                BTreeSet::from([("wiki", "ada", id)]),
                "{end}"
            );
        }
        for end in ["no", "0", "########", "00.00.0000", "1970-01-01 00:00:00"] {
            let error = Found::read(&table(end), None, Wish::Take).unwrap_err();
            assert!(
                error.to_string().contains("deactivationDate"),
                "{end}: {error}"
            );
        }
    }

    #[test]
    fn a_placeholder_never_becomes_an_id() {
        for id in ["(null)", "#NAME?", "=+Xk3", "1.23E+27", "Xk\u{200b}3"] {
            let found = read(&format!("idp,wiki,{id},ada,4711,,2019-03-04,\n"));
            assert_eq!((ids(&found).len(), found.refused.len()), (0, 1), "{id}");
        }
    }
}
