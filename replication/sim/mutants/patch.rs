//! Defects as text: what the engine's source says, and what it would say with the defect.
//!
//! The text must occur exactly once, whatever its white space, or the build fails. This code knows nothing
//! about Rust except where an `if` needs parentheses.

use std::collections::BTreeMap;
use std::ops::Range;

/// The path of the list, for error messages.
const LIST: &str = "replication/sim/mutants/defects.txt";

/// The content of the list.
#[derive(Default)]
pub(crate) struct List {
    /// Name and description.
    defects: Vec<(String, String)>,
    places: Vec<PatchSite>,
}

/// A place in the engine that changes.
struct PatchSite {
    /// The defects that change it.
    names: Vec<String>,
    file: String,
    /// Its line in the list.
    line: usize,
    /// The text in the source; empty if the defect is added at the end of the file.
    stands: String,
    instead: String,
}

impl List {
    /// Reads a list. Its first lines explain the format.
    pub(crate) fn read(text: &str) -> Result<Self, String> {
        let mut list = Self::default();
        let mut names = Vec::new();
        for (line, content) in (1..).zip(text.lines()) {
            let (mark, rest) = content.split_once(' ').unwrap_or((content, ""));
            match (mark, list.places.last_mut()) {
                ("" | "#", _) => {}
                ("==", _) => {
                    let (who, story) = rest.split_once(": ").unwrap_or((rest, ""));
                    names = who.split(", ").map(str::to_owned).collect();
                    if !story.is_empty() {
                        list.defects.push((who.to_owned(), story.to_owned()));
                    }
                }
                ("-", Some(place)) => place.stands += &format!("{rest}\n"),
                ("+", Some(place)) => place.instead += &format!("{rest}\n"),
                (file, _) if file.ends_with(".rs") && rest.is_empty() => {
                    list.places.push(PatchSite {
                        names: names.clone(),
                        file: file.to_owned(),
                        line,
                        stands: String::new(),
                        instead: String::new(),
                    })
                }
                _ => return Err(format!("{LIST}:{line}: cannot be read: {content}")),
            }
        }
        Ok(list)
    }

    /// Checks that each defect has a place, and each place a defect and a file.
    pub(crate) fn check(&self, files: &[String]) -> Result<(), String> {
        let known = |name: &String| self.defects.iter().any(|(defect, _)| defect == name);
        for place in &self.places {
            if let Some(name) = place.names.iter().find(|name| !known(name)) {
                return Err(format!("{place}: no line tells what {name} is"));
            }
            if !files.contains(&place.file) {
                return Err(format!("{place}: the engine has no such file"));
            }
        }
        let idle = |name: &String| !self.places.iter().any(|place| place.names.contains(name));
        match self.defects.iter().find(|(name, _)| idle(name)) {
            Some((name, _)) => Err(format!("{LIST}: {name} changes nothing")),
            None => Ok(()),
        }
    }

    /// All defects as a Rust expression.
    pub(crate) fn table(&self) -> String {
        let defects = self.defects.iter();
        let rows = defects
            .map(|(name, story)| format!("Mutant {{ name: {name:?}, story: {story:?} }},\n"));
        format!("&[\n{}]", rows.collect::<String>())
    }

    /// The source of a file with its defects.
    pub(crate) fn plant(&self, file: &str, source: &str) -> Result<String, String> {
        let mut changes: BTreeMap<(usize, usize), Vec<&PatchSite>> = BTreeMap::new();
        let mut added = String::new();
        for place in self.places.iter().filter(|place| place.file == file) {
            if place.stands.is_empty() {
                added += &place.instead;
            } else {
                let Range { start, end } = place.find(source)?;
                changes.entry((start, end)).or_default().push(place);
            }
        }
        let mut planted = String::new();
        let mut done = 0;
        for ((start, end), places) in changes {
            let before = source.get(done..start);
            let before = before.ok_or_else(|| format!("{}: overlaps another place", places[0]))?;
            planted += before;
            planted += &switch(&places, &source[start..end]);
            done = end;
        }
        Ok(planted + &source[done..] + &added)
    }
}

