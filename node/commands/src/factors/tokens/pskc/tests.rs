//! PSKC files as makers write them, encrypted by another program.

use super::*;

const PLAIN: &str = "<PlainValue>MTIzNDU2Nzg5MDEyMzQ1Njc4OTA=</PlainValue>";
const KEY: &str = "00112233445566778899aabbccddeeff";
const SEALED: &str = "ZGVmZ2hpamtsbW5vcHFyc1Oh3JEn1V5XVGwlgPiRICDf09RDl72sNRkmowMsfAfX";
const SEALED_MAC: &str = "g0PxbRe9sVHYWvHqNaLD3O5BJk8=";
const MAC_KEY: &str = "yMnKy8zNzs/Q0dLT1NXW1/rK+1IsPqRMGs5Zrkxw6vHtBH+hL+Cz/bmtpVOMAV5r";
const DERIVED: &str = "ZGVmZ2hpamtsbW5vcHFyc5g0H/PCWRmO10r4Y8dNWMI5cLK8oBNh1s7nQMvDHaAD";
const DERIVED_MAC: &str = "LWnu+i70RZaaFfR8KN6jCLUBv/vr2XF7kt4LR2/ctzU=";

fn sealed(method: &str, value: &str) -> String {
    format!(
        "<x:EncryptionMethod Algorithm=\"http://www.w3.org/2001/04/xmlenc#{method}\"/><x:CipherData><x:CipherValue>\n  {value}\n\
         </x:CipherValue></x:CipherData>"
    )
}

/// A file with one token, after what opens it.
fn file(lock: &str, kind: &str, secret: &str, more: &str) -> String {
    format!(
        "\u{feff}<?xml version=\"1.0\" encoding=\"UTF-16\"?>\n<!-- order 7 -->\n<KeyContainer Version=\"1.0\" \
         xmlns=\"urn:ietf:params:xml:ns:keyprov:pskc\" xmlns:x=\"http://www.w3.org/2001/04/xmlenc#\">{lock}<KeyPackage>\
         <DeviceInfo><Manufacturer>Acme</Manufacturer><SerialNo>T0001</SerialNo></DeviceInfo>\
         <Key Id=\"1\" Algorithm=\"urn:ietf:params:xml:ns:keyprov:pskc:{kind}\"><AlgorithmParameters>{more}\
         <ResponseFormat Length=\"8\" Encoding=\"DECIMAL\"/></AlgorithmParameters><Data><Secret>{secret}</Secret>\
         <TimeInterval><PlainValue>60</PlainValue></TimeInterval><TimeDrift><PlainValue>-2</PlainValue></TimeDrift>\
         </Data></Key></KeyPackage></KeyContainer>"
    )
}

fn by_key() -> String {
    let lock = format!(
        "<EncryptionKey><KeyName>Order 7</KeyName></EncryptionKey><MACMethod \
         Algorithm=\"http://www.w3.org/2000/09/xmldsig#hmac-sha1\"><MACKey>{}</MACKey></MACMethod>",
        sealed("aes128-cbc", MAC_KEY)
    );
    let secret = sealed("aes128-cbc", SEALED);
    let secret =
        format!("<EncryptedValue>{secret}</EncryptedValue><ValueMAC>{SEALED_MAC}</ValueMAC>");
    file(&lock, "totp", &secret, "")
}

fn by_passphrase() -> String {
    let lock = "<EncryptionKey><DerivedKey><KeyDerivationMethod><PBKDF2-params><Salt><Specified>c2FsdHNhbHQ=</Specified>\
                </Salt><IterationCount>2000</IterationCount><KeyLength>32</KeyLength><PRF \
                Algorithm=\"http://www.w3.org/2001/04/xmldsig-more#hmac-sha256\"/></PBKDF2-params></KeyDerivationMethod>\
                </DerivedKey></EncryptionKey><MACMethod Algorithm=\"http://www.w3.org/2001/04/xmldsig-more#hmac-sha256\"/>";
    let secret = sealed("aes256-cbc", DERIVED);
    let secret =
        format!("<EncryptedValue>{secret}</EncryptedValue><ValueMAC>{DERIVED_MAC}</ValueMAC>");
    file(lock, "totp", &secret, "")
}

#[test]
fn plain_and_encrypted_files_have_the_same_token() {
    let passphrase = || Lock::Passphrase(Zeroizing::new("only for tests".to_owned()));
    let plain = || file("", "totp", PLAIN, "");
    for (text, lock) in [
        (plain(), Lock::Open),
        (plain(), passphrase()),
        (by_key(), Lock::key(KEY).unwrap()),
        (by_passphrase(), passphrase()),
    ] {
        let mut all = read(&text, &lock).unwrap();
        let (name, token) = all.remove(0);
        let token = token.unwrap();
        assert_eq!(
            (&*name, token.ahead, token.token.shape()),
            ("T0001", -2, (8, 60))
        );
        let written = serde_json::to_string(&token.token).unwrap();
        assert!(
            written.contains("GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ"),
            "{written}"
        );
    }
}

#[test]
fn what_does_not_open_says_what_to_do() {
    let wrong = || Lock::key(&KEY.replace("ff", "00")).unwrap();
    for (text, lock, says) in [
        (by_key(), Lock::Open, "--key-file"),
        (by_passphrase(), Lock::Open, "--passphrase-file"),
        (by_key(), wrong(), "passphrase is wrong"),
        (
            by_key().replace("aes128-cbc", "tripledes-cbc"),
            Lock::key(KEY).unwrap(),
            "AES-CBC",
        ),
        ("<html/>".to_owned(), Lock::Open, "begins with html"),
        ("<KeyContainer/>".to_owned(), Lock::Open, "has no token"),
    ] {
        let why = read(&text, &lock).err().unwrap();
        assert!(why.contains(says), "{why}");
    }
    let forged = by_key().replace(SEALED_MAC, "AAAA");
    for (text, lock, says) in [
        (forged, Lock::key(KEY).unwrap(), "cannot be decrypted"),
        (file("", "hotp", PLAIN, ""), Lock::Open, "HOTP"),
        (
            file("", "ocra", PLAIN, ""),
            Lock::Open,
            "unknown token type",
        ),
        (
            file("", "totp", PLAIN, "<Suite>HMAC-MD5</Suite>"),
            Lock::Open,
            "algorithm",
        ),
    ] {
        let (_, token) = read(&text, &lock).unwrap().remove(0);
        let why = token.err().unwrap();
        assert!(why.contains(says), "{why}");
    }
    assert!(Lock::key("12").is_err());
}

proptest::proptest! {
    #[test]
    fn no_text_panics(text: String, value in "[A-Za-z0-9+/=<>]{0,80}") {
        let _ = read(&text, &Lock::Open);
        let _ = read(&by_key().replace(SEALED, &value), &Lock::key(KEY).unwrap());
    }
}
