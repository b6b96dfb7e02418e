//! Runs five SAML SPs: two in Apache, two in Flask, and one in Express.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::mod_auth_cas::configure_apache_user;
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports, installed_path};
use crate::support::wait;

use super::TIMEOUT;

/// An SP's URLs, and the members that its service definition overrides.
pub(super) struct TestSp {
    pub(super) name: &'static str,
    origin: String,
    home: &'static str,
    logout: &'static str,
    metadata: &'static str,
    definition: Value,
}

impl TestSp {
    /// Returns the URL of a page that requires login.
    pub(super) fn home_url(&self) -> String {
        self.url(self.home)
    }

    /// Returns the URL that starts single logout.
    pub(super) fn logout_url(&self) -> String {
        self.url(self.logout)
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }
}

pub(super) struct TestSps {
    pub(super) mellon: TestSp,
    pub(super) shibboleth: TestSp,
    pub(super) node_saml: TestSp,
    pub(super) pysaml2: TestSp,
    pub(super) python3_saml: TestSp,
    _processes: [ExternalProcess; 4],
    folder: TempDir,
}

impl TestSps {
    /// Starts the SPs with the IdP's metadata, and registers theirs with Castor.
    pub(super) fn start(demo: &DemoCluster) -> Self {
        let folder = tempfile::Builder::new()
            .prefix("castor-saml-")
            .permissions(fs::Permissions::from_mode(0o755))
            .tempdir();
        let folder = folder.expect("create a folder");
        let root = folder.path();
        write_files(demo, root);
        let ports: [u16; 5] = free_ports();
        let [mellon, shibboleth, node_saml, pysaml2, python3_saml] = ports;
        let sps = Self {
            _processes: [
                spawn_shibd(demo, root, shibboleth),
                spawn_apache(root, mellon, shibboleth),
                spawn_express(root, node_saml),
                spawn_flask(root, pysaml2, python3_saml),
            ],
            mellon: TestSp {
                name: "mod_auth_mellon",
                origin: origin(mellon),
                home: "/app/",
                logout: "/mellon/logout?ReturnTo=/",
                metadata: "/mellon/metadata",
                definition: json!({}),
            },
            shibboleth: TestSp {
                name: "Shibboleth",
                origin: origin(shibboleth),
                home: "/app/",
                logout: "/Shibboleth.sso/Logout",
                metadata: "/Shibboleth.sso/Metadata",
                definition: json!({ "encryptAssertions": true, "attributeReleasePolicy": {
                    "@class": "org.apereo.cas.services.ReturnMappedAttributeReleasePolicy",
                    "allowedAttributes": { "@class": "java.util.TreeMap", "mail": "urn:oid:0.9.2342.19200300.100.1.3" },
                }}),
            },
            node_saml: script_sp("node-saml", node_saml),
            pysaml2: script_sp("pysaml2", pysaml2),
            python3_saml: TestSp {
                definition: json!({ "encryptAssertions": true, "requiredNameIdFormat": "persistent" }),
                ..script_sp("python3-saml", python3_saml)
            },
            folder,
        };
        sps.register(demo);
        sps
    }

    pub(super) fn all(&self) -> [&TestSp; 5] {
        [
            &self.mellon,
            &self.shibboleth,
            &self.node_saml,
            &self.pysaml2,
            &self.python3_saml,
        ]
    }

    /// Registers each SP, by `saml add` if it has no overrides and by a definition otherwise. Waits
    /// until every node has loaded the metadata.
    fn register(&self, demo: &DemoCluster) {
        for (id, sp) in (7001..).zip(self.all()) {
            let metadata = demo.client().get(&sp.url(sp.metadata));
            assert_eq!(metadata.status, 200, "{}", metadata.body);
            let (_, rest) = metadata.body.split_once("entityID=\"").expect("metadata");
            let file = self.folder.path().join(format!("{id}.xml"));
            fs::write(&file, &metadata.body).expect("write a file");
            let overrides = sp.definition.as_object().expect("an object");
            if overrides.is_empty() {
                let (file, name) = (file.display().to_string(), sp.name);
                let add = ["saml", "add", &file, "--name", name, "--attributes", "mail"];
                run(demo, &add);
                // The metadata is now stored in the cluster.
                fs::remove_file(&file).expect("remove the metadata file");
                continue;
            }
            let mut definition = json!({
                "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
                "id": id,
                "name": sp.name,
                "serviceId": rest.split('"').next(),
                "metadataLocation": format!("file:{}", file.display()),
                "attributeReleasePolicy": {
                    "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy",
                    "allowedAttributes": ["java.util.ArrayList", ["mail"]],
                },
            });
            for (name, value) in overrides {
                definition[name] = value.clone();
            }
            let file = self.folder.path().join(format!("{id}.json"));
            fs::write(&file, definition.to_string()).expect("write a file");
            run(demo, &["services", "put", &file.display().to_string()]);
        }
        wait::until("every node has loaded the SPs", TIMEOUT, || {
            let sp_count = |node| {
                let listed = demo.admin(node, &["saml", "list", "--json"]);
                let listed: Value = serde_json::from_slice(&listed.stdout).ok()?;
                Some(listed["applications"].as_array()?.len())
            };
            // The demo has one SP of its own.
            (0..3).all(|node| sp_count(node) == Some(6)).then_some(())
        });
    }
}

