//! Tests for the validation of metadata documents and their entities.

use jiff::SignedDuration;
use proptest::prelude::*;

use super::{NOW, minimal_sp, parse_all, parse_single, time, trust_unsigned};
use crate::binding::POST;
use crate::metadata::chunks::{CHUNK_BYTES, MetadataChunks};
use crate::metadata::{
    MAX_METADATA_BYTES, METADATA, MetadataError, MetadataVersion, ParsedMetadata, TrustPolicy,
    extract, parse_metadata,
};
use crate::namespace::SIGNATURE;
use crate::signature::{self, sign};
use crate::testdata::{idp_credential, sample, sign_element, sp_certificate};
use crate::xml::{
    self, ALL_PREFIXES, CanonicalXml, XmlLimits, XmlWriter, canonicalize,
    canonicalize_with_comments,
};

const GROUP: &str = r#"EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata""#;

fn group(attributes: &str, content: &str) -> String {
    format!("<{GROUP} {attributes}>\n{content}\n</EntitiesDescriptor>")
}

/// Returns a signed federation that spans several chunks.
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

fn federation_with(entities: impl FnOnce(&mut XmlWriter)) -> String {
    let attributes = [("ID", "_1"), ("validUntil", "2030-01-08T00:00:00Z")];
    let unsigned = CanonicalXml::write(METADATA, "EntitiesDescriptor", attributes, |root| {
        root.element(METADATA, "Extensions", [], |_| ());
        entities(root);
    });
    let text = sign(unsigned, &idp_credential()).unwrap().into_text();
    assert!(text.len() > 2 * CHUNK_BYTES);
    text
}

fn parse_signed(text: &str) -> Result<ParsedMetadata, MetadataError> {
    let trust = TrustPolicy {
        certificates: Some(&[idp_credential().certificate().clone()]),
        ..trust_unsigned()
    };
    parse_metadata(text.as_bytes(), &trust, |id| id == "urn:example:7")
}

#[test]
fn signature_covers_all_chunks() {
    let text = federation();
    let entities = parse_signed(&text).unwrap().entities;
    assert_eq!(
        entities["urn:example:7"],
        Err(MetadataError::NotServiceProvider)
    );
    assert_eq!(entities.len(), 1);
    let mismatch = MetadataError::Signature(signature::XmlSignatureError::DigestMismatch);
    for number in [0, 150, 398] {
        let (id, other) = (format!("example:{number}\""), "example:x\"");
        assert_eq!(
            parse_signed(&text.replace(&id, other)).unwrap_err(),
            mismatch
        );
    }
    let end = "</md:EntitiesDescriptor>";
    let (before, _) = text.rsplit_once(end).unwrap();
    let added = format!("{before}<md:EntityDescriptor entityID=\"x\"/>{end}");
    assert_eq!(parse_signed(&added).unwrap_err(), mismatch);
    let (before, _) = before.rsplit_once("<md:EntityDescriptor").unwrap();
    assert_eq!(
        parse_signed(&format!("{before}{end}")).unwrap_err(),
        mismatch
    );
}

#[test]
fn accepts_all_common_signature_forms() {
    let trust = TrustPolicy {
        certificates: Some(&[sp_certificate()]),
        ..trust_unsigned()
    };
    for text in sample!("signatures.txt").split("\n\n") {
        let parsed = parse_metadata(text.as_bytes(), &trust, |_| true).expect(text);
        assert!(parsed.entities["sp"].is_ok());
        let changed = text.replace("/acs", "/other");
        let error = parse_metadata(changed.as_bytes(), &trust, |_| true).unwrap_err();
        assert_eq!(
            error,
            MetadataError::Signature(signature::XmlSignatureError::DigestMismatch)
        );
    }
}

