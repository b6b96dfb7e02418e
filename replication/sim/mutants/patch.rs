//! Applies the text patches in `defects.txt` to the engine's source.
//!
//! The original text of each patch must occur exactly once, ignoring whitespace, or the build
//! fails. The only Rust syntax handled here is where an `if` needs parentheses.

use std::collections::BTreeMap;
use std::ops::Range;

/// The path of the list, for error messages.
const LIST_PATH: &str = "replication/sim/mutants/defects.txt";

/// The parsed contents of `defects.txt`.
#[derive(Default)]
pub(crate) struct DefectList {
    /// Name and description.
    defects: Vec<(String, String)>,
    sites: Vec<PatchSite>,
}

/// One patch to the engine's source.
struct PatchSite {
    /// The defects that enable this patch.
    names: Vec<String>,
    file: String,
    /// Its line in the list.
    line: usize,
    /// The text in the source; empty if the defect is added at the end of the file.
    original: String,
    replacement: String,
}

impl DefectList {
    /// Parses the list. The format is explained at the top of `defects.txt`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut list = Self::default();
        let mut names = Vec::new();
        for (line, content) in (1..).zip(text.lines()) {
            let (mark, rest) = content.split_once(' ').unwrap_or((content, ""));
            match (mark, list.sites.last_mut()) {
                ("" | "#", _) => {}
                ("==", _) => {
                    let (name_list, description) = rest.split_once(": ").unwrap_or((rest, ""));
                    names = name_list.split(", ").map(str::to_owned).collect();
                    if !description.is_empty() {
                        list.defects
                            .push((name_list.to_owned(), description.to_owned()));
                    }
                }
                ("-", Some(site)) => site.original += &format!("{rest}\n"),
                ("+", Some(site)) => site.replacement += &format!("{rest}\n"),
                (file, _) if file.ends_with(".rs") && rest.is_empty() => {
                    list.sites.push(PatchSite {
                        names: names.clone(),
                        file: file.to_owned(),
                        line,
                        original: String::new(),
                        replacement: String::new(),
                    })
                }
                _ => return Err(format!("{LIST_PATH}:{line}: cannot be read: {content}")),
            }
        }
        Ok(list)
    }

    /// Checks that each defect has a patch, and that each patch names a known defect and file.
    pub(crate) fn validate(&self, files: &[String]) -> Result<(), String> {
        let is_defined = |name: &String| self.defects.iter().any(|(defect, _)| defect == name);
        for site in &self.sites {
            if let Some(name) = site.names.iter().find(|name| !is_defined(name)) {
                return Err(format!("{site}: no line tells what {name} is"));
            }
            if !files.contains(&site.file) {
                return Err(format!("{site}: the engine has no such file"));
            }
        }
        let is_unused = |name: &String| !self.sites.iter().any(|site| site.names.contains(name));
        match self.defects.iter().find(|(name, _)| is_unused(name)) {
            Some((name, _)) => Err(format!("{LIST_PATH}: {name} changes nothing")),
            None => Ok(()),
        }
    }

    /// All defects as a Rust expression.
    pub(crate) fn to_rust_table(&self) -> String {
        let defects = self.defects.iter();
        let rows = defects.map(|(name, description)| {
            format!("Mutant {{ name: {name:?}, story: {description:?} }},\n")
        });
        format!("&[\n{}]", rows.collect::<String>())
    }

    /// Returns `source` with the patches for `file` applied.
    pub(crate) fn apply(&self, file: &str, source: &str) -> Result<String, String> {
        let mut changes: BTreeMap<(usize, usize), Vec<&PatchSite>> = BTreeMap::new();
        let mut appended = String::new();
        for site in self.sites.iter().filter(|site| site.file == file) {
            if site.original.is_empty() {
                appended += &site.replacement;
            } else {
                let Range { start, end } = site.find(source)?;
                changes.entry((start, end)).or_default().push(site);
            }
        }
        let mut patched = String::new();
        let mut copied = 0;
        for ((start, end), sites) in changes {
            let before = source.get(copied..start);
            let before = before.ok_or_else(|| format!("{}: overlaps another place", sites[0]))?;
            patched += before;
            patched += &render_switch(&sites, &source[start..end]);
            copied = end;
        }
        Ok(patched + &source[copied..] + &appended)
    }
}

