//! Runs PostgreSQL and MariaDB on loopback, with TLS and a table of users.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use super::program::{ExternalProcess, free_ports};
use super::wait;

/// The account that Castor uses.
pub(crate) const USER: &str = "castor";
pub(crate) const PASSWORD: &str = "pass'word";

pub(crate) struct TestDatabase {
    // Must be dropped first.
    pub(crate) process: ExternalProcess,
    pub(crate) port: u16,
    folder: TempDir,
}

impl TestDatabase {
    /// Returns the CA file for the server certificate, which is issued to `localhost`.
    pub(crate) fn ca_file(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// The file with [`PASSWORD`].
    pub(crate) fn password_file(&self) -> PathBuf {
        self.folder.path().join("password")
    }

    /// Starts PostgreSQL with these tables, which every account may read. The roles `by_md5` and
    /// `by_password` authenticate with those methods, and all others with SCRAM.
    pub(crate) fn postgres(sql: &str) -> Self {
        let (folder, [port]) = (create_tls_folder(), free_ports());
        let mut versions: Vec<PathBuf> = fs::read_dir("/usr/lib/postgresql")
            .expect("PostgreSQL is installed (run `.ci/install-tools test`)")
            .map(|version| version.expect("a folder").path().join("bin"))
            .collect();
        versions.sort();
        let bin_dir = versions.pop().expect("a version of PostgreSQL");
        let (data, script_file) = (folder.path().join("data"), folder.path().join("sql"));
        let pg_command = |command: &str| command_as_postgres(&bin_dir.join(command));
        if rustix::process::geteuid().is_root() {
            let chown = Command::new("chown")
                .args(["-R", "postgres"])
                .arg(folder.path())
                .output();
            assert_success(chown.expect("run chown"));
        }
        let mut init = pg_command("initdb");
        init.args(["--username=root", "-D"]);
        assert_success(init.arg(&data).output().expect("run initdb"));
        let rules = "local all all trust\nhost all by_md5 all md5\nhost all by_password all password\n\
                     host all all all scram-sha-256\n";
        fs::write(data.join("pg_hba.conf"), rules).expect("write a file");
        let quoted = PASSWORD.replace('\'', "''");
        let script = format!(
            "CREATE ROLE {USER} LOGIN PASSWORD '{quoted}';\n{sql}\
             GRANT SELECT ON ALL TABLES IN SCHEMA public TO {USER};\n"
        );
        // PostgreSQL's single-user mode needs an empty line after each command.
        fs::write(&script_file, script.replace('\n', "\n\n")).expect("write a file");
        let mut load = pg_command("postgres");
        load.args(["--single", "-j", "-D"])
            .arg(&data)
            .arg("postgres");
        load.stdin(fs::File::open(&script_file).expect("open the SQL script"));
        assert_success(load.output().expect("run postgres"));
        let mut command = pg_command("postgres");
        let path = |name: &str| folder.path().join(name).display().to_string();
        command.arg("-D").arg(&data).args(["-p", &port.to_string()]);
        for setting in [
            "listen_addresses=127.0.0.1".to_owned(),
            "ssl=on".to_owned(),
            "fsync=off".to_owned(),
            format!("ssl_cert_file={}", path("cert.pem")),
            format!("ssl_key_file={}", path("key.pem")),
            format!("unix_socket_directories={}", folder.path().display()),
        ] {
            command.args(["-c", &setting]);
        }
        let process = ExternalProcess::start(&command, folder.path(), port);
        // PostgreSQL opens its port before it accepts sessions.
        wait::until("PostgreSQL is ready", Duration::from_secs(60), || {
            let status = fs::read_to_string(data.join("postmaster.pid")).ok()?;
            status
                .lines()
                .any(|line| line.trim() == "ready")
                .then_some(())
        });
        Self {
            process,
            port,
            folder,
        }
    }

    /// Starts PgBouncer in front of this PostgreSQL. Each transaction may get a different server
    /// connection.
    pub(crate) fn start_pgbouncer(&self) -> (ExternalProcess, u16) {
        let [port] = free_ports();
        let folder = self.folder.path().join("pooler");
        fs::create_dir(&folder).expect("a folder");
        let (dir, parent) = (folder.display(), self.folder.path().display());
        let config = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\npool_mode = transaction\nauth_type = scram-sha-256\nauth_file = {dir}/users\n\
             client_tls_sslmode = require\nclient_tls_cert_file = {parent}/cert.pem\nclient_tls_key_file = {parent}/key.pem\n",
            self.port
        );
        for (name, text) in [
            ("config", config),
            ("users", format!("\"{USER}\" \"{PASSWORD}\"\n")),
        ] {
            fs::write(folder.join(name), text).expect("write a file");
        }
        let mut command = command_as_postgres(Path::new("/usr/sbin/pgbouncer"));
        command.arg(folder.join("config"));
        (ExternalProcess::start(&command, &folder, port), port)
    }

