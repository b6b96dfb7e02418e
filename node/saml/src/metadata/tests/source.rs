//! Which text is accepted, and which of its entities.

use jiff::SignedDuration;
use proptest::prelude::*;

use super::{NOW, all, anything, one, small, time};
use crate::binding::POST;
use crate::metadata::pieces::{LENGTH, Pieces};
use crate::metadata::{Error, LENGTH_MAX, METADATA, Metadata, Stamp, Trust, extract, read};
use crate::namespace::SIGNATURE;
use crate::signature::{self, sign};
use crate::testdata::{idp, sample, sign_at, sp};
use crate::xml::{self, ALL_PREFIXES, Draft, Limits, Writer, canonical, canonical_with_comments};

const GROUP: &str = r#"EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata""#;

fn group(attributes: &str, content: &str) -> String {
    format!("<{GROUP} {attributes}>\n{content}\n</EntitiesDescriptor>")
}

/// A signed federation that is longer than one piece.
fn federation() -> String {
    federation_with(|root| {
        for number in 0..400 {
            let id = format!("urn:example:{number}");
            let name = if number % 100 == 99 {
                "EntitiesDescriptor"
            } else {
                "EntityDescriptor"
            };
            root.element(METADATA, name, [("entityID", &*id)], |entity| {
                entity.text(&"Text & more.\r\n".repeat(20));
            });
        }
    })
}

fn federation_with(entities: impl FnOnce(&mut Writer)) -> String {
    let attributes = [("ID", "_1"), ("validUntil", "2030-01-08T00:00:00Z")];
    let draft = Draft::write(METADATA, "EntitiesDescriptor", attributes, |root| {
        root.element(METADATA, "Extensions", [], |_| ());
        entities(root);
    });
    let text = sign(draft, &idp()).unwrap().into_text();
    assert!(text.len() > 2 * LENGTH);
    text
}

fn read_signed(text: &str) -> Result<Metadata, Error> {
    let trust = Trust {
        certificates: Some(&[idp().certificate().clone()]),
        ..anything()
    };
    read(text.as_bytes(), &trust, |id| id == "urn:example:7")
}

#[test]
fn a_signature_covers_all_pieces() {
    let text = federation();
    let entities = read_signed(&text).unwrap().entities;
    assert_eq!(entities["urn:example:7"], Err(Error::Role));
    assert_eq!(entities.len(), 1);
    let changed = Error::Signature(signature::Error::Changed);
    for number in [0, 150, 398] {
        let (id, other) = (format!("example:{number}\""), "example:x\"");
        assert_eq!(read_signed(&text.replace(&id, other)).unwrap_err(), changed);
    }
    let end = "</md:EntitiesDescriptor>";
    let (before, _) = text.rsplit_once(end).unwrap();
    let added = format!("{before}<md:EntityDescriptor entityID=\"x\"/>{end}");
    assert_eq!(read_signed(&added).unwrap_err(), changed);
    let (before, _) = before.rsplit_once("<md:EntityDescriptor").unwrap();
    assert_eq!(read_signed(&format!("{before}{end}")).unwrap_err(), changed);
}

#[test]
fn a_publisher_may_use_every_usual_form_of_signature() {
    let trust = Trust {
        certificates: Some(&[sp()]),
        ..anything()
    };
    for text in sample!("signatures.txt").split("\n\n") {
        let found = read(text.as_bytes(), &trust, |_| true).expect(text);
        assert!(found.entities["sp"].is_ok());
        let changed = text.replace("/acs", "/other");
        let refused = read(changed.as_bytes(), &trust, |_| true).unwrap_err();
        assert_eq!(refused, Error::Signature(signature::Error::Changed));
    }
}

