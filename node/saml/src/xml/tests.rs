//! What the reader refuses, and that writer, reader and canonical form agree.

use proptest::prelude::*;

use super::{Attributes, Draft, Element, Error, Limits, Namespace, Writer, canonical, read};

const A: Namespace = Namespace::new("a", "urn:a");
const B: Namespace = Namespace::new("b", "urn:b");
const XML: Namespace = Namespace::new("xml", "http://www.w3.org/XML/1998/namespace");

fn parse(text: &str) -> Result<Element, Error> {
    read(text.as_bytes(), &Limits::MESSAGE)
}

fn refused(text: &str) -> Error {
    match parse(text) {
        Ok(element) => panic!("{text:?} was read as {element:?}"),
        Err(error) => error,
    }
}

#[test]
fn what_messages_never_need_is_refused() {
    assert_eq!(refused("<!DOCTYPE a><a/>"), Error::Doctype);
    assert_eq!(
        refused("<!doctype a [<!ENTITY x 'y'>]><a>&x;</a>"),
        Error::Doctype
    );
    assert_eq!(refused("<a>&x;</a>"), Error::Entity);
    assert_eq!(refused("<a b='&x;'/>"), Error::Entity);
    assert_eq!(refused("<a><?b c?></a>"), Error::Instruction);
    assert_eq!(refused("<a/><?b c?>"), Error::Instruction);
    assert_eq!(refused("<?xml version='1.1'?><a/>"), Error::Encoding);
    assert_eq!(
        read(b"<a>\xff</a>", &Limits::MESSAGE).unwrap_err(),
        Error::Encoding
    );
}

#[test]
fn text_that_is_not_well_formed_is_refused() {
    for text in [
        "<a",
        "<a>",
        "</a>",
        "<a></b>",
        "<a b/>",
        "<a b=c/>",
        "<a b='1'c='2'/>",
        "<a b='<'/>",
        "<a b='&'/>",
        "<1/>",
        "<a:/>",
        "<:a/>",
        "<a><!-- -- --></a>",
        "<a>]]></a>",
        "text<a/>",
        "<![CDATA[ ]]><a/>",
        "<a><?xml version='1.0'?></a>",
        "&#32;<a/>",
        "<a x:y:z='' xmlns:x='u'/>",
        "<a\u{a0}b='1'/>",
        "<a =''/>",
    ] {
        refused(text);
    }
    for text in ["", " ", "<!-- -->", "<a><b></b>"] {
        assert_eq!(refused(text), Error::NoRoot);
    }
    for text in ["<a/>text", "<a/><b/>", "<a/>&#32;", "<a/><![CDATA[]]>"] {
        assert_eq!(refused(text), Error::Trailing);
    }
    for text in [
        "<a>\0</a>",
        "<a>\u{1b}</a>",
        "<a>&#0;</a>",
        "<a>&#x1b;</a>",
        "<a b='&#1;'/>",
        "<a>\u{ffff}</a>",
    ] {
        assert_eq!(refused(text), Error::Character);
    }
}

#[test]
fn prefixes_and_attributes_are_checked_by_their_namespace() {
    for text in [
        "<x:a/>",
        "<a x:b=''/>",
        "<a xmlns:x=''/>",
        "<a xmlns:xml='urn:a'/>",
        "<a xmlns:xmlns='urn:a'/>",
        "<a xmlns='http://www.w3.org/2000/xmlns/'/>",
        "<a xmlns:x='http://www.w3.org/XML/1998/namespace'/>",
        "<a><b xmlns:x='urn:a'/><x:c/></a>",
    ] {
        assert_eq!(refused(text), Error::Prefix, "{text}");
    }
    for text in [
        "<a b='1' b='1'/>",
        "<a xmlns='urn:a' xmlns='urn:a'/>",
        "<a xmlns:x='urn:a' xmlns:y='urn:a' x:b='' y:b=''/>",
    ] {
        assert_eq!(refused(text), Error::RepeatedAttribute, "{text}");
    }
}

#[test]
fn every_limit_holds() {
    let limits = Limits {
        bytes: 60,
        depth: 2,
        nodes: 3,
        attributes: 2,
        namespaces: 2,
    };
    let outcome = |text: &str| read(text.as_bytes(), &limits).map(|_| ());
    assert_eq!(outcome(&" ".repeat(61)), Err(Error::TooLong(60)));
    assert_eq!(outcome("<a><b/></a>"), Ok(()));
    assert_eq!(outcome("<a><b><c/></b></a>"), Err(Error::TooDeep(2)));
    assert_eq!(outcome("<a>1<b/>2</a>"), Err(Error::TooManyNodes(3)));
    assert_eq!(
        outcome("<a b='' c='' d=''/>"),
        Err(Error::TooManyAttributes(2))
    );
    assert_eq!(
        outcome("<a xmlns:b='b' xmlns:c='c'><d xmlns:e='e'/></a>"),
        Err(Error::TooManyNamespaces(2))
    );
}

