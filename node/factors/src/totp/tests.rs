//! Tests with the RFC vectors, realistic user input, and the quirks of authenticator apps.

use super::*;

/// The secret of RFC 4226, appendix D, and of RFC 6238, appendix B.
fn secret() -> TotpSecret {
    TotpSecret::new(b"12345678901234567890")
}

fn timestamp(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

#[test]
fn codes_match_rfc_4226() {
    let codes = [
        "755224", "287082", "359152", "969429", "338314", "254676", "287922", "162583", "399871",
        "520489",
    ];
    for (step, code) in (0..).zip(codes) {
        assert_eq!(&*secret().code(step), code);
    }
}

#[test]
fn codes_match_rfc_6238() {
    // The last six of the eight digits in the RFC.
    let codes = [
        (59, "287082"),
        (1_111_111_109, "081804"),
        (1_111_111_111, "050471"),
        (1_234_567_890, "005924"),
        (2_000_000_000, "279037"),
        (20_000_000_000, "353130"),
    ];
    for (second, code) in codes {
        let step = second as u64 / 30;
        assert_eq!(
            verify(&secret(), code, timestamp(second)),
            TotpVerification::Valid { step }
        );
    }
}

#[test]
fn adjacent_steps_are_accepted() {
    let now = 1_797_768_000;
    let outcome = |offset: i64| {
        let step = (now as u64 / 30).checked_add_signed(offset).unwrap();
        (
            step,
            verify(&secret(), &secret().code(step), timestamp(now)),
        )
    };
    for offset in [-1, 0, 1] {
        let (step, outcome) = outcome(offset);
        assert_eq!(outcome, TotpVerification::Valid { step }, "{offset}");
    }
    for (offset, minutes) in [
        (-10, -5),
        (-3, -2),
        (-2, -1),
        (2, 1),
        (3, 2),
        (4, 2),
        (10, 5),
    ] {
        let (step, outcome) = outcome(offset);
        assert_eq!(
            outcome,
            TotpVerification::ClockSkew { step, minutes },
            "{offset}"
        );
    }
    for offset in [-11, 11] {
        assert_eq!(outcome(offset).1, TotpVerification::Invalid, "{offset}");
    }
}

#[test]
fn nearest_matching_step_wins() {
    let (step, far) = (2_394, 2_386);
    assert_eq!(&*secret().code(step), &*secret().code(far));
    let outcome = verify(&secret(), &secret().code(far), timestamp(step as i64 * 30));
    assert_eq!(outcome, TotpVerification::Valid { step });
}

#[test]
fn input_may_have_separators_and_other_scripts() {
    let valid = TotpVerification::Valid { step: 37_037_036 };
    for input in [
        "081804",
        " 081 804\n",
        "081-804",
        "٠٨١٨٠٤",
        "۰۸۱۸۰۴",
        "０８１８０４",
        "०८१८०४",
        // Directional marks, joiners and spaces, as in text that is copied from a chat or an email.
        "\u{200e}081804",
        "\u{2068}081\u{a0}804\u{2069}",
        "\u{feff}081\u{200b}8\u{ad}04\u{200f}\u{2060}",
        "\u{202a}081\u{202f}804\u{202c}\0",
    ] {
        assert_eq!(
            verify(&secret(), input, timestamp(1_111_111_109)),
            valid,
            "{input}"
        );
    }
    for input in [
        "", "81804", "0081804", "0818040", "08180a", "+81804", "081804,",
    ] {
        assert_eq!(
            verify(&secret(), input, timestamp(1_111_111_109)),
            TotpVerification::Invalid,
            "{input}"
        );
    }
}

#[test]
fn secret_needs_at_least_80_bits() {
    let text = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
    assert_eq!(&*secret().base32(), text);
    assert_eq!(
        &*secret().grouped_base32(),
        "GEZD GNBV GY3T QOJQ GEZD GNBV GY3T QOJQ"
    );
    let parse =
        |text: &str| TotpSecret::from_base32(text).map(|secret| secret.base32().to_string());
    assert_eq!(
        parse(&secret().grouped_base32().to_lowercase()).as_deref(),
        Ok(text)
    );
    assert_eq!(parse("GEZDGNBVGY3TQOJQ").as_deref(), Ok("GEZDGNBVGY3TQOJQ"));
    assert_eq!(parse("GEZDGNBVGY3TQOJ"), Err(TotpSecretError::TooShort));
    assert_eq!(parse("GEZDGNBVGY3TQOJ1"), Err(TotpSecretError::NotBase32));
    assert_eq!(parse(&"A".repeat(1_000)), Err(TotpSecretError::NotBase32));
}

#[test]
fn uri_labels_are_escaped() {
    let uri = secret().otpauth_uri("Université: Sorbonne", "ada+1@example.edu");
    assert_eq!(
        &*uri,
        "otpauth://totp/Universit%C3%A9%20Sorbonne:ada%2B1%40example.edu?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ\
         &issuer=Universit%C3%A9%20Sorbonne&algorithm=SHA1&digits=6&period=30"
    );
}

#[test]
fn issuer_includes_the_host() {
    let long = "大学".repeat(40);
    for title in ["Example University", &long] {
        let [test, live] =
            ["sso-test.example.edu", "sso.example.edu"].map(|host| issuer(title, host));
        let [test, live] =
            [test, live].map(|issuer| secret().otpauth_uri(&issuer, "jane").to_string());
        assert!(test.contains("%28sso-test.example.edu%29:jane?"), "{test}");
        assert!(live.contains("%28sso.example.edu%29:jane?"), "{live}");
    }
    assert_eq!(
        issuer("Castor", "localhost:8443"),
        "Castor (localhost:8443)"
    );
    assert_eq!(
        issuer("sso.example.edu", "sso.example.edu"),
        "sso.example.edu"
    );
    assert_eq!(issuer("Castor", ""), "Castor");
}

#[test]
fn longest_uri_fits_into_a_qr_code() {
    let long = "\u{10ffff}".repeat(1_000);
    let secret = TotpSecret::from_base32(&"A".repeat(204)).unwrap();
    let svg = qr_code_svg(&secret.otpauth_uri(&long, &long)).unwrap();
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>"));
    for forbidden in ["<style", "style=", "<script", " on"] {
        assert!(!svg.contains(forbidden), "{forbidden}");
    }
    assert!(qr_code_svg(&"x".repeat(3_000)).is_none());
}

#[test]
fn secrets_are_never_printed() {
    let secret = secret();
    let printed = format!("{:?} {:?} {:?}", secret, secret.base32(), secret.code(1));
    assert_eq!(printed, "TotpSecret SecretText SecretText");
}

proptest::proptest! {
    #[test]
    fn arbitrary_input_never_panics(text: String, second in -377_705_023_201i64..253_402_207_200) {
        let _ = TotpSecret::from_base32(&text);
        let _ = qr_code_svg(&secret().otpauth_uri(&text, &text));
        let _ = verify(&secret(), &text, timestamp(second));
        let _ = verify(&secret(), "000000", timestamp(second));
    }
}
