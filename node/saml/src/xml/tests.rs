//! Tests that the parser rejects bad input, and that the parser, the writer and canonicalization
//! agree.

use proptest::prelude::*;

use super::{
    CanonicalXml, Element, Namespace, XmlAttributes, XmlError, XmlLimits, XmlWriter, canonicalize,
    parse,
};

const A: Namespace = Namespace::new("a", "urn:a");
const B: Namespace = Namespace::new("b", "urn:b");
const XML: Namespace = Namespace::new("xml", "http://www.w3.org/XML/1998/namespace");

fn parse_str(text: &str) -> Result<Element, XmlError> {
    parse(text.as_bytes(), &XmlLimits::MESSAGE)
}

fn parse_error(text: &str) -> XmlError {
    match parse_str(text) {
        Ok(element) => panic!("expected an error, but {text:?} parsed as {element:?}"),
        Err(error) => error,
    }
}

#[test]
fn rejects_unsupported_xml_features() {
    assert_eq!(parse_error("<!DOCTYPE a><a/>"), XmlError::Doctype);
    assert_eq!(
        parse_error("<!doctype a [<!ENTITY x 'y'>]><a>&x;</a>"),
        XmlError::Doctype
    );
    assert_eq!(parse_error("<a>&x;</a>"), XmlError::UnknownEntity);
    assert_eq!(parse_error("<a b='&x;'/>"), XmlError::UnknownEntity);
    assert_eq!(
        parse_error("<a><?b c?></a>"),
        XmlError::ProcessingInstruction
    );
    assert_eq!(parse_error("<a/><?b c?>"), XmlError::ProcessingInstruction);
    assert_eq!(parse_error("<?xml version='1.1'?><a/>"), XmlError::Encoding);
    assert_eq!(
        parse(b"<a>\xff</a>", &XmlLimits::MESSAGE).unwrap_err(),
        XmlError::Encoding
    );
}

#[test]
fn rejects_malformed_xml() {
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
        parse_error(text);
    }
    for text in ["", " ", "<!-- -->", "<a><b></b>"] {
        assert_eq!(parse_error(text), XmlError::NoRoot);
    }
    for text in ["<a/>text", "<a/><b/>", "<a/>&#32;", "<a/><![CDATA[]]>"] {
        assert_eq!(parse_error(text), XmlError::TrailingContent);
    }
    for text in [
        "<a>\0</a>",
        "<a>\u{1b}</a>",
        "<a>&#0;</a>",
        "<a>&#x1b;</a>",
        "<a b='&#1;'/>",
        "<a>\u{ffff}</a>",
    ] {
        assert_eq!(parse_error(text), XmlError::InvalidCharacter);
    }
}

#[test]
fn rejects_invalid_prefixes_and_duplicate_attributes() {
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
        assert_eq!(parse_error(text), XmlError::InvalidPrefix, "{text}");
    }
    for text in [
        "<a b='1' b='1'/>",
        "<a xmlns='urn:a' xmlns='urn:a'/>",
        "<a xmlns:x='urn:a' xmlns:y='urn:a' x:b='' y:b=''/>",
    ] {
        assert_eq!(parse_error(text), XmlError::RepeatedAttribute, "{text}");
    }
}

#[test]
fn enforces_all_limits() {
    let limits = XmlLimits {
        max_bytes: 60,
        max_depth: 2,
        max_nodes: 3,
        max_attributes: 2,
        max_namespaces: 2,
    };
    let check = |text: &str| parse(text.as_bytes(), &limits).map(|_| ());
    assert_eq!(check(&" ".repeat(61)), Err(XmlError::TooLong(60)));
    assert_eq!(check("<a><b/></a>"), Ok(()));
    assert_eq!(check("<a><b><c/></b></a>"), Err(XmlError::TooDeep(2)));
    assert_eq!(check("<a>1<b/>2</a>"), Err(XmlError::TooManyNodes(3)));
    assert_eq!(
        check("<a b='' c='' d=''/>"),
        Err(XmlError::TooManyAttributes(2))
    );
    assert_eq!(
        check("<a xmlns:b='b' xmlns:c='c'><d xmlns:e='e'/></a>"),
        Err(XmlError::TooManyNamespaces(2))
    );
}

#[test]
fn lookups_match_namespace_and_direct_children_only() {
    let root = parse_str(
        "<r xmlns='urn:a' xmlns:b='urn:b' b:id='wrong' id='right'><b:x>no</b:x><y><x>deep</x></y><x>yes</x></r>",
    )
    .unwrap();
    assert!(root.is(A, "r"));
    assert_eq!(root.attribute("id"), Some("right"));
    assert_eq!(root.attribute_ns(B, "id"), Some("wrong"));
    assert_eq!(root.required_child(A, "x").unwrap().text(), Ok("yes"));
    assert_eq!(root.children(B, "x").count(), 1);
    assert!(matches!(
        root.required_child(A, "z"),
        Err(XmlError::Missing { .. })
    ));
    assert!(root.text().is_err());
    let duplicate = parse_str("<r xmlns='urn:a'><x/><x/></r>").unwrap();
    assert!(matches!(
        duplicate.child(A, "x"),
        Err(XmlError::Duplicate { .. })
    ));
}

