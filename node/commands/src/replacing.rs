//! Says what a command would do to the documents of the cluster, and asks before it replaces a definition by another one.

use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};

use anyhow::anyhow;
use serde_json::{Value, json};

use super::table::{harmless, table};
use super::{Failure, say};
use castor_api::backup::Foreseen;
use castor_cluster::documents::SERVICE;
use castor_services::definition::{Outline, whole};
use castor_services::json as source;

/// What becomes of a document that a command does not bring along, because it does not fit here.
pub(super) const LEFT_OUT: &str = "left out";
/// What becomes of a document that is newer here.
pub(super) const KEPT: &str = "kept";

/// Longest text of a document in a list, in characters.
const SHOWN_MAX: usize = 200;

/// A document that a command would change.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    pub(super) kind: String,
    pub(super) key: String,
    /// What it says now; absent if there is none.
    pub(super) before: Option<String>,
    /// What it would say; absent if it would be deleted.
    pub(super) after: Option<String>,
    /// Why it stays as it is: [`LEFT_OUT`] or [`KEPT`].
    pub(super) stays: Option<&'static str>,
}

impl Planned {
    /// What a node foresees; `stays` says why nothing happens.
    pub(super) fn all(foreseen: Vec<Foreseen>, stays: Option<&'static str>) -> Vec<Self> {
        let planned = foreseen.into_iter().map(|one| Self {
            kind: one.kind,
            key: one.key,
            before: one.before,
            after: one.after,
            stays,
        });
        planned.collect()
    }

    pub(super) fn verdict(&self) -> &'static str {
        match (self.stays, &self.before, &self.after) {
            (Some(why), ..) => why,
            (_, None, _) => "new",
            (_, _, None) => "deleted",
            _ if self.is_same() => "same",
            _ => "changed",
        }
    }

    /// Whether it says the same now. Definitions may do so in another form.
    pub(super) fn is_same(&self) -> bool {
        let meaning = |text: &Option<String>| {
            let parsed = source::parse(text.as_deref()?).ok();
            parsed
                .filter(|_| self.kind == SERVICE)
                .map(|node| whole(&node))
        };
        let (before, after) = (meaning(&self.before), meaning(&self.after));
        self.before == self.after || before.is_some() && before == after
    }

    /// Name and address of a definition, or the value of a setting.
    fn shown(&self, text: Option<&String>) -> Option<String> {
        let text = text?;
        let shown = match self.outline(text) {
            Some(Outline { name, pattern, .. }) => {
                [name, pattern].map(Option::unwrap_or_default).join(", ")
            }
            None => text.clone(),
        };
        // A document of another kind may be long.
        Some(harmless(&shown).chars().take(SHOWN_MAX).collect())
    }

    fn outline(&self, text: &str) -> Option<Outline> {
        let parsed = source::parse(text).ok().filter(|_| self.kind == SERVICE);
        parsed.as_ref().map(Outline::of)
    }

    /// How many of name and address of a definition would be others.
    fn others(&self) -> usize {
        let outline = |text: &Option<String>| self.outline(text.as_deref()?);
        let (Some(before), Some(after)) = (outline(&self.before), outline(&self.after)) else {
            return 0;
        };
        usize::from(before.name != after.name) + usize::from(before.pattern != after.pattern)
    }

    pub(super) fn as_json(&self) -> Value {
        json!({
            "kind": self.kind,
            "key": self.key,
            "verdict": self.verdict(),
            "before": self.shown(self.before.as_ref()),
            "after": self.shown(self.after.as_ref()),
        })
    }
}

/// A table of what would be done.
pub(super) fn describe(planned: &[Planned]) -> String {
    let heading = ["VERDICT", "ID", "NOW", "THEN"].map(str::to_owned);
    let mut rows = vec![heading.to_vec()];
    rows.extend(planned.iter().map(|one| {
        let shown =
            |text: &Option<String>| one.shown(text.as_ref()).unwrap_or_else(|| "-".to_owned());
        let (before, after) = (shown(&one.before), shown(&one.after));
        vec![one.verdict().to_owned(), harmless(&one.key), before, after]
    }));
    table(&rows)
}

/// A line for each definition that would be replaced by one that differs in at least so many of name and address.
pub(super) fn replaced(planned: &[Planned], least: usize) -> Vec<String> {
    let others = planned.iter().filter(|one| one.others() >= least);
    let line = |one: &Planned| {
        let [before, after] =
            [&one.before, &one.after].map(|text| one.shown(text.as_ref()).unwrap_or_default());
        format!(
            "definition {} is {before}, and would become {after}",
            one.key
        )
    };
    others.map(line).collect()
}

/// Asks whether this may happen. Without a terminal only `--yes` allows it.
pub(super) fn confirm(lines: &[String], yes: bool) -> Result<(), Failure> {
    match ask(lines, yes)? {
        true => Ok(()),
        false => Err(anyhow!("nothing was changed").into()),
    }
}

/// The same for one of several things: a no concerns only this one.
pub(super) fn ask(lines: &[String], yes: bool) -> Result<bool, Failure> {
    if yes || lines.is_empty() {
        return Ok(true);
    }
    let lines = lines.join("\n");
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        let says = "nothing was changed: confirmation needs a terminal; pass --yes to skip it";
        return Err(anyhow!("{lines}\n{says}").into());
    }
    say(&lines);
    let mut out = std::io::stderr();
    out.write_all(b"Continue? [y/N] ")
        .and_then(|()| out.flush())?;
    let mut answer = String::new();
    stdin.lock().take(100).read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_that_says_the_same_in_another_form_is_the_same() {
        let one = |kind: &str, after: &str| Planned {
            kind: kind.to_owned(),
            key: "1".to_owned(),
            before: Some(r#"{"id": 1, "name": "a"}"#.to_owned()),
            after: Some(after.to_owned()),
            stays: None,
        };
        let other_form = "{ # Why\n\"name\": \"a\",\n\"id\": 1 }\n";
        assert_eq!(one(SERVICE, other_form).verdict(), "same");
        assert_eq!(one("setting", other_form).verdict(), "changed");
        assert_eq!(
            one(SERVICE, r#"{"id": 1, "name": "b"}"#).verdict(),
            "changed"
        );
    }

    #[test]
    fn only_another_name_or_address_makes_another_definition() {
        let text = |name: &str, pattern: &str, more: &str| {
            Some(format!(
                r#"{{ "name": "{name}", "serviceId": "{pattern}", "id": 1{more} }}"#
            ))
        };
        let before = text("Wiki", "^https://a/.*", "");
        for (after, others) in [
            (text("Wiki", "^https://a/.*", r#", "logo": "/x""#), 0),
            (text("Docs", "^https://a/.*", ""), 1),
            (text("Docs", "^https://b/.*", ""), 2),
            (None, 0),
        ] {
            let one = Planned {
                kind: SERVICE.to_owned(),
                key: "1".to_owned(),
                before: before.clone(),
                after,
                stays: None,
            };
            assert_eq!(one.others(), others, "{one:?}");
            assert_eq!(replaced(std::slice::from_ref(&one), 2).len(), others / 2);
            assert!(confirm(&replaced(&[one], 1), true).is_ok());
        }
    }
}