#[test]
fn a_signature_may_stand_at_the_end_of_a_long_document_but_only_once() {
    let entities: String = (0..500)
        .map(|n| small(&format!("urn:example:{n}"), ""))
        .collect();
    assert!(entities.len() > 2 * LENGTH);
    let text = group("ID='_1'", &format!("<!--first-->{entities}<!--_1-->"));
    let text = sign_at(&text, "_1", &idp());
    assert!(read_signed(&text).unwrap().entities["urn:example:7"].is_ok());
    let changed = read_signed(&text.replace("example:8\"", "example:x\""));
    assert_eq!(
        changed.unwrap_err(),
        Error::Signature(signature::Error::Changed)
    );
    let signature = &text[text.find("<ds:Signature").unwrap()..text.rfind('\n').unwrap()];
    let twice = read_signed(&text.replace("<!--first-->", signature));
    assert!(matches!(
        twice,
        Err(Error::Signature(signature::Error::Shape(_)))
    ));
}

#[test]
fn publishers_sign_with_and_without_comments() {
    let samples: [&[u8]; 2] = [
        include_bytes!("../../../testdata/metadata-pyff.xml"),
        include_bytes!("../../../testdata/metadata-signxml.xml"),
    ];
    let trust = Trust {
        certificates: Some(&[idp().certificate().clone()]),
        ..anything()
    };
    for text in samples {
        let found = read(text, &trust, |_| true).unwrap();
        let library = found.entities["https://library.example.edu/saml"].as_ref();
        let library = library.unwrap();
        assert_eq!(library.display_names["de"], "Universitätsbibliothek");
        // The comment in it does not end the text.
        assert!(library.name_id_formats[0].ends_with(":2.0:nameid-format:persistent"));
        let comment = text.windows(4).position(|four| four == b"<!--").unwrap();
        let moved = [b"<!-- </a> -->", text.get(comment..).unwrap()].concat();
        let moved = [text.get(..comment).unwrap(), &moved].concat();
        let expected = match text.starts_with(b"<?xml version='1.0' encoding='ISO") {
            true => Err(Error::Signature(signature::Error::Changed)),
            false => Ok(()),
        };
        assert_eq!(read(&moved, &trust, |_| true).map(|_| ()), expected);
        let changed = String::from_utf8_lossy(text).replace("saml/acs", "saml/xyz");
        assert!(read(changed.as_bytes(), &trust, |_| true).is_err());
    }
}

/// An application with a certificate, signed without comments.
fn with_certificate() -> String {
    let attributes = [
        ("ID", "_1"),
        ("entityID", "https://library.example.edu/saml"),
    ];
    let draft = Draft::write(METADATA, "EntityDescriptor", attributes, |entity| {
        let protocol = "urn:oasis:names:tc:SAML:2.0:protocol";
        let protocol = [("protocolSupportEnumeration", protocol)];
        entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
            role.element(METADATA, "KeyDescriptor", [], |key| {
                key.element(SIGNATURE, "KeyInfo", [], |info| {
                    info.element(SIGNATURE, "X509Data", [], |data| {
                        data.leaf(SIGNATURE, "X509Certificate", [], &sp().base64());
                    });
                });
            });
            let post = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
            let location = "https://library.example.edu/saml/acs";
            let consumer = [("Binding", post), ("Location", location)];
            role.leaf(METADATA, "AssertionConsumerService", consumer, "");
        });
    });
    sign(draft, &idp()).unwrap().into_text()
}

