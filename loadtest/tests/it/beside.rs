//! Tests the comparison of two servers, through the program.

use std::path::Path;

use crate::fake_cas::{Defect, PASSWORD, USER};
use crate::setup::{Setup, run};

fn front(setup: &Setup) -> String {
    let text = std::fs::read_to_string(&setup.cluster).unwrap();
    let cluster: serde_json::Value = serde_json::from_str(&text).unwrap();
    cluster["front"].as_str().unwrap().to_owned()
}

async fn beside(
    folder: &Path,
    password: &str,
    old: &Setup,
    new: &Setup,
    more: &[&str],
    code: i32,
) -> String {
    let accounts = folder.join("accounts.toml");
    let text = format!("[[account]]\nuser = '{USER}'\npassword = '{password}'\n");
    std::fs::write(&accounts, text).unwrap();
    let list = folder.join("applications.txt");
    std::fs::write(
        &list,
        "\u{feff}# ours\r\nhttp://127.0.0.1/a?b=c\r\n\r\nhttp://127.0.0.1/refused\r\n",
    )
    .unwrap();
    let (accounts, list) = (accounts.display().to_string(), list.display().to_string());
    let (old, new) = (front(old), front(new));
    let arguments = [
        "--old",
        &old,
        "--new",
        &new,
        "--accounts",
        &accounts,
        "--services",
        &list,
    ];
    let done = run(code, "side-by-side", &[&arguments, more].concat()).await;
    done.out + &done.err
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_differs_between_two_servers_is_listed() {
    let folder = tempfile::tempdir().unwrap();
    let honest = Setup::new(&[]).await;
    let says = beside(
        folder.path(),
        PASSWORD,
        &honest,
        &Setup::new(&[]).await,
        &[],
        0,
    )
    .await;
    assert!(
        says.contains("2 of 2 the same") && says.contains("let in as casuser"),
        "{says}"
    );

    let lax = Setup::new(&[Defect::RefusesNobody]).await;
    let says = beside(folder.path(), PASSWORD, &honest, &lax, &["--json"], 1).await;
    let pairs: serde_json::Value = serde_json::from_str(&says).unwrap();
    assert_eq!(pairs[0]["differences"].as_array().unwrap().len(), 0);
    assert_eq!(pairs[1]["differences"][0]["about"], "who gets in");
    assert_eq!(pairs[1]["differences"][0]["old"], "refused (status 403)");

    let says = beside(folder.path(), "wrong", &honest, &lax, &[], 3).await;
    assert!(says.contains("cannot log in"), "{says}");
    let says = beside(
        folder.path(),
        PASSWORD,
        &honest,
        &lax,
        &["--service", "^https://.*"],
        2,
    )
    .await;
    assert!(says.contains("not its pattern"), "{says}");
}
