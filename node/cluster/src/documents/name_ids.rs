//! The persistent names that another identity provider has given out, by which SAML applications know people.
//!
//! A document has those of some people, at all applications. So 100,000 names need few documents, and one small document
//! answers a question. Promises: the same names make the same documents, in whatever order they come; spellings of a user name
//! that differ only in case have one persistent name. It does not remember the names that have ended: an older export gives
//! them out again.

use std::collections::BTreeMap;

use castor_documents::{Id, Version, Versions};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Change, ChangeRefusal, Documents, Seen};
use castor_util::boxed;
use castor_util::clock::Rng;

/// The kind of the documents; the key says whose names they have. An older release refuses it, because its nodes would give
/// applications other names.
pub const NAME_IDS: &str = "saml-name-ids";

/// Longest persistent name, as the standard has it, and longest name of a person.
const NAME_MAX: usize = 256;
/// Longest entity id, as the standard has it.
const ENTITY_ID_MAX: usize = 1024;

/// By entity id.
type Names = BTreeMap<String, People>;
/// By user name without case.
type People = BTreeMap<String, Stored>;

/// The persistent name of a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    id: String,
    /// The user name as written, if it has upper case.
    #[serde(default, rename = "as", skip_serializing_if = "Option::is_none")]
    written: Option<String>,
}

/// What another identity provider knew of a person at one application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownName {
    /// The entity id.
    pub application: String,
    /// The user name. Documents have it without case.
    pub person: String,
    /// The same as written, if it has upper case. The endpoint fills it in.
    #[serde(skip)]
    pub written: Option<String>,
    /// The persistent name; `None` if all have ended. Then the person gets a random one, as from a Shibboleth identity provider.
    pub name: Option<String>,
    /// Those that have ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<String>,
}

impl KnownName {
    /// Why this cannot be stored.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), String> {
        let fits = |text: &str, most: usize| {
            (1..=most).contains(&text.len()) && !text.contains(char::is_control)
        };
        let names = self.name.iter().chain(&self.ended);
        for (what, text, most) in [
            ("the entity id", &self.application, ENTITY_ID_MAX),
            ("the user name", &self.person, NAME_MAX),
        ]
        .into_iter()
        .chain(names.map(|name| ("the persistent id", name, NAME_MAX)))
        {
            if !fits(text, most) {
                return Err(format!(
                    "{what} must have 1 to {most} bytes, without control characters"
                ));
            }
        }
        Ok(())
    }
}

/// What becomes of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// They are taken over.
    Take,
    /// They are forgotten.
    Remove,
}

/// What an import changes.
#[derive(Debug, Default)]
struct Import {
    /// The documents that differ.
    changes: Vec<Change>,
    /// How many names differ from before, or are gone.
    changed: usize,
}

impl Documents {
    /// Takes names over, or forgets them; a trial changes nothing. Returns how many differ from before.
    ///
    /// # Errors
    /// [`ChangeRefusal`].
    #[boxed]
    pub async fn import_names(
        &self,
        (wish, all): (Wish, Vec<KnownName>),
        is_trial: bool,
        by: &str,
    ) -> Result<usize, ChangeRefusal> {
        let this = self.clone();
        // It reads and writes some megabytes of text.
        let planning = tokio::task::spawn_blocking(move || {
            let versions = this.versions().read();
            import(&versions, all, wish, &this.0.rng)
        });
        let planned = planning
            .await
            .unwrap_or_else(|error| Err(error.to_string()));
        let planned = planned.map_err(ChangeRefusal::Wrong)?;
        if !is_trial {
            self.change(planned.changes, by).await?;
        }
        Ok(planned.changed)
    }
}

/// The document with the names of a person, whose user name is without case here and below.
pub fn place(person: &str) -> Id {
    let digest = blake3::hash(person.as_bytes());
    let first = digest.as_bytes().first().copied().unwrap_or_default();
    Id::new(NAME_IDS, format!("{first:02x}"))
}