#[test]
fn no_comment_changes_what_a_signed_text_says() {
    let with_comments = include_bytes!("../../../testdata/metadata-signxml.xml");
    let trust = Trust {
        certificates: Some(&[idp().certificate().clone()]),
        ..anything()
    };
    let entities = |text: &str| read(text.as_bytes(), &trust, |_| true).map(|all| all.entities);
    for text in [
        include_str!("../../../testdata/metadata-pyff.xml").to_owned(),
        xml::decode(with_comments).unwrap().into_owned(),
        with_certificate(),
    ] {
        let says = entities(&text).unwrap();
        assert!(says["https://library.example.edu/saml"].is_ok());
        let mut taken = 0;
        // Every name, address and key has such a place.
        let places = (0..text.len()).step_by(3);
        for place in places.filter(|place| text.is_char_boundary(*place)) {
            let (before, after) = text.split_at(place);
            if let Ok(found) = entities(&format!("{before}<!-- a -->{after}")) {
                assert_eq!(found, says, "{before}");
                taken += 1;
            }
        }
        assert!(taken > 100, "{taken}");
        // A text that looks like a signed comment is none.
        let comment = "<!-- never the mail -->";
        for other in [
            "&lt;!-- never the mail --&gt;",
            "<![CDATA[<!-- never the mail -->]]>",
        ] {
            let changed = text.replace(comment, other);
            let expected = Error::Signature(signature::Error::Changed);
            assert!(changed == text || entities(&changed) == Err(expected));
        }
    }
}

#[test]
fn only_the_publisher_can_sign() {
    let text = federation();
    let trust = Trust {
        certificates: Some(&[sp()]),
        ..anything()
    };
    let refused = |text: &str| read(text.as_bytes(), &trust, |_| true).unwrap_err();
    assert_eq!(refused(&text), Error::Signature(signature::Error::Invalid));
    let unsigned = group("", &small("sp", ""));
    assert_eq!(
        refused(&unsigned),
        Error::Signature(signature::Error::Unsigned)
    );
}

#[test]
fn entities_are_found_in_groups_and_have_their_validity() {
    let inner = group(
        "validUntil='2030-01-05T00:00:00Z' cacheDuration='PT1H'",
        &[
            small("a", ""),
            small("b", "validUntil='2030-01-03T00:00:00Z'"),
        ]
        .concat(),
    );
    let stale = group("validUntil='2029-12-31T00:00:00Z'", &small("c", ""));
    let text = group(
        "validUntil='2030-01-04T00:00:00Z' cacheDuration='P1D'",
        &[inner, stale, small("d", "")].concat(),
    );
    let found = read(text.as_bytes(), &anything(), |id| id != "d").unwrap();
    assert_eq!(found.cache_duration, Some(SignedDuration::from_hours(24)));
    assert_eq!(found.stamp.valid_until, Some(time("2030-01-04T00:00:00Z")));
    assert_eq!(found.entities.len(), 3);
    assert_eq!(found.entities["c"], Err(Error::Expired));
    let validity = |id: &str| found.entities[id].as_ref().unwrap().validity;
    assert_eq!(validity("a").until, Some(time("2030-01-04T00:00:00Z")));
    assert_eq!(validity("a").cache, Some(SignedDuration::from_hours(1)));
    assert_eq!(validity("b").until, Some(time("2030-01-03T00:00:00Z")));
}

#[test]
fn entities_inherit_the_attributes_of_their_groups_in_every_piece() {
    let category = |value: &str| {
        format!(
            "<Extensions><EntityAttributes xmlns='urn:oasis:names:tc:SAML:metadata:attribute'>\
             <Attribute xmlns='urn:oasis:names:tc:SAML:2.0:assertion' Name='category'>\
             <AttributeValue>{value}</AttributeValue></Attribute></EntityAttributes></Extensions>"
        )
    };
    let many: String = (0..500).map(|n| small(&n.to_string(), "")).collect();
    let own = small("own", "").replacen('>', &format!(">{}", category("own")), 1);
    let inner = group("", &[category("inner"), many, own].concat());
    let sibling = group("", &small("sibling", ""));
    let text = group(
        "",
        &[category("outer"), inner, sibling, small("last", "")].concat(),
    );
    assert!(text.len() > 2 * LENGTH);
    let found = all(&text).unwrap().entities;
    for (id, expected) in [
        ("0", "inner outer"),
        ("499", "inner outer"),
        ("own", "own inner outer"),
        ("sibling", "outer"),
        ("last", "outer"),
    ] {
        let values = found[id].as_ref().unwrap().entity_attribute("category");
        assert_eq!(
            values.cloned().collect::<Vec<_>>().join(" "),
            expected,
            "{id}"
        );
    }
}

