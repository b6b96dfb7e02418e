//! Tests mod_auth_cas from Debian in a real Apache.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::manual::{assert_documented, fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports};
use crate::support::response::BufferedResponse;
use crate::support::visitor::Visitor;

/// The user of Apache's processes when it is started as root.
const USER: &str = "www-data";

/// The manual's example values for the service URL, the CA file and the session folder.
const MANUAL_PLACEHOLDERS: [&str; 3] = [
    "https://wiki.example.org",
    "/etc/ssl/certs/ca-certificates.crt",
    "/var/cache/apache2/mod_auth_cas/",
];

/// A running Apache with three sites.
pub(crate) struct Apache {
    _process: ExternalProcess,
    folder: TempDir,
    /// Validates with CAS 2.
    pub(crate) site: String,
    /// Validates with SAML 1.1.
    saml: String,
    /// Also accepts proxy tickets.
    pub(crate) proxied: String,
}

impl Apache {
    pub(crate) fn start(demo: &DemoCluster) -> Self {
        let folder = tempfile::Builder::new()
            .prefix("castor-apache-")
            .permissions(fs::Permissions::from_mode(0o755))
            .tempdir();
        let folder = folder.expect("create a folder");
        let root = folder.path();
        for area in ["app", "library", "students", "guests"] {
            let area = root.join("site").join(area);
            fs::create_dir_all(&area).expect("a folder of the site");
            fs::write(area.join("index.html"), "welcome\n").expect("a page");
        }
        // Only the owner can read the folder of the demo.
        fs::copy(&demo.cluster.ca_file, root.join("ca.pem")).expect("copy the CA file");
        fs::create_dir(root.join("cookies")).expect("create a folder");
        let identity = configure_apache_user(&root.join("cookies"));
        let ports: [u16; 3] = free_ports();
        let sites: [&[&str]; 3] = [
            &[],
            &[
                "CASValidateSAML On",
                "CASValidateURL https://sso.example.org/cas/samlValidate",
            ],
            &["CASValidateURL https://sso.example.org/cas/proxyValidate"],
        ];
        let sites = ports.iter().zip(sites);
        let sites = sites.map(|(port, variant)| virtual_host(demo, root, *port, variant));
        let template = fs::read_to_string(client_file("mod_auth_cas.conf"));
        let config = template
            .expect("the configuration")
            .replace("@FOLDER@", &root.display().to_string())
            .replace("@MODULES@", "/usr/lib/apache2/modules")
            .replace("@IDENTITY@", &identity)
            .replace("@SITES@", &sites.collect::<String>());
        let file = root.join("httpd.conf");
        fs::write(&file, config).expect("the configuration can be written");
        let mut serve = Command::new("/usr/sbin/apache2");
        serve.arg("-d").arg(root).arg("-f").arg(file);
        serve.arg("-DFOREGROUND");
        Self {
            _process: ExternalProcess::start(&serve, root, ports[0]),
            folder,
            site: format!("http://127.0.0.1:{}", ports[0]),
            saml: format!("http://127.0.0.1:{}", ports[1]),
            proxied: format!("http://127.0.0.1:{}", ports[2]),
        }
    }
}

/// A site with the settings of the manual, and the lines for one variant.
fn virtual_host(demo: &DemoCluster, root: &Path, port: u16, variant: &[&str]) -> String {
    let [site, guests] = manual_blocks("mod_auth_cas", "apache");
    assert!(
        MANUAL_PLACEHOLDERS.iter().all(|name| site.contains(name)),
        "{site}"
    );
    let [origin, ca_file, cookies] = [
        format!("http://127.0.0.1:{port}"),
        root.join("ca.pem").display().to_string(),
        format!("{}/", root.join("cookies").display()),
    ];
    let replacements = [&origin, &ca_file, &cookies];
    let replacements: Vec<_> = MANUAL_PLACEHOLDERS
        .into_iter()
        .zip(replacements.map(String::as_str))
        .collect();
    let students = "<Location /students>\nRequire cas-attribute memberOf:students\n</Location>";
    let variant = variant
        .iter()
        .map(|line| assert_documented("mod_auth_cas", line));
    let settings: Vec<&str> = [site, students, guests]
        .into_iter()
        .chain(variant)
        .collect();
    let settings = fill_placeholders(&settings.join("\n"), demo, &replacements);
    format!(
        "\nListen 127.0.0.1:{port}\n<VirtualHost 127.0.0.1:{port}>\n{settings}\n</VirtualHost>\n"
    )
}

/// When run as root, gives `folder` to Apache's user and returns the `User` and `Group` directives.
/// Otherwise returns an empty string.
pub(super) fn configure_apache_user(folder: &Path) -> String {
    let id = Command::new("id").arg("-u").output().expect("id runs");
    if String::from_utf8_lossy(&id.stdout).trim() != "0" {
        return String::new();
    }
    let chown = Command::new("chown").arg(USER).arg(folder).status();
    assert!(chown.is_ok_and(|status| status.success()), "chown {USER}");
    format!("User {USER}\nGroup {USER}")
}

impl Drop for Apache {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.folder.path().join("error.log"));
            eprintln!("--- Apache's log\n{}", log.unwrap_or_default());
        }
    }
}

/// Returns the user name, mail address and groups that Apache passes to the application.
fn attributes(response: &BufferedResponse) -> [&str; 3] {
    assert_eq!(response.status, 200, "{}", response.body);
    ["x-seen-user", "x-seen-mail", "x-seen-groups"].map(|name| response.header(name))
}

const ALL_ATTRIBUTES: [&str; 3] = ["casuser", "casuser@example.org", "library,demo"];
const ANONYMOUS: [&str; 3] = ["", "", ""];

#[test]
fn mod_auth_cas_supports_attributes_and_logout() {
    let demo = DemoCluster::start();
    let apache = Apache::start(&demo);
    let mut visitor = Visitor::new(&demo);
    let sites = [&apache.site, &apache.saml];
    for site in sites {
        let page = visitor.visit(&format!("{site}/app/"));
        assert_eq!(attributes(&page), ALL_ATTRIBUTES, "{site}");
        let library = visitor.visit(&format!("{site}/library/"));
        assert_eq!(library.status, 200, "allowed by an attribute: {site}");
        let students = visitor.visit(&format!("{site}/students/"));
        assert_eq!(students.status, 401, "not allowed by an attribute: {site}");
    }
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
    visitor.log_out();
    for site in sites {
        visitor.wait_for_logout(&format!("{site}/app/"));
    }
}

#[test]
fn mod_auth_cas_supports_gateway() {
    let demo = DemoCluster::start();
    let apache = Apache::start(&demo);
    for site in [&apache.site, &apache.saml] {
        let guests = format!("{site}/guests/");
        let mut guest = Visitor::new(&demo);
        assert_eq!(attributes(&guest.visit(&guests)), ANONYMOUS, "{site}");
        assert_eq!(guest.password_prompts, 0, "no password prompt: {site}");

        let mut user = Visitor::new(&demo);
        user.log_in();
        assert_eq!(attributes(&user.visit(&guests)), ALL_ATTRIBUTES, "{site}");
        assert_eq!(user.password_prompts, 1, "{site}");
    }
}
