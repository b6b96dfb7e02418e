//! Tests that translated patterns behave as they do in Java.

use super::*;
use proptest::prelude::*;

fn compile_full(pattern: &str) -> Pattern {
    Pattern::compile(pattern, MatchMode::Full, true).unwrap()
}

#[test]
fn patterns_match_as_in_java() {
    for (pattern, text, expected) in [
        (
            r"^https://portal\.example\.edu/.*",
            "https://PORTAL.example.edu/x",
            true,
        ),
        (
            r"^https://portal\.example\.edu/.*",
            "http://portal.example.edu/x",
            false,
        ),
        (r"https://a\.edu", "https://a.edu/more", false),
        (
            r"^https://([a-z0-9-]+\.)*example\.edu(:\d+)?(/.*)?$",
            "https://a.b.example.edu:8443/",
            true,
        ),
        (
            r"^https://([a-z0-9-]+\.)*example\.edu(:\d+)?(/.*)?$",
            "https://evilexample.edu/",
            false,
        ),
        (r"https://\Qa.b+c\E/.*", "https://a.b+c/x", true),
        (r"https://\Qa.b+c\E/.*", "https://aXb+c/x", false),
        (r"https://\Q[x]\E", "https://[x]", true),
        (r"^(https|imaps)://.*", "imaps://mail.example.edu/", true),
        (r"https://(?!evil\.).*\.edu/", "https://good.edu/", true),
        (r"https://(?!evil\.).*\.edu/", "https://evil.edu/", false),
        (r"(a)\1", "aa", true),
        (r"\d+", "١٢", false),
        (r"\w+", "é", false),
        (r"[\w.]+", "a.b_9", true),
        (r"[^\s]+", "a b", false),
        (r"[\D]", "5", false),
        (r"\p{Alpha}+", "é", false),
        (r"\p{Alpha}+", "ab", true),
        (r"\p{L}+", "é", true),
        (r"[[a-f]&&[^c]]", "c", false),
        (r"[[a-f]&&[^c]]", "d", true),
        (r"[\w-~]+", "a-~", true),
        (r"[\w-~]", "`", false),
        (r"[\w-~]", "|", false),
        (r"[\s-\w.]+", "a- .", true),
        (r"[\s-\w.]", "+", false),
        (r"[\w-\.]+", "a-.b", true),
        (r"[\w-\.]", "/", false),
        (r"[a-c-e]+", "b-e", true),
        (r"[a-c-e]", "d", false),
        (r"[-a]+", "-a", true),
        (r"[a-]+", "-a", true),
        (r"[a-[xy]]+", "-ax", true),
        (r"[!-/]+", "!&/", true),
        (r"[!-\.]+", "!&.", true),
        (r"[a^~&]+", "^~&a", true),
        (r"[^^]", "^", false),
        (r"[^\w.-]", "-", false),
        (r"[^\w.-]", "/", true),
        (r"[a-z&&[^m-p]&&[^a]]", "a", false),
        (r"[a-z&&[^m-p]&&[^a]]", "b", true),
        (r"(a(b))\)", "ab)", true),
        (r"a*\Q\E", "aa", true),
        (r"a.c", "a\nc", false),
        (r"a.c", "a\u{2028}c", false),
        (r"\<a\>", "<a>", true),
        (r"a\/b", "a/b", true),
        (r"\u0041\x42\x{43}", "ABC", true),
        (r"(?i)abc", "ABC", true),
        (r"a{2,3}", "aaa", true),
        (r"a{2,3}?", "aa", true),
    ] {
        let compiled = compile_full(pattern);
        assert_eq!(
            compiled.matches(text),
            Ok(expected),
            "{pattern} on {text:?}"
        );
    }
}

#[test]
fn non_ascii_case_folding_is_undecidable() {
    for text in ["a\u{17f}k", "as\u{212a}"] {
        assert_eq!(
            compile_full("ask").matches(text),
            Err(UndecidableMatchError),
            "{text}"
        );
        assert_eq!(
            compile_full("ask").groups(text),
            Err(UndecidableMatchError),
            "{text}"
        );
        assert_eq!(
            compile_full("ask").remove_from(text),
            Err(UndecidableMatchError),
            "{text}"
        );
    }
}