    /// Starts MariaDB with these tables.
    pub(crate) fn mariadb(sql: &str) -> Self {
        let (folder, [port]) = (create_tls_folder(), free_ports());
        let path = |name: &str| format!("{}", folder.path().join(name).display());
        let user: &[&str] = if rustix::process::geteuid().is_root() {
            &["--user=root"]
        } else {
            &[]
        };
        let mut init = Command::new("mariadb-install-db");
        init.args([
            "--no-defaults",
            "--skip-test-db",
            "--auth-root-authentication-method=normal",
        ])
        .arg(format!("--datadir={}", path("data")))
        // A starting server deletes all temporary tables in this folder, even those of another server.
        .arg(format!("--tmpdir={}", path("")))
        .args(user);
        assert_success(
            init.output()
                .expect("MariaDB is installed (run `.ci/install-tools test`)"),
        );
        let quoted = PASSWORD.replace('\'', "''");
        let script = format!(
            "CREATE DATABASE hr;\nUSE hr;\n\
             CREATE USER {USER}@'%' IDENTIFIED BY '{quoted}' REQUIRE SSL;\nGRANT SELECT ON hr.* TO {USER}@'%';\n{sql}"
        );
        fs::write(folder.path().join("sql"), script).expect("write a file");
        let mut command = Command::new("mariadbd");
        command
            .args(["--no-defaults", "--bind-address=127.0.0.1"])
            .arg(format!("--port={port}"))
            .args(user);
        for (option, file) in [
            ("datadir", "data"),
            ("tmpdir", ""),
            ("socket", "socket"),
            ("pid-file", "pid"),
            ("init-file", "sql"),
            ("ssl-cert", "cert.pem"),
            ("ssl-key", "key.pem"),
        ] {
            command.arg(format!("--{option}={}", path(file)));
        }
        Self {
            process: ExternalProcess::start(&command, folder.path(), port),
            port,
            folder,
        }
    }
}

/// Runs `program` as the user `postgres` if necessary, because PostgreSQL refuses to run as root.
fn command_as_postgres(program: &Path) -> Command {
    if !rustix::process::geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args([
            "--reuid=postgres",
            "--regid=postgres",
            "--clear-groups",
            "--",
        ])
        .arg(program);
    command
}

/// Creates a folder with a certificate for `localhost`, its key and CA, and the password file.
fn create_tls_folder() -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate().expect("generate a key");
    let ca_pem = ca.self_signed(&ca_key).expect("sign the certificate").pem();
    let issuer = Issuer::new(ca, ca_key);
    let key = KeyPair::generate().expect("generate a key");
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("valid host name");
    let certificate = params
        .signed_by(&key, &issuer)
        .expect("sign the certificate");
    for (name, text) in [
        ("ca.pem", ca_pem),
        ("cert.pem", certificate.pem()),
        ("key.pem", key.serialize_pem()),
        ("password", PASSWORD.to_owned()),
    ] {
        write_private(&folder.path().join(name), &text);
    }
    folder
}

fn write_private(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    fs::write(path, text).expect("write a file");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("set permissions");
}

fn assert_success(output: Output) {
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{text}");
}