/// Runs a command that must succeed.
pub(super) fn run(demo: &DemoCluster, command: &[&str]) {
    let output = demo.admin(0, command);
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn origin(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn script_sp(name: &'static str, port: u16) -> TestSp {
    TestSp {
        name,
        origin: origin(port),
        home: "/",
        logout: "/logout",
        metadata: "/metadata",
        definition: json!({}),
    }
}

/// Writes the key that all SPs share, and the IdP's metadata.
pub(super) fn write_files(demo: &DemoCluster, root: &Path) {
    let key =
        KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048).expect("generate a key");
    let parameters = CertificateParams::new(Vec::new()).expect("parameters");
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let metadata = format!("{}/idp/metadata", demo.cluster.front);
    let metadata = wait::until("the proxy reaches a node with the key", TIMEOUT, || {
        let response = demo.client().get(&metadata);
        (response.status == 200).then_some(response.body)
    });
    let files = [
        ("key.pem", key.serialize_pem()),
        ("certificate.pem", certificate.pem()),
        // The endpoint URLs that an SP still has after a migration from a Shibboleth IdP.
        (
            "idp-at-the-root.xml",
            metadata.replace("/cas/idp/profile", "/idp/profile"),
        ),
        ("idp.xml", metadata),
    ];
    for (name, text) in files {
        fs::write(root.join(name), text).expect("write a file");
    }
    fs::create_dir_all(root.join("site/app")).expect("create a folder");
    for page in ["site/index.html", "site/app/index.html"] {
        fs::write(root.join(page), "welcome\n").expect("a page");
    }
}

fn spawn_shibd(demo: &DemoCluster, root: &Path, port: u16) -> ExternalProcess {
    let template = fs::read_to_string(client_file("saml/shibboleth2.xml"));
    let settings = template.expect("the settings");
    start_shibd(
        demo,
        root,
        &settings.replace("@SHIBBOLETH@", &port.to_string()),
    )
}

pub(super) fn start_shibd(demo: &DemoCluster, root: &Path, settings: &str) -> ExternalProcess {
    let settings = settings
        .replace("@FOLDER@", &root.display().to_string())
        .replace("@IDP@", &format!("{}/idp", demo.cluster.front));
    let file = root.join("shibboleth2.xml");
    fs::write(&file, settings).expect("the settings can be written");
    let logs = root.join("shibd");
    fs::create_dir(&logs).expect("create a folder");
    let mut serve = Command::new("/usr/sbin/shibd");
    serve.args(["-f", "-F", "-c"]).arg(file);
    serve.arg("-p").arg(root.join("shibd.pid"));
    let socket = root.join("shibd.sock");
    let process = ExternalProcess::start_until(&serve, &logs, || socket.exists());
    // Apache may run as a different user.
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o777))
        .expect("set the socket's permissions");
    process
}

fn spawn_apache(root: &Path, mellon: u16, shibboleth: u16) -> ExternalProcess {
    let template = fs::read_to_string(client_file("saml/apache.conf"));
    let config = template
        .expect("the configuration")
        .replace("@MELLON@", &mellon.to_string())
        .replace("@SHIBBOLETH@", &shibboleth.to_string());
    start_apache(root, &config, mellon)
}

pub(super) fn start_apache(root: &Path, config: &str, port: u16) -> ExternalProcess {
    let config = config
        .replace("@FOLDER@", &root.display().to_string())
        .replace("@MODULES@", "/usr/lib/apache2/modules")
        .replace("@IDENTITY@", &configure_apache_user(&root.join("site")));
    let file = root.join("httpd.conf");
    fs::write(&file, config).expect("the configuration can be written");
    let mut serve = Command::new("/usr/sbin/apache2");
    serve.arg("-d").arg(root).arg("-f").arg(file);
    serve.arg("-DFOREGROUND");
    ExternalProcess::start(&serve, root, port)
}

fn spawn_express(root: &Path, port: u16) -> ExternalProcess {
    let logs = root.join("express");
    fs::create_dir(&logs).expect("create a folder");
    let mut serve = Command::new("node");
    serve
        .arg(client_file("saml/node_saml.js"))
        .env("NODE_PATH", installed_path("system-node/node_modules"))
        .env("APP_FOLDER", root)
        .env("APP_PORT", port.to_string());
    ExternalProcess::start(&serve, &logs, port)
}

fn spawn_flask(root: &Path, pysaml2: u16, python3_saml: u16) -> ExternalProcess {
    let logs = root.join("flask");
    fs::create_dir(&logs).expect("create a folder");
    let mut serve = Command::new(installed_path("system-venv/bin/python"));
    serve
        .arg(client_file("saml/python_saml.py"))
        .args([pysaml2.to_string(), python3_saml.to_string()])
        .arg(root);
    let ports = [pysaml2, python3_saml];
    ExternalProcess::start_until(&serve, &logs, || {
        let mut ports = ports.iter();
        ports.all(|port| std::net::TcpStream::connect(("127.0.0.1", *port)).is_ok())
    })
}

impl Drop for TestSps {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("error.log"));
            eprintln!("--- Apache's log\n{}", log.unwrap_or_default());
        }
    }
}