/// The text of each defect behind its switch, and the original text for all other cases.
fn switch(places: &[&PatchSite], stands: &str) -> String {
    let mut text = String::new();
    for place in places {
        let names = place.names.iter();
        let planted: Vec<_> = names
            .map(|name| format!("crate::planted({name:?})"))
            .collect();
        let planted = planted.join(" || ");
        text += &format!("if {planted} {{ {} }} else ", place.instead);
    }
    text += &format!("{{ {stands} }}");
    // At the start of a statement, an `if` would end the statement.
    let is_statement = stands.is_empty() || stands.ends_with([';', '}']);
    if is_statement {
        text
    } else {
        format!("({text})")
    }
}

impl PatchSite {
    /// The part of the source that changes: the text between `«` and `»`, or all of it.
    fn find(&self, source: &str) -> Result<Range<usize>, String> {
        let solid = |text: &str| -> Vec<(usize, char)> {
            let all = text.char_indices();
            all.filter(|(_, c)| !c.is_whitespace()).collect()
        };
        let mut wanted: Vec<char> = solid(&self.stands).into_iter().map(|(_, c)| c).collect();
        let mut mark = |mark: char| {
            let at = wanted.iter().position(|c| *c == mark);
            at.inspect(|at| _ = wanted.remove(*at))
        };
        let (from, to) = (mark('«').unwrap_or(0), mark('»'));
        let to = to.unwrap_or(wanted.len());
        let there = solid(source);
        let fits = |at: &usize| {
            let rest = there[*at..].iter().map(|(_, c)| c);
            rest.take(wanted.len()).eq(&wanted)
        };
        let found: Vec<usize> = (0..there.len()).filter(fits).collect();
        let [at] = found[..] else {
            let (times, first) = (found.len(), self.stands.lines().next().unwrap_or_default());
            return Err(format!(
                "{self}: what the defect changes is there {times} times, not once: `{first}`. Write after `-` what \
                 stands there now, with enough around it; take the defect out if its rule is gone"
            ));
        };
        let start = there.get(at + from).map_or(source.len(), |(at, _)| *at);
        let changes = there.get(at + from..at + to).unwrap_or_default();
        let end = changes.last().map_or(start, |(at, c)| at + c.len_utf8());
        Ok(start..end)
    }
}

impl std::fmt::Display for PatchSite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.names.join(", ");
        write!(f, "{LIST}:{}: {names} in {}", self.line, self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::List;

    const ENGINE: &str =
        "fn vote() {\n    if a\n        && b\n    {\n        stop();\n    }\n    go();\n}\n";

    fn planted(list: &str) -> Result<String, String> {
        let list = List::read(list)?;
        list.check(&["vote.rs".to_owned()])?;
        list.plant("vote.rs", ENGINE)
    }

    #[test]
    fn defects_of_one_place_share_it_and_the_rest_stays() {
        let list = "# a list\n== One: it goes on\nvote.rs\n- if a && «b» {\n+ false\n\n== Two: it stops\nvote.rs\n\
                    - «»go();\n+ return;\nvote.rs\n- && «b»\n+ true\nvote.rs\n+ fn more() {}\n";
        let expected = "fn vote() {\n    if a\n        && (if crate::planted(\"One\") { false\n } \
                        else if crate::planted(\"Two\") { true\n } else { b })\n    {\n        stop();\n    }\n    \
                        if crate::planted(\"Two\") { return;\n } else {  }go();\n}\nfn more() {}\n";
        assert_eq!(planted(list).as_deref(), Ok(expected));
        let table = List::read(list).map(|list| list.table());
        assert!(table.is_ok_and(|table| table.contains("name: \"Two\", story: \"it stops\"")));
    }

    #[test]
    fn a_list_that_does_not_fit_the_engine_is_refused() {
        let refused = |list: &str, why: &str| {
            let said = planted(list).expect_err(list);
            assert!(said.contains(why), "{said}");
        };
        refused(
            "== A: x\nvote.rs\n- gone();\n",
            "defects.txt:2: A in vote.rs: what the defect changes is there 0 times",
        );
        refused("== A: x\nvote.rs\n- ()\n", "3 times");
        refused(
            "== A: x\nvote.rs\n- if «a && b»\nvote.rs\n- && «b»\n",
            "overlaps",
        );
        refused("== A: x\n", "A changes nothing");
        refused("== A: x\nvotes.rs\n- go();\n", "no such file");
        refused("== A, B\nvote.rs\n- go();\n", "no line tells what A is");
        refused("A: x\n", "cannot be read");
    }
}
