//! `castor factors move|clean|rebind`: second factors of people whose names or ids have changed, or who have left.

use std::collections::BTreeMap;

use anyhow::anyhow;
use clap::Args;
use serde_json::{Value, json};

use crate::client::{Client, NodeArgs, Older, encode, read_answer};
use crate::table::harmless;
use crate::{Done, print, print_json, say};
use castor_api::factors::{self, Cleaned, Owned, Owner, Rebound};
use castor_util::words::count_of;

/// People in one request.
const AT_ONCE: usize = 50;
/// So many people of a source can leave at once without a doubt about it, if as many stay. Of more, at most a fifth.
const FEW: usize = 5;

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
    old: String,
    /// New user name.
    new: String,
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

pub(super) fn relocate(args: &MoveArgs) -> Done {
    let form = encode(&[
        ("from", Some(args.old.clone())),
        ("to", Some(args.new.clone())),
        ("force", args.force.then(|| "true".to_owned())),
    ]);
    let answer = Client::new(&args.node)?.post("/admin/v1/factors/move", form)?;
    if args.json {
        return print_json(&answer);
    }
    let [old, new] = [&args.old, &args.new].map(|name| harmless(name));
    print(&format!("moved the second factors of {old} to {new}\n"))
}

/// What `clean` and `rebind` have in common.
#[derive(Debug, Args)]
pub(super) struct PeopleArgs {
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
    people: PeopleArgs,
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
    people: PeopleArgs,
}

/// Whose factors are under a name that is not theirs.
#[derive(Default)]
struct Owners {
    people: Vec<Owned>,
    looked_at: usize,
    /// How many people with a second factor each source has. People of whom that is not known have an empty one.
    sources: BTreeMap<String, usize>,
}

impl Owners {
    /// Asks about `factors` or `consents`.
    fn ask(client: &Client, about: &str) -> anyhow::Result<Self> {
        let (mut all, mut after) = (Self::default(), String::new());
        loop {
            let path = format!(
                "/admin/v1/{about}/owners?{}",
                encode(&[("after", Some(after))])
            );
            let answer = client.get(&path)?;
            let part: factors::Owners = read_answer(&answer)?;
            all.people.extend(part.people);
            all.looked_at += part.looked_at;
            for (source, of) in part.sources {
                *all.sources.entry(source).or_default() += of;
            }
            match part.next {
                Some(next) => after = next,
                None => break,
            }
        }
        Ok(all)
    }

    /// Those with one of these owners.
    fn names(&self, owners: &[Owner]) -> Vec<String> {
        let meant = self.people.iter().filter(|one| owners.contains(&one.owner));
        meant.map(|one| one.user.clone()).collect()
    }

    /// The old and the present names of people.
    fn renamed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.people.iter().filter_map(|one| match &one.owner {
            Owner::Renamed(now) => Some((&*one.user, &**now)),
            _ => None,
        })
    }

    /// People whose source is not in the configuration, and that source.
    fn unasked(&self) -> impl Iterator<Item = (&str, &str)> {
        self.people.iter().filter_map(|one| match &one.owner {
            Owner::Unasked(source) => Some((&*one.user, &**source)),
            _ => None,
        })
    }

    /// Those whose factors stay, for scripts.
    fn others(&self, meant: &[Owner]) -> Value {
        let renamed = self.renamed();
        let renamed = renamed.map(|(old, new)| json!({ "user": old, "now": new }));
        let unasked = self.unasked();
        let unasked = unasked.map(|(name, source)| json!({ "user": name, "source": source }));
        json!({
            "renamed": renamed.collect::<Vec<_>>(),
            "unasked": unasked.collect::<Vec<_>>(),
            "without_id": self.without_id(meant),
            "looked_at": self.looked_at,
        })
    }

    /// Those who have left or have another name, if everybody who has left is meant but they.
    fn without_id(&self, meant: &[Owner]) -> Vec<String> {
        match meant.contains(&Owner::Gone) && !meant.contains(&Owner::GoneWithoutId) {
            true => self.names(&[Owner::GoneWithoutId]),
            false => Vec::new(),
        }
    }

    /// The same for people.
    fn tell_of_others(&self, meant: &[Owner]) {
        for (old, new) in self.renamed() {
            let (old, new) = (harmless(old), harmless(new));
            say(&format!(
                "{old} was renamed to {new}: the second factors move at the next login"
            ));
        }
        for (name, source) in self.unasked() {
            let (name, source) = (harmless(name), harmless(source));
            say(&format!(
                "{name} is kept: the user's account source {source} is not configured on this \
                 node. If it was removed permanently, run castor factors reset {name}"
            ));
        }
        for name in self.without_id(meant) {
            let name = harmless(&name);
            say(&format!(
                "{name} is kept: no account source has this name, but the user may have been \
                 renamed. Run castor factors move {name} with the new name, or castor factors \
                 clean --without-id"
            ));
        }
    }

    /// Whether these people can be meant without a doubt about any source.
    fn are_few(&self, owners: &[Owner]) -> bool {
        self.sources.iter().all(|(source, of)| {
            let meant = |one: &&Owned| owners.contains(&one.owner) && one.source == *source;
            are_few(self.people.iter().filter(meant).count(), *of)
        })
    }
}

/// Whether so many of the people of a source can be meant without a doubt.
fn are_few(meant: usize, of: usize) -> bool {
    meant * 5 <= of || (meant <= FEW && meant * 2 <= of)
}