#[test]
fn lookups_see_direct_children_of_the_right_namespace() {
    let root = parse(
        "<r xmlns='urn:a' xmlns:b='urn:b' b:id='wrong' id='right'><b:x>no</b:x><y><x>deep</x></y><x>yes</x></r>",
    )
    .unwrap();
    assert!(root.is(A, "r"));
    assert_eq!(root.attribute("id"), Some("right"));
    assert_eq!(root.attribute_in(B, "id"), Some("wrong"));
    assert_eq!(root.required(A, "x").unwrap().text(), Ok("yes"));
    assert_eq!(root.children(B, "x").count(), 1);
    assert!(matches!(root.required(A, "z"), Err(Error::Missing { .. })));
    assert!(root.text().is_err());
    let twice = parse("<r xmlns='urn:a'><x/><x/></r>").unwrap();
    assert!(matches!(twice.child(A, "x"), Err(Error::Several { .. })));
}

#[test]
fn a_comment_never_splits_a_text() {
    let root = parse("<r>admin<!-- x -->@example.org<![CDATA[.evil]]>&amp;</r>").unwrap();
    assert_eq!(root.text(), Ok("admin@example.org.evil&"));
}

#[test]
fn white_space_is_normalised_as_xml_says() {
    let root = parse("<r a='1\r\n2\t3\n4&#10;5'>\r\n1\r2&#13;</r>").unwrap();
    assert_eq!(root.attribute("a"), Some("1 2 3 4\n5"));
    assert_eq!(
        canonical(&root, &[], None),
        "<r a=\"1 2 3 4&#xA;5\">\n1\n2&#xD;</r>"
    );
}

#[test]
fn canonical_text_declares_what_is_used_and_what_is_listed() {
    let root = parse(
        "<a:r xmlns:a='urn:a' xmlns:b='urn:b' xmlns:c='urn:c' xmlns='urn:d'><x a:z='' y=''/><a:s/></a:r>",
    )
    .unwrap();
    let x = root.elements().next().unwrap();
    let s = root.elements().nth(1).unwrap();
    assert_eq!(
        canonical(x, &[], None),
        "<x xmlns=\"urn:d\" xmlns:a=\"urn:a\" y=\"\" a:z=\"\"></x>"
    );
    assert_eq!(
        canonical(s, &["b", "#default", "unknown"], None),
        "<a:s xmlns=\"urn:d\" xmlns:a=\"urn:a\" xmlns:b=\"urn:b\"></a:s>"
    );
    assert_eq!(
        canonical(&root, &[], Some(x)),
        "<a:r xmlns:a=\"urn:a\"><a:s></a:s></a:r>"
    );
}

/// Elements to write, with any text in every place.
#[derive(Clone, Debug)]
struct Plan {
    namespace: Namespace,
    value: String,
    language: Option<String>,
    text: String,
    children: Vec<Plan>,
}

fn plans() -> impl Strategy<Value = Plan> {
    let leaf = (
        prop_oneof![Just(A), Just(B)],
        any::<String>(),
        any::<Option<String>>(),
        any::<String>(),
    );
    let node = |(namespace, value, language, text), children| Plan {
        namespace,
        value,
        language,
        text,
        children,
    };
    let start = leaf.clone().prop_map(move |parts| node(parts, Vec::new()));
    start.prop_recursive(4, 20, 4, move |inner| {
        (leaf.clone(), prop::collection::vec(inner, 0..4))
            .prop_map(move |(parts, children)| node(parts, children))
    })
}

fn write(plan: &Plan, writer: &mut Writer) {
    let mut attributes = Attributes::new().with("v", &plan.value);
    if let Some(language) = &plan.language {
        attributes = attributes
            .with_in(XML, "lang", language)
            .with_in(B, "x", language);
    }
    writer.element(plan.namespace, "e", attributes, |writer| {
        writer.text(&plan.text);
        plan.children.iter().for_each(|child| write(child, writer));
    });
}

proptest! {
    #[test]
    fn the_reader_never_panics(text in "(<|</|/>|>|a|b:|xmlns|=|'|\"|&|#|x|;|!|-|\\[|\\]|CDATA|\\?|xml| |\\PC){0,40}") {
        if let Ok(element) = parse(&text) {
            let text = canonical(&element, &[], None);
            prop_assert_eq!(canonical(&parse(&text).unwrap(), &[], None), text);
        }
    }

    #[test]
    fn written_text_is_canonical(plan in plans()) {
        let draft = Draft::write(A, "root", [("ID", "_1")], |writer| write(&plan, writer));
        let read = parse(draft.text()).unwrap();
        prop_assert_eq!(canonical(&read, &[], None), draft.text());
    }
}

/// Cases that lxml made, `testdata/make.py` says how.
#[test]
fn canonical_text_is_that_of_another_implementation() {
    let kept = include_str!("../../testdata/canonical.txt");
    let other = std::env::var("CANONICAL").map(|path| std::fs::read_to_string(path).unwrap());
    let (mut count, cases) = (0, other.as_deref().unwrap_or(kept));
    for case in cases.split('\x1e') {
        let [text, prefixes, expected] = case.split('\x1f').collect::<Vec<_>>().try_into().unwrap();
        let root = parse(text).unwrap();
        let target = root.elements().find(|e| e.local_name() == "t").unwrap();
        let prefixes: Vec<&str> = prefixes.split_whitespace().collect();
        assert_eq!(canonical(target, &prefixes, None), expected, "{text}");
        count += 1;
    }
    assert!(count >= 15);
}