#[test]
fn metadata_that_somebody_gave_by_hand_counts_after_its_end() {
    let by_hand = Trust {
        by_hand: true,
        ..anything()
    };
    let ended = time("2029-12-04T09:30:00Z");
    let text = small("a", "validUntil='2029-12-04T09:30:00'");
    assert_eq!(all(&text).unwrap_err(), Error::Expired);
    let found = read(text.as_bytes(), &by_hand, |_| true).unwrap();
    let service = found.entities["a"].as_ref().unwrap();
    assert_eq!(service.validity.until, Some(ended));
}

#[test]
fn a_text_that_is_too_long_has_a_way_out() {
    let long = vec![0; LENGTH_MAX + 1];
    let says = read(&long, &anything(), |_| true).unwrap_err().to_string();
    assert!(
        says.contains("larger than 256 MiB") && says.contains("MDQ"),
        "{says}"
    );
}

#[test]
fn an_entity_id_that_occurs_twice_is_refused_alone() {
    let entities = [small("a", ""), small("b", ""), small("a", "")].concat();
    let found = all(&group("", &entities)).unwrap().entities;
    assert_eq!(found["a"], Err(Error::Repeated));
    assert!(found["b"].is_ok());
}

#[test]
fn a_broken_entity_costs_only_itself_and_is_named() {
    let broken = [
        (
            "a",
            small("a", "validUntil='tomorrow'"),
            Error::Value("validUntil"),
        ),
        (
            "b",
            small("b", "").replace("Assertion", ""),
            Error::NoConsumer,
        ),
        (
            "c",
            small("c", "").replace("https:", "ftp:"),
            Error::Url("Location"),
        ),
    ];
    let nameless = small("x", "").replace("entityID", "id");
    let group_of_one = group("validUntil='tomorrow'", &small("d", ""));
    let broken_texts: String = broken.iter().map(|(_, text, _)| &**text).collect();
    let text = group(
        "",
        &[broken_texts, nameless, group_of_one, small("good", "")].concat(),
    );
    let found = all(&text).unwrap().entities;
    for (id, _, error) in broken {
        assert_eq!(found[id], Err(error), "{id}");
    }
    assert!(found["(without entityID, after c)"].is_err());
    assert_eq!(found["d"], Err(Error::Value("validUntil")));
    assert!(found["good"].is_ok());
    assert_eq!(found.len(), 6);
}

#[test]
fn identity_providers_count_only_where_they_are_alone() {
    let provider = small("idp", "").replace("SPSSO", "IDPSSO");
    let both = small("both", "").replace("<SPSSO", "<IDPSSODescriptor/><SPSSO");
    let found = all(&group("", &[&*provider, &both].concat())).unwrap();
    assert_eq!(found.entities.into_keys().collect::<Vec<_>>(), ["both"]);
    assert_eq!(one(&provider), Err(Error::Role));
}