#[test]
fn accepts_trailing_signature_but_not_two() {
    let entities: String = (0..500)
        .map(|n| minimal_sp(&format!("urn:example:{n}"), ""))
        .collect();
    assert!(entities.len() > 2 * CHUNK_BYTES);
    let text = group("ID='_1'", &format!("<!--first-->{entities}<!--_1-->"));
    let text = sign_element(&text, "_1", &idp_credential());
    assert!(parse_signed(&text).unwrap().entities["urn:example:7"].is_ok());
    let changed = parse_signed(&text.replace("example:8\"", "example:x\""));
    assert_eq!(
        changed.unwrap_err(),
        MetadataError::Signature(signature::XmlSignatureError::DigestMismatch)
    );
    let signature = &text[text.find("<ds:Signature").unwrap()..text.rfind('\n').unwrap()];
    let twice = parse_signed(&text.replace("<!--first-->", signature));
    assert!(matches!(
        twice,
        Err(MetadataError::Signature(
            signature::XmlSignatureError::Malformed(_)
        ))
    ));
}

#[test]
fn accepts_signatures_with_and_without_comments() {
    let samples: [&[u8]; 2] = [
        include_bytes!("../../../testdata/metadata-pyff.xml"),
        include_bytes!("../../../testdata/metadata-signxml.xml"),
    ];
    let trust = TrustPolicy {
        certificates: Some(&[idp_credential().certificate().clone()]),
        ..trust_unsigned()
    };
    for text in samples {
        let parsed = parse_metadata(text, &trust, |_| true).unwrap();
        let library = parsed.entities["https://library.example.edu/saml"].as_ref();
        let library = library.unwrap();
        assert_eq!(library.display_names["de"], "Universitätsbibliothek");
        // The value contains a comment, which must not truncate it.
        assert!(library.name_id_formats[0].ends_with(":2.0:nameid-format:persistent"));
        let comment = text
            .windows(4)
            .position(|window| window == b"<!--")
            .unwrap();
        let commented = [b"<!-- </a> -->", text.get(comment..).unwrap()].concat();
        let commented = [text.get(..comment).unwrap(), &commented].concat();
        let expected = if text.starts_with(b"<?xml version='1.0' encoding='ISO") {
            Err(MetadataError::Signature(
                signature::XmlSignatureError::DigestMismatch,
            ))
        } else {
            Ok(())
        };
        assert_eq!(
            parse_metadata(&commented, &trust, |_| true).map(|_| ()),
            expected
        );
        let changed = String::from_utf8_lossy(text).replace("saml/acs", "saml/xyz");
        assert!(parse_metadata(changed.as_bytes(), &trust, |_| true).is_err());
    }
}

/// Returns SP metadata with a signature that does not cover comments.
fn signed_sp_with_certificate() -> String {
    let attributes = [
        ("ID", "_1"),
        ("entityID", "https://library.example.edu/saml"),
    ];
    let unsigned = CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
        let protocol = "urn:oasis:names:tc:SAML:2.0:protocol";
        let protocol = [("protocolSupportEnumeration", protocol)];
        entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
            role.element(METADATA, "KeyDescriptor", [], |key| {
                key.element(SIGNATURE, "KeyInfo", [], |info| {
                    info.element(SIGNATURE, "X509Data", [], |data| {
                        data.leaf(
                            SIGNATURE,
                            "X509Certificate",
                            [],
                            &sp_certificate().to_base64(),
                        );
                    });
                });
            });
            let post = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
            let location = "https://library.example.edu/saml/acs";
            let consumer = [("Binding", post), ("Location", location)];
            role.leaf(METADATA, "AssertionConsumerService", consumer, "");
        });
    });
    sign(unsigned, &idp_credential()).unwrap().into_text()
}