/// Reads a document.
///
/// # Errors
/// Why it has no names.
pub fn read(content: &str) -> Result<(), String> {
    parse(content).map(drop)
}

fn parse(content: &str) -> Result<Names, String> {
    serde_json::from_str(content).map_err(|error| error.to_string())
}

/// The document of a person, to look into after the versions are free for others again.
pub fn find(versions: &Versions, person: &str) -> Option<Version> {
    versions.latest(&place(person)).cloned()
}

/// The persistent name of a person at an application. Where upper and lower case matter, `written` is the user
/// name as it is written, and no other spelling has the name.
pub fn name_in(
    document: &Version,
    entity_id: &str,
    person: &str,
    written: Option<&str>,
) -> Option<String> {
    let stored = read_stored(document, entity_id, person)?;
    let spelling = stored.written.as_deref().unwrap_or(person);
    written
        .is_none_or(|written| written == spelling)
        .then_some(stored.id)
}

/// The user name for which a NameID was imported, with its case.
pub fn find_owner(document: &Version, entity_id: &str, key: &str) -> Option<String> {
    let stored = read_stored(document, entity_id, key)?;
    Some(stored.written.unwrap_or_else(|| key.to_owned()))
}

fn read_stored(document: &Version, entity_id: &str, key: &str) -> Option<Stored> {
    // Other services can have thousands of entries, which are not parsed.
    let all: BTreeMap<String, &RawValue> = serde_json::from_str(document.content()?).ok()?;
    let mut users: People = serde_json::from_str(all.get(entity_id)?.get()).ok()?;
    users.remove(key)
}

/// The changes that make the wish come true, or which name cannot be stored.
fn import(
    versions: &Versions,
    all: Vec<KnownName>,
    wish: Wish,
    rng: &Rng,
) -> Result<Import, String> {
    let mut by_document: BTreeMap<Id, Vec<KnownName>> = BTreeMap::new();
    for known in all {
        let wrong = |why| format!("{} at {}: {why}", known.person, known.application);
        known.check().map_err(wrong)?;
        by_document
            .entry(place(&known.person))
            .or_default()
            .push(known);
    }
    let mut import = Import::default();
    for (id, all) in by_document {
        let latest = versions.latest(&id);
        let content = latest.and_then(Version::content);
        let mut names = content.map(parse).transpose()?.unwrap_or_default();
        let changed = all.into_iter().filter(|known| {
            let people = names.entry(known.application.clone()).or_default();
            match wish {
                Wish::Take => set_name(people, known, rng),
                Wish::Remove => people.remove(&known.person).is_some(),
            }
        });
        let changed = changed.count();
        if changed == 0 {
            continue;
        }
        names.retain(|_, people| !people.is_empty());
        import.changed += changed;
        import.changes.push(Change {
            id,
            content: (!names.is_empty()).then(|| serde_json::json!(names).to_string()),
            seen: match (latest, content) {
                (Some(latest), Some(_)) => Seen::Version(latest.stamp().clone()),
                _ => Seen::Nothing,
            },
        });
    }
    Ok(import)
}

/// Whether the person has another name than before.
fn set_name(people: &mut People, known: &KnownName, rng: &Rng) -> bool {
    let former = people.get(&known.person);
    let id = match (&known.name, former) {
        (Some(name), _) => name.clone(),
        (None, Some(former)) if !known.ended.contains(&former.id) => former.id.clone(),
        (None, _) => format!("{:032x}", u128::from_le_bytes(rng.bytes())),
    };
    let written = known.written.clone();
    let stored = Stored { id, written };
    let is_new = former != Some(&stored);
    people.insert(known.person.clone(), stored);
    is_new
}

#[cfg(test)]
mod tests {
    use castor_documents::TEXT_MAX;
    use castor_proto::ids::NodeName;

    use super::*;

    const WIKI: &str = "https://wiki.example.edu/saml";