/// Renders an `if` chain that selects the replacement of the active defect, or else the original
/// text.
fn render_switch(sites: &[&PatchSite], original: &str) -> String {
    let mut text = String::new();
    for site in sites {
        let names = site.names.iter();
        let condition: Vec<_> = names
            .map(|name| format!("crate::planted({name:?})"))
            .collect();
        let condition = condition.join(" || ");
        text += &format!("if {condition} {{ {} }} else ", site.replacement);
    }
    text += &format!("{{ {original} }}");
    // At the start of a statement, an `if` would end the statement.
    let is_statement = original.is_empty() || original.ends_with([';', '}']);
    if is_statement {
        text
    } else {
        format!("({text})")
    }
}

impl PatchSite {
    /// The part of the source that changes: the text between `«` and `»`, or all of it.
    fn find(&self, source: &str) -> Result<Range<usize>, String> {
        let non_whitespace = |text: &str| -> Vec<(usize, char)> {
            let chars = text.char_indices();
            chars.filter(|(_, c)| !c.is_whitespace()).collect()
        };
        let mut needle: Vec<char> = non_whitespace(&self.original)
            .into_iter()
            .map(|(_, c)| c)
            .collect();
        let mut mark = |mark: char| {
            let at = needle.iter().position(|c| *c == mark);
            at.inspect(|at| _ = needle.remove(*at))
        };
        let (from, to) = (mark('«').unwrap_or(0), mark('»'));
        let to = to.unwrap_or(needle.len());
        let haystack = non_whitespace(source);
        let matches_at = |at: &usize| {
            let rest = haystack[*at..].iter().map(|(_, c)| c);
            rest.take(needle.len()).eq(&needle)
        };
        let found: Vec<usize> = (0..haystack.len()).filter(matches_at).collect();
        let [at] = found[..] else {
            let (count, first) = (
                found.len(),
                self.original.lines().next().unwrap_or_default(),
            );
            return Err(format!(
                "{self}: what the defect changes is there {count} times, not once: `{first}`. Write after `-` what \
                 stands there now, with enough around it; take the defect out if its rule is gone"
            ));
        };
        let start = haystack.get(at + from).map_or(source.len(), |(at, _)| *at);
        let changes = haystack.get(at + from..at + to).unwrap_or_default();
        let end = changes.last().map_or(start, |(at, c)| at + c.len_utf8());
        Ok(start..end)
    }
}

impl std::fmt::Display for PatchSite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.names.join(", ");
        write!(f, "{LIST_PATH}:{}: {names} in {}", self.line, self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::DefectList;

    const ENGINE: &str =
        "fn vote() {\n    if a\n        && b\n    {\n        stop();\n    }\n    go();\n}\n";

    fn apply_list(list: &str) -> Result<String, String> {
        let list = DefectList::parse(list)?;
        list.validate(&["vote.rs".to_owned()])?;
        list.apply("vote.rs", ENGINE)
    }

    #[test]
    fn defects_can_share_a_patch_site() {
        let list = "# a list\n== One: it goes on\nvote.rs\n- if a && «b» {\n+ false\n\n== Two: it stops\nvote.rs\n\
                    - «»go();\n+ return;\nvote.rs\n- && «b»\n+ true\nvote.rs\n+ fn more() {}\n";
        let expected = "fn vote() {\n    if a\n        && (if crate::planted(\"One\") { false\n } \
                        else if crate::planted(\"Two\") { true\n } else { b })\n    {\n        stop();\n    }\n    \
                        if crate::planted(\"Two\") { return;\n } else {  }go();\n}\nfn more() {}\n";
        assert_eq!(apply_list(list).as_deref(), Ok(expected));
        let table = DefectList::parse(list).map(|list| list.to_rust_table());
        assert!(table.is_ok_and(|table| table.contains("name: \"Two\", story: \"it stops\"")));
    }

    #[test]
    fn list_that_does_not_match_the_source_is_rejected() {
        let assert_rejected = |list: &str, expected: &str| {
            let error = apply_list(list).expect_err(list);
            assert!(error.contains(expected), "{error}");
        };
        assert_rejected(
            "== A: x\nvote.rs\n- gone();\n",
            "defects.txt:2: A in vote.rs: what the defect changes is there 0 times",
        );
        assert_rejected("== A: x\nvote.rs\n- ()\n", "3 times");
        assert_rejected(
            "== A: x\nvote.rs\n- if «a && b»\nvote.rs\n- && «b»\n",
            "overlaps",
        );
        assert_rejected("== A: x\n", "A changes nothing");
        assert_rejected("== A: x\nvotes.rs\n- go();\n", "no such file");
        assert_rejected("== A, B\nvote.rs\n- go();\n", "no line tells what A is");
        assert_rejected("A: x\n", "cannot be read");
    }
}
