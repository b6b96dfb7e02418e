//! Imports what SPs rely on when Castor replaces another IdP: its signing key and its persistent
//! NameIDs.

use std::fs;
use std::path::Path;

use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256, RsaKeySize};

use super::TIMEOUT;
use super::service_providers::{TestSp, run};
use crate::support::demo::DemoCluster;
use crate::support::wait;

/// The user's persistent NameID in the previous IdP's database.
pub(super) const STORED_NAME: &str = "kPtJ2Vb0n5c3rQ+yN1x/Zw8eGhE=";

/// Imports a Shibboleth table with a NameID for this SP.
pub(super) fn import_name_ids(demo: &DemoCluster, sp: &TestSp) {
    let folder = tempfile::tempdir().expect("create a folder");
    let file = folder.path().join("shibpid.csv");
    let (user, entity_id) = (&demo.cluster.username, sp.url("/metadata"));
    let table = format!(
        "localEntity\tpeerEntity\tpersistentId\tprincipalName\tlocalId\tpeerProvidedId\tcreationDate\tdeactivationDate\n\
         https://idp.example.edu/idp\t{entity_id}\tb2xk\t{user}\t7\tNULL\t2020-03-02 08:00:00\t2021-05-04 10:00:00\n\
         https://idp.example.edu/idp\t{entity_id}\t{STORED_NAME}\t{user}\t7\tNULL\t2021-05-04 11:00:00\tNULL\n"
    );
    fs::write(&file, table).expect("write a file");
    run(demo, &["saml", "import-ids", &file.display().to_string()]);
}

/// Imports the folder of an Apereo CAS installation. Every node then has its certificate in the metadata.
pub(super) fn import_signing_key(demo: &DemoCluster) {
    let folder = tempfile::tempdir().expect("create a folder");
    let key =
        KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048).expect("generate a key");
    let parameters = CertificateParams::new(Vec::new()).expect("parameters");
    let certificate = parameters.self_signed(&key).expect("a certificate").pem();
    let entity_id = "https://cas.example.edu/idp";
    let metadata = format!(
        "<EntityDescriptor xmlns=\"urn:oasis:names:tc:SAML:2.0:metadata\" entityID=\"{entity_id}\"/>"
    );
    let write = |name: &str, text: &str| {
        let path: &Path = folder.path();
        fs::write(path.join(name), text).expect("write a file");
    };
    write("idp-signing.key", &key.serialize_pem());
    write("idp-signing.crt", &certificate);
    write("idp-metadata.xml", &metadata);
    let output = demo.admin(0, &["saml", "import", &folder.path().display().to_string()]);
    assert!(output.status.success(), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    for next_step in ["saml keys activate", &format!("saml.entity_id {entity_id}")] {
        assert!(stderr.contains(next_step), "{stderr}");
    }

    let lines = certificate.lines().filter(|line| !line.starts_with('-'));
    let expected: String = lines.collect();
    wait::until("every node publishes the certificate", TIMEOUT, || {
        let publishes = |url: &String| {
            let response = demo.client().get(&format!("{url}/idp/metadata"));
            let text = response.body.split_whitespace().collect::<String>();
            text.contains(&expected)
        };
        let mut nodes = demo.cluster.nodes.iter();
        nodes.all(|node| publishes(&node.url)).then_some(())
    });
}
