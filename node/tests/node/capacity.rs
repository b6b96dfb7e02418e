//! `castor capacity` and the build of a real node.

use serde_json::Value;

use super::support::{House, Node, castor, get, sign_in};

fn advice(node: &Node) -> Value {
    let said = castor(&["capacity", "--json", "--socket", node.socket()]);
    // One node is too few.
    assert_eq!(said.code, 3, "{}", said.err);
    serde_json::from_str(&said.out).unwrap()
}

fn peak(advice: &Value, figure: &str) -> f64 {
    let mut peaks = advice["peaks"].as_array().unwrap().iter();
    let peak = peaks.find(|one| one["figure"] == figure).unwrap();
    peak["peak"].as_f64().unwrap()
}

#[test]
fn peaks_are_measured_and_outlast_a_restart() {
    let house = House::new();
    let mut node = house.node("cas1").start();
    node.until_ready();
    // Also what happens before the first sample counts.
    sign_in(&node);
    sign_in(&node);
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
    assert!(
        house
            .read("cas1/state/peaks")
            .starts_with("castor-peaks 1\n")
    );

    let node = house.node("cas1").start();
    node.until_ready();
    let advice = advice(&node);
    assert_eq!(advice["verdict"], "too_few");
    assert_eq!(
        [peak(&advice, "sign_ins"), peak(&advice, "sessions")],
        [2.0, 2.0]
    );
    assert!(peak(&advice, "memory") > 1.0);
    let text = castor(&["capacity", "--socket", node.socket()]).out;
    assert!(
        text.starts_with("Add nodes until there are three"),
        "{text}"
    );
    assert!(text.contains("\nsessions                    2 "), "{text}");
    let (_, metrics) = get(&node.ops, "/metrics");
    assert!(metrics.contains("castor_capacity_peak_ratio{figure=\"sessions\"} 0.000001\n"));
    assert!(metrics.contains("\ncastor_capacity_peaks_stored 1\n"));
}

#[test]
fn the_program_and_its_node_name_the_same_build() {
    let is_profiled = option_env!("CASTOR_BUILD") == Some("profiled");
    let build = if is_profiled { "profiled" } else { "plain" };
    let version = concat!("castor ", env!("CARGO_PKG_VERSION"));
    assert_eq!(castor(&["-V"]).out, format!("{version}\n"));
    let revision = option_env!("CASTOR_REVISION").or(option_env!("CASTOR_COMMIT"));
    let revision = revision.unwrap_or("unknown");
    assert_eq!(
        castor(&["--version"]).out,
        format!("{version} (revision {revision}, {build} build)\n")
    );
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
    let status = castor(&["status", "--socket", node.socket()]).out;
    assert!(status.contains(&format!("\nbuild: {build}\n")), "{status}");
    let (_, metrics) = get(&node.ops, "/metrics");
    assert!(metrics.contains(&format!("castor_build_info{{revision=\"{revision}\"")));
}