#[test]
fn possessive_quantifiers_do_not_backtrack() {
    assert_eq!(compile_full("a*+a").matches("aaa"), Ok(false));
    assert_eq!(compile_full("a*a").matches("aaa"), Ok(true));
    assert_eq!(compile_full("a{1,3}+a").matches("aaa"), Ok(false));
    assert_eq!(compile_full("(?>a*)a").matches("aaa"), Ok(false));
    assert_eq!(compile_full("a++b").matches("aab"), Ok(true));
}

#[test]
fn errors_name_the_unsupported_construct() {
    for (pattern, expected) in [
        (r"(?U)\w", "`(?U)`"),
        (r"(?x) a", "`(?x)`"),
        (r"\h", r"`\h`"),
        (r"\v", r"`\v`"),
        (r"a\Z", r"`\Z`"),
        (r"\p{javaLowerCase}", "javaLowerCase"),
        (r"[[:alpha:]]", "[[:name:]]"),
        (r"[a--b]", "`--`"),
        (r"[]a]", "empty"),
        (r"a**", "another quantifier"),
        (r"a{2}{3}", "another quantifier"),
        (r"a*?*", "another quantifier"),
        (r"a*\Q\E*", "another quantifier"),
        (r"a++{2}", "another quantifier"),
        (r"^*a", "cannot be repeated"),
        (r"a$?", "cannot be repeated"),
        (r"^https://unbal\.edu)|(^https://other\.edu/.*", "no `(`"),
        (r"a)", "no `(`"),
        (r"(a|b))(", "no `(`"),
        (r"[^a[b]]", "negated class"),
        (r"[^a&&[b]]", "`[^...]`"),
        (r"[a&&]", "between two"),
        (r"[&&a]", "between two"),
        (r"[a&&&b]", "between two"),
        (r"[a-\w]", "ends in a class"),
        (r"[a-\Qz\E]", r"ends in `\Q`"),
        (r"[\w--]", "`--`"),
        (r"a{,3}", "count"),
        (r"a{", "count"),
        (r"[abc", "not closed"),
        (r"(abc", "unclosed"),
        ("a\\", "single backslash"),
        (r"(a{999}){999}", "size limit"),
    ] {
        let error = Pattern::compile(pattern, MatchMode::Full, true).unwrap_err();
        assert!(error.to_string().contains(expected), "{pattern}: {error}");
        assert!(!error.to_string().contains('\n'));
    }
    assert!(Pattern::compile(&"a".repeat(5000), MatchMode::Full, true).is_err());
}

#[test]
fn dot_all_flag_applies_until_its_group_ends() {
    for (pattern, text, expected) in [
        ("(?s)a.b", "a\nb", true),
        ("(?is)a.b", "a\u{2028}b", true),
        (".(?s).", "\n\n", false),
        ("(?s:.).", "\na", true),
        ("(?s:.).", "\n\n", false),
        ("((?s).).", "\n\n", false),
        ("(?s)(?i:a)(.).", "a\n\n", true),
        ("(?s).(?-s).", "\n\r", false),
        ("(?s)(?-s:.).", "a\n", true),
        ("(?s)(?=.).", "\n", true),
    ] {
        let result = compile_full(pattern).matches(text);
        assert_eq!(result, Ok(expected), "{pattern} on {text:?}");
    }
    let domain = Pattern::compile("(?s)@.*", MatchMode::Partial, false).unwrap();
    assert_eq!(domain.remove_from("jane@a\nb").unwrap(), "jane");
}

#[test]
fn dot_never_matches_line_end_in_service_url() {
    let definition = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1,
        "name": "a", "serviceId": "(?s)https://a\\.edu/.*"}"#;
    let service = crate::RegisteredService::parse(definition, &mut Default::default()).unwrap();
    assert_eq!(service.matches("https://a.edu/x"), Ok(true));
    for line_end in ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'] {
        let url = format!("https://a.edu/{line_end}x");
        assert_eq!(service.matches(&url), Ok(false), "{url:?}");
    }
}