#[test]
fn an_extract_says_the_same_about_services() {
    let signed = federation_with(|root| {
        for number in 0..400 {
            let id = format!("https://{number}.example.org");
            let role = if number % 2 == 0 {
                "SPSSODescriptor"
            } else {
                "IDPSSODescriptor"
            };
            root.element(
                METADATA,
                "EntityDescriptor",
                [("entityID", &*id)],
                |entity| {
                    entity.element(METADATA, role, [], |role| {
                        let consumer = [("Binding", POST), ("Location", &id)];
                        role.leaf(METADATA, "AssertionConsumerService", consumer, "");
                    });
                    entity.leaf(METADATA, "ContactPerson", [], &"Somebody ".repeat(50));
                },
            );
        }
    });
    let certificates = [sp(), idp().certificate().clone()];
    let trust = Trust {
        certificates: Some(&certificates),
        ..anything()
    };
    let mut short = String::new();
    let about = extract(signed.as_bytes(), &trust, |part| short.push_str(part)).unwrap();
    assert_eq!(about.signer, Some(idp().certificate().clone()));
    assert!(short.len() < signed.len() / 3);
    let whole = read(signed.as_bytes(), &trust, |_| true).unwrap();
    let again = all(&short).unwrap();
    assert_eq!(again.entities, whole.entities);
    assert_eq!(again.entities.len(), 200);
    assert_eq!(again.stamp.age(), whole.stamp.age());
    assert_eq!(about.validity.until, whole.stamp.valid_until);
    let changed = signed.replace("https://399.", "https://x.");
    assert!(extract(changed.as_bytes(), &trust, |_| ()).is_err());
}

#[test]
fn validity_must_be_recent_and_limited() {
    let outcome = |attributes: &str, days: Option<i64>| {
        let trust = Trust {
            max_validity: days.map(|days| SignedDuration::from_hours(24 * days)),
            ..anything()
        };
        let text = small("sp", attributes);
        read(text.as_bytes(), &trust, |_| true).map(|_| ())
    };
    let until = |time: &str| format!("validUntil='{time}'");
    assert_eq!(outcome(&until(NOW), None), Err(Error::Expired));
    let week = until("2030-01-08T00:00:00Z");
    assert_eq!(outcome(&week, Some(7)), Ok(()));
    assert_eq!(outcome(&week, Some(6)), Err(Error::Validity));
    assert_eq!(outcome("", Some(6)), Err(Error::Validity));
    assert_eq!(outcome("", None), Ok(()));
    let unreadable = Err(Error::Value("validUntil"));
    assert_eq!(outcome(&until("tomorrow"), None), unreadable);
    // How often the publisher wants to be asked is only a hint.
    assert_eq!(outcome("cacheDuration='1 hour'", None), Ok(()));
}

#[test]
fn an_older_copy_never_replaces_a_newer_one() {
    let copy = |issued: Option<u8>, until: Option<u8>| {
        let until = until.map_or(String::new(), |day| {
            format!("validUntil='2030-02-{day:02}T00:00:00Z'")
        });
        let issued = issued.map_or(String::new(), |day| {
            format!(
                r#"<Extensions><PublicationInfo xmlns="urn:oasis:names:tc:SAML:metadata:rpi" publisher="x" creationInstant="2029-12-{day:02}T00:00:00Z"/></Extensions>"#
            )
        });
        group(&until, &(issued + &small("sp", "")))
    };
    let after = |last: &Stamp, text: &str| {
        let trust = Trust {
            last: Some(last),
            ..anything()
        };
        read(text.as_bytes(), &trust, |_| true).map(|_| ())
    };
    let last = all(&copy(Some(5), Some(5))).unwrap().stamp;
    assert_eq!(last.digest.len(), 64);
    for (issued, until, accepted) in [
        (Some(5), Some(5), true),
        (Some(6), Some(4), true),
        (Some(4), Some(6), false),
        (Some(5), Some(4), false),
        (None, Some(6), false),
        (Some(5), None, false),
    ] {
        let outcome = after(&last, &copy(issued, until));
        let expected = if accepted { Ok(()) } else { Err(Error::Older) };
        assert_eq!(outcome, expected, "{issued:?} {until:?}");
    }
    let future = copy(Some(5), None).replace("2029-12-05", "2030-01-05");
    assert_eq!(all(&future).unwrap_err(), Error::Future);
}

