//! Tests that `node/package/build-packages` is reproducible. `first_cluster` tests the installation of the
//! .deb.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// Runs a command that must succeed.
fn run_for_stdout(command: &mut Command) -> String {
    let output = command.output().expect("run the command");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn packages_do_not_depend_on_umask_or_time_zone() {
    let folder = tempfile::tempdir().expect("create a folder");
    let built = folder.path().join("built");
    std::fs::create_dir(&built).expect("create a folder");
    // Use wrapper scripts, because packing the unoptimized binary would take longer than the rest
    // of the test.
    let castor = env!("CARGO_BIN_EXE_castor");
    for name in ["castor", "castor-loadtest"] {
        let program = built.join(name);
        let wrapper = format!("#!/bin/sh\n# For GLIBC_2.36.\nexec {castor} \"$@\"\n");
        std::fs::write(&program, wrapper).expect("write a file");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))
            .expect("set permissions");
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("package/build-packages");
    let pack = |out: &str, umask: &str, zone: &str| {
        let line = format!("umask {umask} && exec \"$@\"");
        run_for_stdout(
            Command::new("sh")
                .args(["-c", &line, "pack"])
                .arg(&script)
                .arg(&built)
                .arg(folder.path().join(out))
                .env("TZ", zone)
                .env("PACK_LEVEL", "1"),
        )
    };
    let sums = pack("here", "022", "UTC");
    for kind in [
        ".tar.gz\n",
        ".deb\n",
        ".rpm\n",
        ".oci.tar\n",
        ".cdx.json\n",
        ".chart.tgz\n",
    ] {
        assert!(sums.contains(kind), "no {kind} in {sums}");
    }
    assert_eq!(sums, pack("there", "077", "Asia/Tokyo"));

    let name = format!(
        "castor-{}-{}",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::ARCH
    );
    let rpm = folder.path().join("here").join(format!("{name}.rpm"));
    let listing = run_for_stdout(
        Command::new("rpm")
            .args(["-qp", "--scripts", "--list"])
            .arg(rpm),
    );
    for file in [
        "bin/castor",
        "lib/systemd/system/castor.service",
        "share/man/man1/castor-status.1.gz",
    ] {
        assert!(listing.contains(&format!("\n/usr/{file}\n")), "{listing}");
    }
    assert!(!listing.contains("/etc/castor/castor.toml\n"), "{listing}");
    assert!(!listing.contains("start castor"), "{listing}");
    let sbom = folder.path().join("here").join(format!("{name}.cdx.json"));
    let sbom = std::fs::read(sbom).expect("read the SBOM");
    let sbom: serde_json::Value = serde_json::from_slice(&sbom).expect("JSON");
    let components = sbom["components"].as_array().expect("a list");
    assert!(
        components
            .iter()
            .any(|component| component["name"] == "aws-lc-sys")
    );
    assert!(
        !components
            .iter()
            .any(|component| component["name"] == "proptest")
    );
}
