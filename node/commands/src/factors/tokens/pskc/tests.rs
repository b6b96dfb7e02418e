//! Tests with vendor-style PSKC files that were encrypted by an independent implementation.

use super::*;

const PLAIN: &str = "<PlainValue>MTIzNDU2Nzg5MDEyMzQ1Njc4OTA=</PlainValue>";
const KEY: &str = "00112233445566778899aabbccddeeff";
const CIPHERTEXT: &str = "ZGVmZ2hpamtsbW5vcHFyc1Oh3JEn1V5XVGwlgPiRICDf09RDl72sNRkmowMsfAfX";
const CIPHERTEXT_MAC: &str = "g0PxbRe9sVHYWvHqNaLD3O5BJk8=";
const MAC_KEY: &str = "yMnKy8zNzs/Q0dLT1NXW1/rK+1IsPqRMGs5Zrkxw6vHtBH+hL+Cz/bmtpVOMAV5r";
const PASSPHRASE_CIPHERTEXT: &str =
    "ZGVmZ2hpamtsbW5vcHFyc5g0H/PCWRmO10r4Y8dNWMI5cLK8oBNh1s7nQMvDHaAD";
const PASSPHRASE_MAC: &str = "LWnu+i70RZaaFfR8KN6jCLUBv/vr2XF7kt4LR2/ctzU=";

fn encrypted_xml(method: &str, value: &str) -> String {
    format!(
        "<x:EncryptionMethod Algorithm=\"http://www.w3.org/2001/04/xmlenc#{method}\"/><x:CipherData><x:CipherValue>\n  {value}\n\
         </x:CipherValue></x:CipherData>"
    )
}

/// Builds a file with `key_info` followed by one token.
fn container(key_info: &str, kind: &str, secret: &str, parameters: &str) -> String {
    format!(
        "\u{feff}<?xml version=\"1.0\" encoding=\"UTF-16\"?>\n<!-- order 7 -->\n<KeyContainer Version=\"1.0\" \
         xmlns=\"urn:ietf:params:xml:ns:keyprov:pskc\" xmlns:x=\"http://www.w3.org/2001/04/xmlenc#\">{key_info}<KeyPackage>\
         <DeviceInfo><Manufacturer>Acme</Manufacturer><SerialNo>T0001</SerialNo></DeviceInfo>\
         <Key Id=\"1\" Algorithm=\"urn:ietf:params:xml:ns:keyprov:pskc:{kind}\"><AlgorithmParameters>{parameters}\
         <ResponseFormat Length=\"8\" Encoding=\"DECIMAL\"/></AlgorithmParameters><Data><Secret>{secret}</Secret>\
         <TimeInterval><PlainValue>60</PlainValue></TimeInterval><TimeDrift><PlainValue>-2</PlainValue></TimeDrift>\
         </Data></Key></KeyPackage></KeyContainer>"
    )
}

fn encrypted_with_key() -> String {
    let key_info = format!(
        "<EncryptionKey><KeyName>Order 7</KeyName></EncryptionKey><MACMethod \
         Algorithm=\"http://www.w3.org/2000/09/xmldsig#hmac-sha1\"><MACKey>{}</MACKey></MACMethod>",
        encrypted_xml("aes128-cbc", MAC_KEY)
    );
    let secret = encrypted_xml("aes128-cbc", CIPHERTEXT);
    let secret =
        format!("<EncryptedValue>{secret}</EncryptedValue><ValueMAC>{CIPHERTEXT_MAC}</ValueMAC>");
    container(&key_info, "totp", &secret, "")
}

fn encrypted_with_passphrase() -> String {
    let key_info = "<EncryptionKey><DerivedKey><KeyDerivationMethod><PBKDF2-params><Salt><Specified>c2FsdHNhbHQ=</Specified>\
                </Salt><IterationCount>2000</IterationCount><KeyLength>32</KeyLength><PRF \
                Algorithm=\"http://www.w3.org/2001/04/xmldsig-more#hmac-sha256\"/></PBKDF2-params></KeyDerivationMethod>\
                </DerivedKey></EncryptionKey><MACMethod Algorithm=\"http://www.w3.org/2001/04/xmldsig-more#hmac-sha256\"/>";
    let secret = encrypted_xml("aes256-cbc", PASSPHRASE_CIPHERTEXT);
    let secret =
        format!("<EncryptedValue>{secret}</EncryptedValue><ValueMAC>{PASSPHRASE_MAC}</ValueMAC>");
    container(key_info, "totp", &secret, "")
}

#[test]
fn plain_and_encrypted_files_have_the_same_token() {
    let passphrase = || TransportSecret::Passphrase(Zeroizing::new("only for tests".to_owned()));
    let plain = || container("", "totp", PLAIN, "");
    for (text, key) in [
        (plain(), TransportSecret::None),
        (plain(), passphrase()),
        (
            encrypted_with_key(),
            TransportSecret::from_hex_key(KEY).unwrap(),
        ),
        (encrypted_with_passphrase(), passphrase()),
    ] {
        let mut tokens = parse(&text, &key).unwrap();
        let (name, token) = tokens.remove(0);
        let token = token.unwrap();
        assert_eq!(
            (&*name, token.drift_steps, token.token.digits_and_period()),
            ("T0001", -2, (8, 60))
        );
        let json = serde_json::to_string(&token.token).unwrap();
        assert!(json.contains("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"), "{json}");
    }
}

#[test]
fn errors_explain_the_remedy() {
    let wrong_key = || TransportSecret::from_hex_key(&KEY.replace("ff", "00")).unwrap();
    for (text, key, expected) in [
        (encrypted_with_key(), TransportSecret::None, "--key-file"),
        (
            encrypted_with_passphrase(),
            TransportSecret::None,
            "--passphrase-file",
        ),
        (encrypted_with_key(), wrong_key(), "passphrase is wrong"),
        (
            encrypted_with_key().replace("aes128-cbc", "tripledes-cbc"),
            TransportSecret::from_hex_key(KEY).unwrap(),
            "AES-CBC",
        ),
        (
            "<html/>".to_owned(),
            TransportSecret::None,
            "begins with html",
        ),
        (
            "<KeyContainer/>".to_owned(),
            TransportSecret::None,
            "has no token",
        ),
    ] {
        let error = parse(&text, &key).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let forged = encrypted_with_key().replace(CIPHERTEXT_MAC, "AAAA");
    for (text, key, expected) in [
        (
            forged,
            TransportSecret::from_hex_key(KEY).unwrap(),
            "cannot be decrypted",
        ),
        (
            container("", "hotp", PLAIN, ""),
            TransportSecret::None,
            "HOTP",
        ),
        (
            container("", "ocra", PLAIN, ""),
            TransportSecret::None,
            "unknown token type",
        ),
        (
            container("", "totp", PLAIN, "<Suite>HMAC-MD5</Suite>"),
            TransportSecret::None,
            "algorithm",
        ),
    ] {
        let (_, token) = parse(&text, &key).unwrap().remove(0);
        let error = token.err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(TransportSecret::from_hex_key("12").is_err());
}

proptest::proptest! {
    #[test]
    fn arbitrary_text_does_not_panic(text: String, value in "[A-Za-z0-9+/=<>]{0,80}") {
        let _ = parse(&text, &TransportSecret::None);
        let _ = parse(&encrypted_with_key().replace(CIPHERTEXT, &value), &TransportSecret::from_hex_key(KEY).unwrap());
    }
}