#[test]
fn text_that_is_not_whole_is_refused_wherever_it_breaks() {
    let long = group("", &"<EntityDescriptor entityID='x'/>\n".repeat(5_000));
    assert!(all(&long).is_ok());
    let refused = |text: &str| all(text).unwrap_err();
    let (cut, _) = long.rsplit_once("</").unwrap();
    assert_eq!(refused(cut), Error::Xml(xml::Error::NoRoot));
    let twice = long.clone() + &long;
    assert_eq!(refused(&twice), Error::Xml(xml::Error::Trailing));
    let (start, end) = long.split_at(long.len() / 2);
    let (start, _) = start.rsplit_once("<Entity").unwrap();
    let (_, end) = end.split_once('\n').unwrap();
    let with = |middle: &str| refused(&[start, middle, end].concat());
    assert_eq!(with("<!DOCTYPE x>"), Error::Xml(xml::Error::Doctype));
    assert_eq!(with("&x;"), Error::Xml(xml::Error::Entity));
    for middle in ["</a>", "<a b/>"] {
        let error = Error::Xml(xml::Error::Malformed(start.len()));
        assert_eq!(with(middle), error, "{middle}");
    }
    assert_eq!(all("<a/>").unwrap_err(), Error::Kind);
    assert_eq!(all("").unwrap_err(), Error::Xml(xml::Error::NoRoot));
}

/// Groups and entities with everything that matters where a text is cut.
fn parts() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        Just("<EntityDescriptor entityID='a'/>"),
        Just("<p:EntityDescriptor p:x='\n'>\r\n<EntitiesDescriptor/></p:EntityDescriptor >"),
        Just("<q:e xmlns:q='urn:q' q:x=''><!-- <EntitiesDescriptor> --></q:e>"),
        Just("<![CDATA[</EntitiesDescriptor>]]>"),
        Just("\r\n &#13;&gt;\n"),
    ];
    let leaf = leaf.prop_map(str::to_owned);
    leaf.prop_recursive(4, 40, 6, |inner| {
        let tags = prop_oneof![
            Just(("EntitiesDescriptor", "EntitiesDescriptor")),
            Just(("p:EntitiesDescriptor\nx='&#10;>'", "p:EntitiesDescriptor")),
            Just((
                "EntitiesDescriptor xmlns='urn:b' xmlns:p='urn:c'",
                "EntitiesDescriptor"
            )),
        ];
        (tags, prop::collection::vec(inner, 0..6))
            .prop_map(|((start, end), parts)| format!("<{start}>{}</{end}>", parts.concat()))
    })
}

proptest! {
    #[test]
    fn pieces_have_the_canonical_text_of_the_whole(
        parts in prop::collection::vec(parts(), 0..6),
        length in 1_usize..300,
    ) {
        let text = format!(
            "<?xml version='1.0'?>\n<EntitiesDescriptor xmlns='urn:a' xmlns:p='urn:p' xmlns:u='urn:u' u:x='\n'>{}</EntitiesDescriptor>\n",
            parts.concat()
        );
        let whole = xml::read(text.as_bytes(), &Limits::METADATA).unwrap();
        for prefixes in [&[][..], &["u", "#default"], &[ALL_PREFIXES]] {
            for (comments, expected) in [
                (false, canonical(&whole, prefixes, None)),
                (true, canonical_with_comments(&whole, prefixes, None)),
            ] {
                let pieces = Pieces::new(&text, length);
                let pieces = pieces.map(|p| p.unwrap().canonical(prefixes, None, comments));
                prop_assert_eq!(pieces.collect::<String>(), expected);
            }
        }
    }

    #[test]
    fn no_text_makes_the_reader_panic(
        from in 0_usize..2_000,
        length in 0_usize..40,
        noise in "[<>/&;'\" =:!\\[\\]a-c0-9-]{0,20}",
    ) {
        let text = group("validUntil='2030-01-08T00:00:00Z'", &small("sp", "cacheDuration='P1D'"));
        let from = from % text.len();
        let after = text.get(from + length..).unwrap_or("");
        let _ = all(&[&text[..from], &noise, after].concat());
    }
}