#[test]
fn inserted_comment_cannot_change_signed_content() {
    let with_comments = include_bytes!("../../../testdata/metadata-signxml.xml");
    let trust = TrustPolicy {
        certificates: Some(&[idp_credential().certificate().clone()]),
        ..trust_unsigned()
    };
    let entities = |text: &str| {
        parse_metadata(text.as_bytes(), &trust, |_| true).map(|metadata| metadata.entities)
    };
    for text in [
        include_str!("../../../testdata/metadata-pyff.xml").to_owned(),
        xml::decode(with_comments).unwrap().into_owned(),
        signed_sp_with_certificate(),
    ] {
        let original = entities(&text).unwrap();
        assert!(original["https://library.example.edu/saml"].is_ok());
        let mut accepted = 0;
        // This step size hits every name, URL and key.
        let offsets = (0..text.len()).step_by(3);
        for offset in offsets.filter(|offset| text.is_char_boundary(*offset)) {
            let (before, after) = text.split_at(offset);
            if let Ok(parsed) = entities(&format!("{before}<!-- a -->{after}")) {
                assert_eq!(parsed, original, "{before}");
                accepted += 1;
            }
        }
        assert!(accepted > 100, "{accepted}");
        // Text that imitates a signed comment must break the signature.
        let comment = "<!-- never the mail -->";
        for other in [
            "&lt;!-- never the mail --&gt;",
            "<![CDATA[<!-- never the mail -->]]>",
        ] {
            let changed = text.replace(comment, other);
            let expected = MetadataError::Signature(signature::XmlSignatureError::DigestMismatch);
            assert!(changed == text || entities(&changed) == Err(expected));
        }
    }
}

#[test]
fn requires_publisher_signature() {
    let text = federation();
    let trust = TrustPolicy {
        certificates: Some(&[sp_certificate()]),
        ..trust_unsigned()
    };
    let error_for = |text: &str| parse_metadata(text.as_bytes(), &trust, |_| true).unwrap_err();
    assert_eq!(
        error_for(&text),
        MetadataError::Signature(signature::XmlSignatureError::Invalid)
    );
    let unsigned = group("", &minimal_sp("sp", ""));
    assert_eq!(
        error_for(&unsigned),
        MetadataError::Signature(signature::XmlSignatureError::Unsigned)
    );
}

#[test]
fn entities_inherit_group_validity() {
    let inner = group(
        "validUntil='2030-01-05T00:00:00Z' cacheDuration='PT1H'",
        &[
            minimal_sp("a", ""),
            minimal_sp("b", "validUntil='2030-01-03T00:00:00Z'"),
        ]
        .concat(),
    );
    let stale = group("validUntil='2029-12-31T00:00:00Z'", &minimal_sp("c", ""));
    let text = group(
        "validUntil='2030-01-04T00:00:00Z' cacheDuration='P1D'",
        &[inner, stale, minimal_sp("d", "")].concat(),
    );
    let parsed = parse_metadata(text.as_bytes(), &trust_unsigned(), |id| id != "d").unwrap();
    assert_eq!(parsed.cache_duration, Some(SignedDuration::from_hours(24)));
    assert_eq!(
        parsed.version.valid_until,
        Some(time("2030-01-04T00:00:00Z"))
    );
    assert_eq!(parsed.entities.len(), 3);
    assert_eq!(parsed.entities["c"], Err(MetadataError::Expired));
    let validity = |id: &str| parsed.entities[id].as_ref().unwrap().validity;
    assert_eq!(
        validity("a").valid_until,
        Some(time("2030-01-04T00:00:00Z"))
    );
    assert_eq!(
        validity("a").cache_duration,
        Some(SignedDuration::from_hours(1))
    );
    assert_eq!(
        validity("b").valid_until,
        Some(time("2030-01-03T00:00:00Z"))
    );
}

