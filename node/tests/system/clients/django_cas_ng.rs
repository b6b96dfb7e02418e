//! Tests django-cas-ng (PyPI) in a Django project with a database and sessions.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::manual::{fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{
    ExternalProcess, client_file, command_with_timeout, free_ports, installed_path,
};
use crate::support::visitor::Visitor;

/// Creates the project, with the settings and URLs of the manual.
fn write_project(folder: &Path, demo: &DemoCluster, origin: &str) {
    let [settings, urls] = manual_blocks("django-cas-ng", "python");
    for (name, added) in [
        ("manage.py", ""),
        ("settings.py", settings),
        ("urls.py", urls),
    ] {
        let base = fs::read_to_string(client_file(&format!("django_project/{name}")));
        let added = fill_placeholders(added, demo, &[("https://wiki.example.org", origin)]);
        let text = format!("{}\n{added}", base.expect("a file of the project"));
        fs::write(folder.join(name), text).expect("a file of the project");
    }
}

#[test]
fn django_cas_ng_supports_login_attributes_and_logout() {
    let demo = DemoCluster::start();
    let folder = tempfile::tempdir().expect("create a folder");
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    write_project(folder.path(), &demo, &format!("http://{address}"));
    let python = installed_path("system-venv/bin/python");
    let manage = |mut command: Command, arguments: &[&str]| {
        command
            .arg(folder.path().join("manage.py"))
            .args(arguments)
            .env("APP_DATA", folder.path());
        command
    };
    let migration = manage(command_with_timeout(&python), &["migrate", "-v0"])
        .output()
        .expect("python runs");
    assert!(migration.status.success(), "{migration:?}");
    let serve = manage(
        Command::new(&python),
        &["runserver", "--noreload", &address],
    );
    let _project = ExternalProcess::start(&serve, folder.path(), port);
    let home = format!("http://{address}/");

    let mut visitor = Visitor::new(&demo);
    let profile = visitor.visit_json(&home);
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(profile["email"], "casuser@example.org");
    let attributes = &profile["attributes"];
    assert_eq!(attributes["memberOf"], json!(["library", "demo"]));
    assert_eq!(attributes["isFromNewLogin"], "true");
    assert_eq!(
        visitor.get(&home).status,
        200,
        "the service keeps its own session"
    );

    visitor.log_out();
    visitor.wait_for_logout(&home);
    visitor.log_in();
    let profile = visitor.visit_json(&home);
    assert_eq!(profile["attributes"]["isFromNewLogin"], "false");
    assert_eq!(visitor.password_prompts, 2, "single sign-on");
}
