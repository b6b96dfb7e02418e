//! Public keys of security keys, as `COSE_Key` (RFC 9052, section 7; RFC 9053).

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ED25519, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256,
    RsaPublicKeyComponents,
};

use super::cbor::{CborError, CborItem, CborReader, set_once};

/// The signature algorithms in order of preference: ES256, which all keys support; `EdDSA`; and
/// RS256, for Windows Hello on some devices.
pub(super) const ALGORITHMS: [i64; 3] = [-7, -8, -257];

/// The supported sizes of RSA keys.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// The relevant parameters of a key. The meaning of the last three depends on the key type.
#[derive(Default)]
struct CoseKeyParameters<'a> {
    key_type: Option<CborItem<'a>>,
    algorithm: Option<CborItem<'a>>,
    curve_or_n: Option<CborItem<'a>>,
    x_or_e: Option<CborItem<'a>>,
    y: Option<CborItem<'a>>,
}

/// Parses a public key for one of the [`ALGORITHMS`].
pub(super) fn parse(reader: &mut CborReader<'_>) -> Result<ParsedPublicKey, CborError> {
    let mut params = CoseKeyParameters::default();
    reader.read_map(|label, value| match label {
        CborItem::Integer(1) => set_once(&mut params.key_type, value),
        CborItem::Integer(3) => set_once(&mut params.algorithm, value),
        CborItem::Integer(-1) => set_once(&mut params.curve_or_n, value),
        CborItem::Integer(-2) => set_once(&mut params.x_or_e, value),
        CborItem::Integer(-3) => set_once(&mut params.y, value),
        _ => Ok(()),
    })?;
    let (Some(CborItem::Integer(key_type)), Some(CborItem::Integer(algorithm))) =
        (params.key_type, params.algorithm)
    else {
        return Err(CborError);
    };
    let key = match (
        key_type,
        algorithm,
        params.curve_or_n,
        params.x_or_e,
        params.y,
    ) {
        // Curve P-256, and the coordinates of the point.
        (2, -7, Some(CborItem::Integer(1)), Some(CborItem::Bytes(x)), Some(CborItem::Bytes(y)))
            if x.len() == 32 && y.len() == 32 =>
        {
            ParsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, [&[4], x, y].concat())
        }
        // Curve Ed25519.
        (1, -8, Some(CborItem::Integer(6)), Some(CborItem::Bytes(x)), None) => {
            ParsedPublicKey::new(&ED25519, x)
        }
        // Modulus and exponent.
        (3, -257, Some(CborItem::Bytes(n)), Some(CborItem::Bytes(e)), None)
            if RSA_BITS.contains(&bit_length(strip_sign_byte(n))) =>
        {
            RsaPublicKeyComponents {
                n: strip_sign_byte(n),
                e: strip_sign_byte(e),
            }
            .to_parsed_public_key(&RSA_PKCS1_2048_8192_SHA256)
        }
        _ => return Err(CborError),
    };
    key.map_err(|_| CborError)
}

/// Some authenticators encode a signed integer, which has a leading zero byte.
fn strip_sign_byte(number: &[u8]) -> &[u8] {
    number.strip_prefix(&[0]).unwrap_or(number)
}

fn bit_length(number: &[u8]) -> usize {
    let unused = number.first().map_or(0, |first| first.leading_zeros());
    number.len() * 8 - unused as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A point of the curve P-256 (its generator).
    const X: &str = "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296";
    const Y: &str = "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5";

    fn is_valid_key(hexadecimal: &str) -> bool {
        let bytes = hex::decode(hexadecimal).unwrap();
        parse(&mut CborReader::new(&bytes).unwrap()).is_ok()
    }

    #[test]
    fn point_must_be_on_the_curve() {
        assert!(is_valid_key(&format!("a5010203262001215820{X}225820{Y}")));
        for (case, invalid) in [
            (
                "swapped coordinates",
                format!("a5010203262001215820{Y}225820{X}"),
            ),
            ("curve P-384", format!("a5010203262002215820{X}225820{Y}")),
            ("ES384", format!("a501020338222001215820{X}225820{Y}")),
            ("compressed point", format!("a5010203262001215820{X}22f5")),
            ("no algorithm", format!("a401022001215820{X}225820{Y}")),
            (
                "duplicate x coordinate",
                format!("a6010203262001215820{X}215820{X}225820{Y}"),
            ),
        ] {
            assert!(!is_valid_key(&invalid), "{case}");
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
        assert!(is_valid_key(&key("80", 256)) && is_valid_key(&key("80", 1024)));
        assert!(!is_valid_key(&key("7f", 256)) && !is_valid_key(&key("01", 1025)));
        assert!(is_valid_key(&key("00", 257)) && !is_valid_key(&key("00", 256)));
    }
}