#[test]
fn entities_inherit_group_attributes_across_chunks() {
    let category = |value: &str| {
        format!(
            "<Extensions><EntityAttributes xmlns='urn:oasis:names:tc:SAML:metadata:attribute'>\
             <Attribute xmlns='urn:oasis:names:tc:SAML:2.0:assertion' Name='category'>\
             <AttributeValue>{value}</AttributeValue></Attribute></EntityAttributes></Extensions>"
        )
    };
    let members: String = (0..500).map(|n| minimal_sp(&n.to_string(), "")).collect();
    let own = minimal_sp("own", "").replacen('>', &format!(">{}", category("own")), 1);
    let inner = group("", &[category("inner"), members, own].concat());
    let sibling = group("", &minimal_sp("sibling", ""));
    let text = group(
        "",
        &[category("outer"), inner, sibling, minimal_sp("last", "")].concat(),
    );
    assert!(text.len() > 2 * CHUNK_BYTES);
    let parsed = parse_all(&text).unwrap().entities;
    for (id, expected) in [
        ("0", "inner outer"),
        ("499", "inner outer"),
        ("own", "own inner outer"),
        ("sibling", "outer"),
        ("last", "outer"),
    ] {
        let values = parsed[id].as_ref().unwrap().entity_attribute("category");
        assert_eq!(
            values.cloned().collect::<Vec<_>>().join(" "),
            expected,
            "{id}"
        );
    }
}

#[test]
fn ignore_expiry_accepts_expired_metadata() {
    let trust = TrustPolicy {
        ignore_expiry: true,
        ..trust_unsigned()
    };
    let expired_at = time("2029-12-04T09:30:00Z");
    let text = minimal_sp("a", "validUntil='2029-12-04T09:30:00'");
    assert_eq!(parse_all(&text).unwrap_err(), MetadataError::Expired);
    let parsed = parse_metadata(text.as_bytes(), &trust, |_| true).unwrap();
    let service = parsed.entities["a"].as_ref().unwrap();
    assert_eq!(service.validity.valid_until, Some(expired_at));
}

#[test]
fn size_error_suggests_mdq() {
    let long = vec![0; MAX_METADATA_BYTES + 1];
    let message = parse_metadata(&long, &trust_unsigned(), |_| true)
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("larger than 256 MiB") && message.contains("MDQ"),
        "{message}"
    );
}

#[test]
fn duplicate_entity_id_does_not_affect_others() {
    let entities = [
        minimal_sp("a", ""),
        minimal_sp("b", ""),
        minimal_sp("a", ""),
    ]
    .concat();
    let parsed = parse_all(&group("", &entities)).unwrap().entities;
    assert_eq!(parsed["a"], Err(MetadataError::DuplicateEntity));
    assert!(parsed["b"].is_ok());
}

#[test]
fn invalid_entity_is_reported_and_does_not_affect_others() {
    let broken = [
        (
            "a",
            minimal_sp("a", "validUntil='tomorrow'"),
            MetadataError::InvalidValue("validUntil"),
        ),
        (
            "b",
            minimal_sp("b", "").replace("Assertion", ""),
            MetadataError::NoAcs,
        ),
        (
            "c",
            minimal_sp("c", "").replace("https:", "ftp:"),
            MetadataError::InvalidUrl("Location"),
        ),
    ];
    let nameless = minimal_sp("x", "").replace("entityID", "id");
    let invalid_group = group("validUntil='tomorrow'", &minimal_sp("d", ""));
    let broken_texts: String = broken.iter().map(|(_, text, _)| &**text).collect();
    let text = group(
        "",
        &[
            broken_texts,
            nameless,
            invalid_group,
            minimal_sp("good", ""),
        ]
        .concat(),
    );
    let parsed = parse_all(&text).unwrap().entities;
    for (id, _, error) in broken {
        assert_eq!(parsed[id], Err(error), "{id}");
    }
    assert!(parsed["(without entityID, after c)"].is_err());
    assert_eq!(parsed["d"], Err(MetadataError::InvalidValue("validUntil")));
    assert!(parsed["good"].is_ok());
    assert_eq!(parsed.len(), 6);
}