#[test]
fn comment_does_not_split_text() {
    let root = parse_str("<r>admin<!-- x -->@example.org<![CDATA[.evil]]>&amp;</r>").unwrap();
    assert_eq!(root.text(), Ok("admin@example.org.evil&"));
}

#[test]
fn normalizes_white_space() {
    let root = parse_str("<r a='1\r\n2\t3\n4&#10;5'>\r\n1\r2&#13;</r>").unwrap();
    assert_eq!(root.attribute("a"), Some("1 2 3 4\n5"));
    assert_eq!(
        canonicalize(&root, &[], None),
        "<r a=\"1 2 3 4&#xA;5\">\n1\n2&#xD;</r>"
    );
}

#[test]
fn canonical_form_declares_used_and_inclusive_prefixes() {
    let root = parse_str(
        "<a:r xmlns:a='urn:a' xmlns:b='urn:b' xmlns:c='urn:c' xmlns='urn:d'><x a:z='' y=''/><a:s/></a:r>",
    )
    .unwrap();
    let x = root.elements().next().unwrap();
    let s = root.elements().nth(1).unwrap();
    assert_eq!(
        canonicalize(x, &[], None),
        "<x xmlns=\"urn:d\" xmlns:a=\"urn:a\" y=\"\" a:z=\"\"></x>"
    );
    assert_eq!(
        canonicalize(s, &["b", "#default", "unknown"], None),
        "<a:s xmlns=\"urn:d\" xmlns:a=\"urn:a\" xmlns:b=\"urn:b\"></a:s>"
    );
    assert_eq!(
        canonicalize(&root, &[], Some(x)),
        "<a:r xmlns:a=\"urn:a\"><a:s></a:s></a:r>"
    );
}

/// An element to write, with arbitrary text in every position.
#[derive(Clone, Debug)]
struct ElementSpec {
    namespace: Namespace,
    value: String,
    language: Option<String>,
    text: String,
    children: Vec<ElementSpec>,
}

fn arbitrary_element() -> impl Strategy<Value = ElementSpec> {
    let leaf = (
        prop_oneof![Just(A), Just(B)],
        any::<String>(),
        any::<Option<String>>(),
        any::<String>(),
    );
    let node = |(namespace, value, language, text), children| ElementSpec {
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

fn write_element(spec: &ElementSpec, writer: &mut XmlWriter) {
    let mut attributes = XmlAttributes::new().with("v", &spec.value);
    if let Some(language) = &spec.language {
        attributes = attributes
            .with_ns(XML, "lang", language)
            .with_ns(B, "x", language);
    }
    writer.element(spec.namespace, "e", attributes, |writer| {
        writer.text(&spec.text);
        spec.children
            .iter()
            .for_each(|child| write_element(child, writer));
    });
}

proptest! {
    #[test]
    fn parser_does_not_panic(text in "(<|</|/>|>|a|b:|xmlns|=|'|\"|&|#|x|;|!|-|\\[|\\]|CDATA|\\?|xml| |\\PC){0,40}") {
        if let Ok(element) = parse_str(&text) {
            let text = canonicalize(&element, &[], None);
            prop_assert_eq!(canonicalize(&parse_str(&text).unwrap(), &[], None), text);
        }
    }

    #[test]
    fn writer_output_is_canonical(spec in arbitrary_element()) {
        let xml = CanonicalXml::write(A, "root", [("ID", "_1")], |writer| write_element(&spec, writer));
        let parsed = parse_str(xml.text()).unwrap();
        prop_assert_eq!(canonicalize(&parsed, &[], None), xml.text());
    }
}

/// `testdata/make.py` generates the cases with lxml.
#[test]
fn canonical_form_matches_lxml() {
    let bundled = include_str!("../../testdata/canonical.txt");
    let external = std::env::var("CANONICAL").map(|path| std::fs::read_to_string(path).unwrap());
    let (mut count, cases) = (0, external.as_deref().unwrap_or(bundled));
    for case in cases.split('\x1e') {
        let [text, prefixes, expected] = case.split('\x1f').collect::<Vec<_>>().try_into().unwrap();
        let root = parse_str(text).unwrap();
        let target = root.elements().find(|e| e.local_name() == "t").unwrap();
        let prefixes: Vec<&str> = prefixes.split_whitespace().collect();
        assert_eq!(canonicalize(target, &prefixes, None), expected, "{text}");
        count += 1;
    }
    assert!(count >= 15);
}