pub(super) fn clean(args: &CleanArgs) -> Done {
    let gone: &[Owner] = match args.without_id {
        true => &[Owner::Gone, Owner::GoneWithoutId],
        false => &[Owner::Gone],
    };
    let (args, client) = (&args.people, Client::new(&args.people.node)?);
    // Nothing changes before the sources have answered for both.
    let factors = Owners::ask(&client, "factors")?;
    let consents = match Owners::ask(&client, "consents") {
        Err(error) if error.is::<Older>() => Owners::default(),
        asked => asked?,
    };
    let read = |answer: &Value| Ok(read_answer::<Cleaned>(answer)?.removed);
    let removed = factors.change(&client, args, (gone, "factors/clean"), read)?;
    let forgotten = consents.change(&client, args, (gone, "consents/clean"), read)?;
    let why = "not found in any directory or users file";
    let more = json!({ "consents_removed": forgotten });
    factors.report(args, (gone, "removed", why), &removed, more)?;
    if !args.json && consents.looked_at > 0 {
        let verb = if args.dry_run { "would be " } else { "" };
        let (people, of) = (
            count_of(forgotten.len(), "user", "users"),
            consents.looked_at,
        );
        say(&format!(
            "the consents of {people} of {of} {verb}removed: they have left or were renamed. \
             --json lists them"
        ));
    }
    factors.doubt(args, gone, "users")?;
    consents.doubt(args, gone, "users with consents")
}

pub(super) fn rebind(args: &RebindArgs) -> Done {
    let (args, client) = (&args.people, Client::new(&args.people.node)?);
    let (owners, others) = (Owners::ask(&client, "factors")?, &[Owner::Other][..]);
    let read = |answer: &Value| Ok(read_answer::<Rebound>(answer)?.rebound);
    let rebound = owners.change(&client, args, (others, "factors/rebind"), read)?;
    let why = "the same users with new ids";
    owners.report(args, (others, "rebound", why), &rebound, json!({}))?;
    owners.doubt(args, others, "users")
}

impl Owners {
    /// Changes the records of everybody with one of these owners, unless there is a doubt. Returns who is changed, or would be.
    fn change(
        &self,
        client: &Client,
        args: &PeopleArgs,
        (which, path): (&[Owner], &str),
        names: fn(&Value) -> anyhow::Result<Vec<String>>,
    ) -> anyhow::Result<Vec<String>> {
        let meant = self.names(which);
        if args.dry_run {
            return Ok(meant);
        }
        let mut changed = Vec::new();
        if args.many || self.are_few(which) {
            for some in meant.chunks(AT_ONCE) {
                let users = json!({ "users": some });
                changed.extend(names(
                    &client.post_json(&format!("/admin/v1/{path}"), &users)?,
                )?);
            }
        }
        Ok(changed)
    }

    /// Prints who is changed. `more` has further members for scripts.
    fn report(
        &self,
        args: &PeopleArgs,
        (which, done, why): (&[Owner], &str, &str),
        changed: &[String],
        more: Value,
    ) -> Done {
        if args.json {
            let mut answer = self.others(which);
            answer[done] = json!(changed);
            answer["dry_run"] = json!(args.dry_run);
            if let (Some(answer), Value::Object(more)) = (answer.as_object_mut(), more) {
                answer.extend(more);
            }
            return print_json(&answer);
        }
        for name in changed {
            print(&format!("{}\n", harmless(name)))?;
        }
        self.tell_of_others(which);
        let verb = if args.dry_run { "would be " } else { "" };
        let (people, of) = (count_of(changed.len(), "user", "users"), self.looked_at);
        say(&format!("{people} of {of} {verb}{done}: {why}"));
        Ok(())
    }

    /// Fails if nothing was changed because too many are meant.
    fn doubt(&self, args: &PeopleArgs, which: &[Owner], people: &str) -> Done {
        if args.dry_run || args.many || self.are_few(which) {
            return Ok(());
        }
        let (meant, of) = (self.names(which).len(), self.looked_at);
        Err(anyhow!(
            "this would affect {meant} of {of} {people}, which is unusually many: review them \
             with --dry-run, and repeat with --many"
        )
        .into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_department_does_not_leave_without_a_question() {
        for (meant, of, are) in [
            (1, 1, false),
            (1, 2, true),
            (5, 6, false),
            (5, 10, true),
            (6, 12, false),
            (200, 1_000, true),
            (201, 1_000, false),
        ] {
            assert_eq!(are_few(meant, of), are, "{meant} of {of}");
        }
    }

    #[test]
    fn whoever_has_a_new_name_has_not_left() {
        let found = |name: &str, owner: Owner| Owned {
            user: name.to_owned(),
            owner,
            source: "campus".to_owned(),
        };
        let mut owners = Owners {
            people: vec![
                found("left", Owner::Gone),
                found("doe", Owner::Renamed("smith".to_owned())),
                found("new", Owner::Other),
                found("old", Owner::Unasked("staff".to_owned())),
                found("early", Owner::GoneWithoutId),
            ],
            looked_at: 100,
            sources: [("campus".to_owned(), 4), ("other".to_owned(), 96)].into(),
        };
        let gone = [Owner::Gone];
        assert_eq!(owners.names(&gone), ["left"]);
        assert_eq!(owners.names(&[Owner::Other]), ["new"]);
        assert_eq!(owners.without_id(&gone), ["early"]);
        let everybody = [Owner::Gone, Owner::GoneWithoutId];
        assert_eq!(owners.without_id(&everybody), [""; 0]);
        assert!(owners.renamed().eq([("doe", "smith")]));
        assert!(owners.unasked().eq([("old", "staff")]));
        assert!(owners.are_few(&gone));
        // A small directory that hides everybody is not lost among the people of a large one.
        owners.sources.insert("campus".to_owned(), 1);
        assert!(!owners.are_few(&gone));
    }
}