#[test]
fn partial_and_case_sensitive_patterns() {
    let partial = Pattern::compile("staff", MatchMode::Partial, false).unwrap();
    assert_eq!(partial.matches("nonstaff"), Ok(true));
    assert_eq!(partial.matches("STAFF"), Ok(false));
}

#[test]
fn dollar_matches_before_final_line_break() {
    for (pattern, text, expected) in [
        ("^staff$", "staff\n", true),
        ("^staff$", "staff\r\n", true),
        ("^staff$", "staff\n\n", false),
        ("^staff$", "staff\nx", false),
        ("(?m)^staff$", "x\nstaff\nx", true),
        ("a$|b", "cb", true),
        (r"a\$", "a$", true),
        ("[$]", "$", true),
    ] {
        let compiled = Pattern::compile(pattern, MatchMode::Partial, false).unwrap();
        assert_eq!(
            compiled.matches(text),
            Ok(expected),
            "{pattern} on {text:?}"
        );
    }
    assert_eq!(
        compile_full("^a$").matches("a\n"),
        Ok(false),
        "a full match must consume the final line break"
    );
}

#[test]
fn backtracking_stops_at_step_limit() {
    let pathological = compile_full(r"(a|a)*(a|a)*(a|aa)*\1b");
    let text = format!("{}xb", "a".repeat(4000));
    assert_eq!(pathological.matches(&text), Err(UndecidableMatchError));
    // The prefilter rejects this input immediately, because it does not end in `b`.
    assert_eq!(pathological.matches(&"a".repeat(4000)), Ok(false));
}

#[test]
fn prefilter_never_rejects_a_match() {
    for (pattern, text) in [
        (r"(?<!x)a(?=b)b(?!c)", "ab"),
        (r"(?>a|ab)c", "ac"),
        (r"(a+)-\1", "aa-aa"),
        (r"(?<who>a+)-\k<who>", "aa-aa"),
        (r"(a)(b)(c)(d)(e)(f)(g)(h)(i)(j)(k)\11", "abcdefghijkk"),
        (r"a++(?i)B", "aab"),
        (r"x(?=(y))y\1", "xyy"),
    ] {
        assert_eq!(compile_full(pattern).matches(text), Ok(true), "{pattern}");
        assert!(compile_full(pattern).backtracks());
    }
}

#[test]
fn groups_and_removal() {
    let pattern = Pattern::compile(r"(\w+)@(\w+)(\.x)?", MatchMode::Partial, true).unwrap();
    let groups = pattern.groups("to jane@example now").unwrap().unwrap();
    let texts: Vec<Option<&str>> = groups.iter().map(Option::as_deref).collect();
    assert_eq!(
        texts,
        [Some("jane@example"), Some("jane"), Some("example"), None]
    );
    assert_eq!(pattern.group_count(), 3);
    assert_eq!(pattern.groups("nobody"), Ok(None));
    let domain = Pattern::compile("@.+", MatchMode::Partial, false).unwrap();
    assert_eq!(domain.remove_from("jane@example.edu").unwrap(), "jane");
    let lookbehind = Pattern::compile("(?<=a)b", MatchMode::Partial, false).unwrap();
    assert_eq!(lookbehind.remove_from("abcb").unwrap(), "acb");
    assert_eq!(lookbehind.groups("ab").unwrap().unwrap().len(), 1);
}

