//! Public keys of security keys, as `COSE_Key` (RFC 9052, section 7; RFC 9053).

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ED25519, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256,
    RsaPublicKeyComponents,
};

use super::cbor::{Item, Malformed, Reader, set};

/// Signature algorithms, the preferred one first: ES256, which all keys know; `EdDSA`; RS256 for Windows Hello on some
/// devices.
pub(super) const ALGORITHMS: [i64; 3] = [-7, -8, -257];

/// Lengths of RSA keys with which signatures can be verified.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// The values of a key that matter, by their labels.
#[derive(Default)]
struct Parameters<'a> {
    kind: Option<Item<'a>>,
    algorithm: Option<Item<'a>>,
    first: Option<Item<'a>>,
    second: Option<Item<'a>>,
    third: Option<Item<'a>>,
}

/// Reads a key of one of the [`ALGORITHMS`], with which signatures can be verified.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<ParsedPublicKey, Malformed> {
    let mut found = Parameters::default();
    reader.map(|label, value| match label {
        Item::Integer(1) => set(&mut found.kind, value),
        Item::Integer(3) => set(&mut found.algorithm, value),
        Item::Integer(-1) => set(&mut found.first, value),
        Item::Integer(-2) => set(&mut found.second, value),
        Item::Integer(-3) => set(&mut found.third, value),
        _ => Ok(()),
    })?;
    let (Some(Item::Integer(kind)), Some(Item::Integer(algorithm))) = (found.kind, found.algorithm)
    else {
        return Err(Malformed);
    };
    let key = match (kind, algorithm, found.first, found.second, found.third) {
        // Curve P-256, and the coordinates of the point.
        (2, -7, Some(Item::Integer(1)), Some(Item::Bytes(x)), Some(Item::Bytes(y)))
            if x.len() == 32 && y.len() == 32 =>
        {
            ParsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, [&[4], x, y].concat())
        }
        // Curve Ed25519.
        (1, -8, Some(Item::Integer(6)), Some(Item::Bytes(x)), None) => {
            ParsedPublicKey::new(&ED25519, x)
        }
        // Modulus and exponent.
        (3, -257, Some(Item::Bytes(n)), Some(Item::Bytes(e)), None)
            if RSA_BITS.contains(&bits(unsigned(n))) =>
        {
            RsaPublicKeyComponents {
                n: unsigned(n),
                e: unsigned(e),
            }
            .to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
        }
        _ => return Err(Malformed),
    };
    key.map_err(|_| Malformed)
}

/// Some authenticators write a signed number, which has a zero in front.
fn unsigned(number: &[u8]) -> &[u8] {
    number.strip_prefix(&[0]).unwrap_or(number)
}

fn bits(number: &[u8]) -> usize {
    let unused = number.first().map_or(0, |first| first.leading_zeros());
    number.len() * 8 - unused as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A point of the curve P-256 (its generator).
    const X: &str = "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296";
    const Y: &str = "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5";

    fn is_key(hexadecimal: &str) -> bool {
        let bytes: Vec<u8> = (0..hexadecimal.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hexadecimal[at..at + 2], 16).unwrap())
            .collect();
        read(&mut Reader::new(&bytes).unwrap()).is_ok()
    }

    #[test]
    fn points_must_lie_on_the_curve_that_the_algorithm_has() {
        assert!(is_key(&format!("a5010203262001215820{X}225820{Y}")));
        for (why, wrong) in [
            (
                "coordinates are exchanged",
                format!("a5010203262001215820{Y}225820{X}"),
            ),
            ("curve P-384", format!("a5010203262002215820{X}225820{Y}")),
            ("ES384", format!("a501020338222001215820{X}225820{Y}")),
            ("a point as half", format!("a5010203262001215820{X}22f5")),
            ("no algorithm", format!("a401022001215820{X}225820{Y}")),
            (
                "X twice",
                format!("a6010203262001215820{X}215820{X}225820{Y}"),
            ),
        ] {
            assert!(!is_key(&wrong), "{why}");
        }
    }

    #[test]
    fn rsa_keys_have_2048_to_8192_bits() {
        let key = |first: &str, bytes: usize| {
            format!(
                "a40103033901002059{bytes:04x}{first}{}2143010001",
                "ff".repeat(bytes - 1)
            )
        };
        assert!(is_key(&key("80", 256)) && is_key(&key("80", 1024)));
        assert!(!is_key(&key("7f", 256)) && !is_key(&key("01", 1025)));
        assert!(is_key(&key("00", 257)) && !is_key(&key("00", 256)));
    }
}
