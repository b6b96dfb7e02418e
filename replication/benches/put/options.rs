//! The command-line options that follow `--bench put --`.

use std::path::PathBuf;
use std::str::FromStr;

const USAGE: &str = "options: --folder DIR  --rounds 3  --millis 2000  --in-flight 1,4,16,64  --sessions 1000000  \
                     --only put|bootstrap  --without-redis";

/// The options of one run.
pub(crate) struct BenchOptions {
    /// Folder for the files of the processes.
    pub(crate) folder: PathBuf,
    /// How often each system is measured.
    pub(crate) rounds: usize,
    /// The duration of one measurement.
    pub(crate) millis: u64,
    /// The concurrency levels to measure.
    pub(crate) in_flight: Vec<usize>,
    /// Number of sessions that the third process fetches.
    pub(crate) sessions: u64,
    pub(crate) puts: bool,
    pub(crate) bootstrap: bool,
    pub(crate) redis: bool,
}

impl BenchOptions {
    /// Panics with the usage text on an unknown option.
    pub(crate) fn parse(args: &[String]) -> Self {
        let mut options = Self {
            folder: std::env::temp_dir().join(format!("castor-put.{}", std::process::id())),
            rounds: 3,
            millis: 2_000,
            in_flight: vec![1, 4, 16, 64],
            sessions: 1_000_000,
            puts: true,
            bootstrap: true,
            redis: true,
        };
        let mut remaining = args.iter().map(String::as_str);
        while let Some(arg) = remaining.next() {
            let mut value = || remaining.next().expect(USAGE);
            match arg {
                "--folder" => options.folder = value().into(),
                "--rounds" => options.rounds = parse_number(value()),
                "--millis" => options.millis = parse_number(value()),
                "--sessions" => options.sessions = parse_number(value()),
                "--in-flight" => options.in_flight = value().split(',').map(parse_number).collect(),
                "--without-redis" => options.redis = false,
                "--only" => match value() {
                    "put" => options.bootstrap = false,
                    "bootstrap" => options.puts = false,
                    other => panic!("--only {other}: {USAGE}"),
                },
                // Cargo adds this one.
                "--bench" => {}
                other => panic!("{other}: {USAGE}"),
            }
        }
        options
    }
}

fn parse_number<T: FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text}: {USAGE}"))
}