#[test]
fn idp_is_skipped_in_group_but_an_error_alone() {
    let provider = minimal_sp("idp", "").replace("SPSSO", "IDPSSO");
    let both = minimal_sp("both", "").replace("<SPSSO", "<IDPSSODescriptor/><SPSSO");
    let parsed = parse_all(&group("", &[&*provider, &both].concat())).unwrap();
    assert_eq!(parsed.entities.into_keys().collect::<Vec<_>>(), ["both"]);
    assert_eq!(
        parse_single(&provider),
        Err(MetadataError::NotServiceProvider)
    );
}

#[test]
fn extract_preserves_service_providers() {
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
    let certificates = [sp_certificate(), idp_credential().certificate().clone()];
    let trust = TrustPolicy {
        certificates: Some(&certificates),
        ..trust_unsigned()
    };
    let mut extracted = String::new();
    let info = extract(signed.as_bytes(), &trust, |part| extracted.push_str(part)).unwrap();
    assert_eq!(info.signer, Some(idp_credential().certificate().clone()));
    assert!(extracted.len() < signed.len() / 3);
    let original = parse_metadata(signed.as_bytes(), &trust, |_| true).unwrap();
    let reparsed = parse_all(&extracted).unwrap();
    assert_eq!(reparsed.entities, original.entities);
    assert_eq!(reparsed.entities.len(), 200);
    assert_eq!(reparsed.version.sort_key(), original.version.sort_key());
    assert_eq!(info.validity.valid_until, original.version.valid_until);
    let changed = signed.replace("https://399.", "https://x.");
    assert!(extract(changed.as_bytes(), &trust, |_| ()).is_err());
}

#[test]
fn valid_until_must_be_future_and_within_limit() {
    let check = |attributes: &str, days: Option<i64>| {
        let trust = TrustPolicy {
            max_validity: days.map(|days| SignedDuration::from_hours(24 * days)),
            ..trust_unsigned()
        };
        let text = minimal_sp("sp", attributes);
        parse_metadata(text.as_bytes(), &trust, |_| true).map(|_| ())
    };
    let until = |time: &str| format!("validUntil='{time}'");
    assert_eq!(check(&until(NOW), None), Err(MetadataError::Expired));
    let week = until("2030-01-08T00:00:00Z");
    assert_eq!(check(&week, Some(7)), Ok(()));
    assert_eq!(check(&week, Some(6)), Err(MetadataError::ValidityTooLong));
    assert_eq!(check("", Some(6)), Err(MetadataError::ValidityTooLong));
    assert_eq!(check("", None), Ok(()));
    let unreadable = Err(MetadataError::InvalidValue("validUntil"));
    assert_eq!(check(&until("tomorrow"), None), unreadable);
    // `cacheDuration` is only a hint, so an invalid one is ignored.
    assert_eq!(check("cacheDuration='1 hour'", None), Ok(()));
}

#[test]
fn rejects_rollback() {
    let document = |issued: Option<u8>, until: Option<u8>| {
        let until = until.map_or(String::new(), |day| {
            format!("validUntil='2030-02-{day:02}T00:00:00Z'")
        });
        let issued = issued.map_or(String::new(), |day| {
            format!(
                r#"<Extensions><PublicationInfo xmlns="urn:oasis:names:tc:SAML:metadata:rpi" publisher="x" creationInstant="2029-12-{day:02}T00:00:00Z"/></Extensions>"#
            )
        });
        group(&until, &(issued + &minimal_sp("sp", "")))
    };
    let parse_after = |previous: &MetadataVersion, text: &str| {
        let trust = TrustPolicy {
            previous: Some(previous),
            ..trust_unsigned()
        };
        parse_metadata(text.as_bytes(), &trust, |_| true).map(|_| ())
    };
    let previous = parse_all(&document(Some(5), Some(5))).unwrap().version;
    assert_eq!(previous.digest.len(), 64);
    for (issued, until, accepted) in [
        (Some(5), Some(5), true),
        (Some(6), Some(4), true),
        (Some(4), Some(6), false),
        (Some(5), Some(4), false),
        (None, Some(6), false),
        (Some(5), None, false),
    ] {
        let result = parse_after(&previous, &document(issued, until));
        let expected = if accepted {
            Ok(())
        } else {
            Err(MetadataError::Rollback)
        };
        assert_eq!(result, expected, "{issued:?} {until:?}");
    }
    let future = document(Some(5), None).replace("2029-12-05", "2030-01-05");
    assert_eq!(
        parse_all(&future).unwrap_err(),
        MetadataError::IssuedInFuture
    );
}