proptest! {
    #[test]
    fn quoting_matches_exactly_itself(text in "[ -~]{1,40}", other in "[ -~]{1,40}") {
        prop_assume!(!text.contains("\\E"));
        let pattern = Pattern::compile(&format!("\\Q{text}\\E"), MatchMode::Full, false).unwrap();
        prop_assert_eq!(pattern.matches(&text), Ok(true));
        prop_assert_eq!(pattern.matches(&other), Ok(other == text));
    }

    #[test]
    fn literal_prefix_optimization_preserves_matches(
        pattern in "\\^?[ask:/.é]{0,4}(\\(\\?-i\\)k)?[ask\\[\\]^.]{0,4}(\\(b\\|c\\))?(\\.\\*|[a-c]\\+|\\?)?\\$?",
        text in "[aAsSkK:/.éÉbcBC]{0,8}",
    ) {
        let translated = java::translate(&pattern, false, DotAllFlag::Honored);
        let plain = translated.ok().and_then(|translated| {
            regex::RegexBuilder::new(&format!(r"\A(?:{})\z", translated.text))
                .case_insensitive(true)
                .build()
                .ok()
        });
        if let (Some(plain), Ok(compiled)) =
            (plain, Pattern::compile(&pattern, MatchMode::Full, true))
        {
            prop_assert_eq!(compiled.matches(&text), Ok(plain.is_match(&text)));
        }
    }

    /// Also checks that a full match implies a partial match.
    #[test]
    fn compiling_never_panics(pattern in "[\\[\\](){}?*+.^$|\\\\a-cQEdwpu0-9<>=!:&~,-]{0,40}") {
        let full = Pattern::compile(&pattern, MatchMode::Full, true);
        let partial = Pattern::compile(&pattern, MatchMode::Partial, true);
        if let (Ok(full), Ok(partial)) = (full, partial) {
            for text in ["", "a", "abc", "a-1", "https://a.example.edu/aaaa"] {
                if let (Ok(true), Ok(found)) = (full.matches(text), partial.matches(text)) {
                    prop_assert!(found, "{:?} matches {:?} in full mode but not in partial mode", pattern, text);
                }
            }
        }
    }

    #[test]
    fn unbalanced_bracket_is_rejected(
        before in "[a-c.|]{0,3}(\\([a-c]{1,2}\\))?",
        after in "[a-c.]{0,3}(\\([a-c]{1,2}\\))?",
    ) {
        for bracket in ["(", ")", "["] {
            let pattern = format!("{before}{bracket}{after}");
            prop_assert!(Pattern::compile(&pattern, MatchMode::Full, true).is_err(), "{}", pattern);
        }
        let pattern = format!("{before}{after}");
        prop_assert!(Pattern::compile(&pattern, MatchMode::Full, true).is_ok(), "{}", pattern);
    }

    /// If a pattern pins a host, it does not pin a substituted one. With its dots escaped, it does
    /// not even match one.
    #[test]
    fn pinned_host_cannot_be_substituted(
        host in "(a|b|\\.|\\\\\\.|\\.\\?|\\[\\^/\\]|\\[ab\\]|\\(a\\|b\\)|a\\?|a\\+|\\(a\\|\\.\\*\\)|\\.\\*|\\\\w|ab|\\(b:\\)\\?){1,4}",
        path in "(/|:[0-9]+/|\\(/|\\.\\*\\)|\\(:\\\\d\\+\\)\\?/|\\[/:\\]|){1}(\\.\\*)?",
        text in "[ab.]{1,4}(:1)?/?[ab]{0,2}",
        other in "[c-z]{1,5}",
    ) {
        let url = format!("https://{text}");
        let source = format!("^https://{host}{path}");
        // Repeated or optional dots stay as they are.
        let escaped = source.replace(r"\.", ".").replace('.', r"\.");
        let escaped = escaped.replace(r"\.*", ".*").replace(r"\.?", ".?");
        if let Ok(pattern) = Pattern::compile(&source, MatchMode::Full, true)
            && pattern.matches(&url) == Ok(true)
        {
            let escaped = Pattern::compile(&escaped, MatchMode::Full, true).unwrap();
            let is_pinned = pattern.pins_host(&url);
            let matches_literally = escaped.matches(&url) == Ok(true);
            prop_assert!(is_pinned || pattern.leaves_host_open() || !matches_literally, "{:?} {}", pattern, url);
            if !is_pinned {
                return Ok(());
            }
            prop_assert!(matches_literally, "{:?} {}", pattern, url);
            let end = text.find([':', '/']).unwrap_or(text.len());
            for host in [other.clone(), format!("{}{other}", &text[..end])] {
                let substituted_url = format!("https://{host}{}", &text[end..]);
                prop_assert_ne!(escaped.matches(&substituted_url), Ok(true), "{:?} {}", escaped, substituted_url);
                prop_assert!(
                    pattern.matches(&substituted_url) != Ok(true) || !pattern.pins_host(&substituted_url),
                    "{:?} {}", pattern, substituted_url
                );
            }
        }
    }
}
