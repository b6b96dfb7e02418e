//! Tests the `side-by-side` command.

use std::path::Path;

use crate::fake_cas::{PASSWORD, ServerDefect, USER};
use crate::setup::{FakeCluster, run};

fn proxy_url(setup: &FakeCluster) -> String {
    let text = std::fs::read_to_string(&setup.cluster).unwrap();
    let cluster: serde_json::Value = serde_json::from_str(&text).unwrap();
    cluster["front"].as_str().unwrap().to_owned()
}

async fn run_side_by_side(
    folder: &Path,
    password: &str,
    old: &FakeCluster,
    new: &FakeCluster,
    extra_args: &[&str],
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
    let (old, new) = (proxy_url(old), proxy_url(new));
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
    let output = run(code, "side-by-side", &[&arguments, extra_args].concat()).await;
    output.stdout + &output.stderr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn differences_between_servers_are_listed() {
    let folder = tempfile::tempdir().unwrap();
    let healthy = FakeCluster::new(&[]).await;
    let output = run_side_by_side(
        folder.path(),
        PASSWORD,
        &healthy,
        &FakeCluster::new(&[]).await,
        &[],
        0,
    )
    .await;
    assert!(
        output.contains("2 of 2 the same") && output.contains("let in as casuser"),
        "{output}"
    );

    let lax = FakeCluster::new(&[ServerDefect::NeverDeniesAccess]).await;
    let output = run_side_by_side(folder.path(), PASSWORD, &healthy, &lax, &["--json"], 1).await;
    let comparisons: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(comparisons[0]["differences"].as_array().unwrap().len(), 0);
    assert_eq!(comparisons[1]["differences"][0]["about"], "who gets in");
    assert_eq!(
        comparisons[1]["differences"][0]["old"],
        "refused (status 403)"
    );

    let output = run_side_by_side(folder.path(), "wrong", &healthy, &lax, &[], 3).await;
    assert!(output.contains("cannot log in"), "{output}");
    let output = run_side_by_side(
        folder.path(),
        PASSWORD,
        &healthy,
        &lax,
        &["--service", "^https://.*"],
        2,
    )
    .await;
    assert!(output.contains("not its pattern"), "{output}");
}