#[test]
fn rejects_malformed_xml_in_any_chunk() {
    let long = group("", &"<EntityDescriptor entityID='x'/>\n".repeat(5_000));
    assert!(parse_all(&long).is_ok());
    let error_for = |text: &str| parse_all(text).unwrap_err();
    let (truncated, _) = long.rsplit_once("</").unwrap();
    assert_eq!(
        error_for(truncated),
        MetadataError::Xml(xml::XmlError::NoRoot)
    );
    let twice = long.clone() + &long;
    assert_eq!(
        error_for(&twice),
        MetadataError::Xml(xml::XmlError::TrailingContent)
    );
    let (start, end) = long.split_at(long.len() / 2);
    let (start, _) = start.rsplit_once("<Entity").unwrap();
    let (_, end) = end.split_once('\n').unwrap();
    let error_with = |middle: &str| error_for(&[start, middle, end].concat());
    assert_eq!(
        error_with("<!DOCTYPE x>"),
        MetadataError::Xml(xml::XmlError::Doctype)
    );
    assert_eq!(
        error_with("&x;"),
        MetadataError::Xml(xml::XmlError::UnknownEntity)
    );
    for middle in ["</a>", "<a b/>"] {
        let error = MetadataError::Xml(xml::XmlError::Malformed(start.len()));
        assert_eq!(error_with(middle), error, "{middle}");
    }
    assert_eq!(
        parse_all("<a/>").unwrap_err(),
        MetadataError::UnexpectedRoot
    );
    assert_eq!(
        parse_all("").unwrap_err(),
        MetadataError::Xml(xml::XmlError::NoRoot)
    );
}

/// Generates groups and entities with the constructs that could confuse chunking.
fn arbitrary_fragment() -> impl Strategy<Value = String> {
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
    fn chunks_concatenate_to_canonical_document(
        parts in prop::collection::vec(arbitrary_fragment(), 0..6),
        length in 1_usize..300,
    ) {
        let text = format!(
            "<?xml version='1.0'?>\n<EntitiesDescriptor xmlns='urn:a' xmlns:p='urn:p' xmlns:u='urn:u' u:x='\n'>{}</EntitiesDescriptor>\n",
            parts.concat()
        );
        let whole = xml::parse(text.as_bytes(), &XmlLimits::METADATA).unwrap();
        for prefixes in [&[][..], &["u", "#default"], &[ALL_PREFIXES]] {
            for (comments, expected) in [
                (false, canonicalize(&whole, prefixes, None)),
                (true, canonicalize_with_comments(&whole, prefixes, None)),
            ] {
                let chunks = MetadataChunks::new(&text, length);
                let chunks = chunks.map(|p| p.unwrap().canonical(prefixes, None, comments));
                prop_assert_eq!(chunks.collect::<String>(), expected);
            }
        }
    }

    #[test]
    fn mutated_metadata_does_not_panic(
        from in 0_usize..2_000,
        length in 0_usize..40,
        noise in "[<>/&;'\" =:!\\[\\]a-c0-9-]{0,20}",
    ) {
        let text = group("validUntil='2030-01-08T00:00:00Z'", &minimal_sp("sp", "cacheDuration='P1D'"));
        let from = from % text.len();
        let after = text.get(from + length..).unwrap_or("");
        let _ = parse_all(&[&text[..from], &noise, after].concat());
    }
}
