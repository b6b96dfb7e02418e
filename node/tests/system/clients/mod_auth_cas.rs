//! mod_auth_cas from Debian in a real Apache.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::page::{blocks, filled, printed};
use crate::support::answer::Answer;
use crate::support::demo::Demo;
use crate::support::program::{Program, client_file, free_ports};
use crate::support::visitor::CookieClient;

/// The user of Apache's processes when it is started as root.
const USER: &str = "www-data";

/// The names in the manual for the application, the certificate authorities and the folder of the sessions.
const PAGE_NAMES: [&str; 3] = [
    "https://wiki.example.org",
    "/etc/ssl/certs/ca-certificates.crt",
    "/var/cache/apache2/mod_auth_cas/",
];

/// A running Apache with three sites.
pub(crate) struct Apache {
    _program: Program,
    folder: TempDir,
    /// Validates with CAS 2.
    pub(crate) site: String,
    /// Validates with SAML 1.1.
    saml: String,
    /// Also accepts proxy tickets.
    pub(crate) proxied: String,
}

impl Apache {
    pub(crate) fn start(demo: &Demo) -> Self {
        let folder = tempfile::Builder::new()
            .prefix("castor-apache-")
            .permissions(fs::Permissions::from_mode(0o755))
            .tempdir();
        let folder = folder.expect("a folder");
        let root = folder.path();
        for area in ["app", "library", "students", "guests"] {
            let area = root.join("site").join(area);
            fs::create_dir_all(&area).expect("a folder of the site");
            fs::write(area.join("index.html"), "welcome\n").expect("a page");
        }
        // Only the owner can read the folder of the demo.
        fs::copy(&demo.cluster.ca_file, root.join("ca.pem")).expect("the authority");
        fs::create_dir(root.join("cookies")).expect("a folder");
        let identity = own_user(&root.join("cookies"));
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
            _program: Program::start(&serve, root, ports[0]),
            folder,
            site: format!("http://127.0.0.1:{}", ports[0]),
            saml: format!("http://127.0.0.1:{}", ports[1]),
            proxied: format!("http://127.0.0.1:{}", ports[2]),
        }
    }
}

/// A site with the settings of the manual, and the lines for one variant.
fn virtual_host(demo: &Demo, root: &Path, port: u16, variant: &[&str]) -> String {
    let [site, guests] = blocks("mod_auth_cas", "apache");
    assert!(PAGE_NAMES.iter().all(|name| site.contains(name)), "{site}");
    let [origin, authority, cookies] = [
        format!("http://127.0.0.1:{port}"),
        root.join("ca.pem").display().to_string(),
        format!("{}/", root.join("cookies").display()),
    ];
    let names = [&origin, &authority, &cookies];
    let names: Vec<_> = PAGE_NAMES
        .into_iter()
        .zip(names.map(String::as_str))
        .collect();
    let students = "<Location /students>\nRequire cas-attribute memberOf:students\n</Location>";
    let variant = variant.iter().map(|line| printed("mod_auth_cas", line));
    let settings: Vec<&str> = [site, students, guests]
        .into_iter()
        .chain(variant)
        .collect();
    let settings = filled(&settings.join("\n"), demo, &names);
    format!(
        "\nListen 127.0.0.1:{port}\n<VirtualHost 127.0.0.1:{port}>\n{settings}\n</VirtualHost>\n"
    )
}

/// The lines that name Apache's user, if this runs as root. That user then owns the folder, such as that of the sessions.
pub(super) fn own_user(folder: &Path) -> String {
    let id = Command::new("id").arg("-u").output().expect("id runs");
    if String::from_utf8_lossy(&id.stdout).trim() != "0" {
        return String::new();
    }
    let given = Command::new("chown").arg(USER).arg(folder).status();
    assert!(given.is_ok_and(|status| status.success()), "chown {USER}");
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

/// User, mail and groups, as the application behind Apache gets them.
fn attributes(answer: &Answer) -> [&str; 3] {
    assert_eq!(answer.status, 200, "{}", answer.body);
    ["x-seen-user", "x-seen-mail", "x-seen-groups"].map(|name| answer.header(name))
}

const EVERYTHING: [&str; 3] = ["casuser", "casuser@example.org", "library,demo"];
const NOBODY: [&str; 3] = ["", "", ""];

#[test]
fn mod_auth_cas_is_told_attributes_and_hears_of_the_logout() {
    let demo = Demo::start();
    let apache = Apache::start(&demo);
    let mut visitor = CookieClient::new(&demo);
    let sites = [&apache.site, &apache.saml];
    for site in sites {
        let page = visitor.visit(&format!("{site}/app/"));
        assert_eq!(attributes(&page), EVERYTHING, "{site}");
        let library = visitor.visit(&format!("{site}/library/"));
        assert_eq!(library.status, 200, "allowed by an attribute: {site}");
        let students = visitor.visit(&format!("{site}/students/"));
        assert_eq!(students.status, 401, "not allowed by an attribute: {site}");
    }
    assert_eq!(visitor.typed, 1, "single sign-on");
    visitor.sign_out();
    for site in sites {
        visitor.until_forgotten(&format!("{site}/app/"));
    }
}

#[test]
fn mod_auth_cas_lets_guests_in_by_gateway_and_knows_who_has_signed_in() {
    let demo = Demo::start();
    let apache = Apache::start(&demo);
    for site in [&apache.site, &apache.saml] {
        let guests = format!("{site}/guests/");
        let mut guest = CookieClient::new(&demo);
        assert_eq!(attributes(&guest.visit(&guests)), NOBODY, "{site}");
        assert_eq!(guest.typed, 0, "nobody is asked: {site}");

        let mut person = CookieClient::new(&demo);
        person.sign_in();
        assert_eq!(attributes(&person.visit(&guests)), EVERYTHING, "{site}");
        assert_eq!(person.typed, 1, "{site}");
    }
}