    fn known(person: &str, name: Option<&str>, ended: &[&str]) -> KnownName {
        KnownName {
            application: WIKI.to_owned(),
            person: person.to_lowercase(),
            written: (person != person.to_lowercase()).then(|| person.to_owned()),
            name: name.map(str::to_owned),
            ended: ended.iter().map(|&name| name.to_owned()).collect(),
        }
    }

    /// Returns how many names have changed.
    fn put(versions: &mut Versions, all: Vec<KnownName>, wish: Wish) -> usize {
        let import = import(versions, all, wish, &Rng::system()).unwrap();
        for change in import.changes {
            let stamp = versions.next_stamp(&change.id, 1, &NodeName::parse("n1").unwrap());
            let version = Version::new(change.id, stamp, None, "jane", change.content);
            versions.join(version.unwrap());
        }
        import.changed
    }

    fn name(versions: &Versions, person: &str) -> Option<String> {
        name_in(&find(versions, person)?, WIKI, person, None)
    }

    #[test]
    fn a_name_is_found_until_it_has_ended_and_never_again() {
        let mut versions = Versions::new(|_| 50);
        let all = [known("jane", Some("A"), &[]), known("joe", None, &["B"])];
        assert_eq!(put(&mut versions, all.to_vec(), Wish::Take), 2);
        assert_eq!(name(&versions, "jane").as_deref(), Some("A"));
        let random = name(&versions, "joe").unwrap();
        assert!(random != "B" && random.len() == 32, "{random}");
        assert_eq!(
            put(&mut versions, all.to_vec(), Wish::Take),
            0,
            "the same again"
        );
        assert_eq!(name(&versions, "joe"), Some(random));
        put(&mut versions, vec![known("jane", None, &["A"])], Wish::Take);
        assert_ne!(name(&versions, "jane").as_deref(), Some("A"));
        assert_eq!(put(&mut versions, all.to_vec(), Wish::Remove), 2);
        assert_eq!(
            (name(&versions, "jane"), name(&versions, "joe")),
            (None, None)
        );
        assert_eq!(versions.of_kind(NAME_IDS).count(), 0);
    }

    #[test]
    fn people_whose_names_differ_in_case_share_nothing_where_case_matters() {
        let mut versions = Versions::new(|_| 1);
        let find_as =
            |versions: &Versions, written| name_in(&find(versions, "jane")?, WIKI, "jane", written);
        put(
            &mut versions,
            vec![known("Jane", Some("A"), &[])],
            Wish::Take,
        );
        assert_eq!(find_as(&versions, Some("Jane")).as_deref(), Some("A"));
        assert_eq!(find_as(&versions, Some("jane")), None);
        assert_eq!(find_as(&versions, None).as_deref(), Some("A"));
        // The later spelling replaces the earlier one, so nobody has two.
        put(
            &mut versions,
            vec![known("jane", Some("B"), &[])],
            Wish::Take,
        );
        assert_eq!(find_as(&versions, Some("Jane")), None);
        assert_eq!(find_as(&versions, Some("jane")).as_deref(), Some("B"));
    }

    #[test]
    fn many_names_make_few_documents_with_room_to_grow() {
        let mut versions = Versions::new(|_| 50);
        let person = |number| known(&format!("person{number}"), Some(&"x".repeat(28)), &[]);
        put(
            &mut versions,
            (0..100_000).map(person).collect(),
            Wish::Take,
        );
        let longest = versions.iter().map(|version| version.text().len()).max();
        assert!(
            versions.len() <= 256 && longest < Some(TEXT_MAX / 20),
            "{longest:?}"
        );
        assert!(name(&versions, "person99999").is_some());
    }

    #[test]
    fn what_is_no_name_is_refused() {
        for wrong in [
            known("", Some("A"), &[]),
            known("jane", Some(""), &[]),
            known("jane", Some(&"x".repeat(257)), &[]),
            known("jane", None, &["A\nB"]),
        ] {
            let refused = import(
                &Versions::new(|_| 50),
                vec![wrong],
                Wish::Take,
                &Rng::system(),
            );
            assert!(refused.unwrap_err().contains("must have 1 to"));
        }
    }
}
