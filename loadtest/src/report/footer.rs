//! The last lines that every command prints: ratios, missed targets and the final status.

use std::fmt::Write as _;

use crate::run::{RATIO_PREFIX, RunCompletion, RunRecord, SHORTFALL_PREFIX};

/// Renders the footer. The status of an interrupted run always differs from that of a complete one.
pub fn render_footer(run: &RunRecord) -> String {
    let mut text = String::new();
    for figure in &run.figures {
        if figure.note.starts_with(RATIO_PREFIX) {
            let _ = writeln!(text, "{}: {} {}", figure.name, figure.value, figure.note);
        }
    }
    for note in run
        .notes
        .iter()
        .filter(|note| note.starts_with(SHORTFALL_PREFIX))
    {
        let _ = writeln!(text, "{note}");
    }
    text.push_str(status_line(run));
    text.push('\n');
    text
}

fn status_line(run: &RunRecord) -> &'static str {
    match (run.ended, run.verdict.passed()) {
        (RunCompletion::Interrupted, true) => "interrupted: nothing was wrong in the part that ran",
        (RunCompletion::Interrupted, false) => {
            "FAILED, interrupted: the figures are of the part that ran"
        }
        (RunCompletion::Complete, false) => "FAILED",
        (RunCompletion::Complete, true) if run.verdict.verified == 0 => "no response was checked",
        (RunCompletion::Complete, true) => "passed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::RunEnvironment;
    use crate::run::RunKind;

    #[test]
    fn only_a_complete_correct_run_passes() {
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        assert_eq!(render_footer(&run), "no response was checked\n");
        run.verdict.verified = 1;
        assert_eq!(render_footer(&run), "passed\n");
        run.ended = RunCompletion::Interrupted;
        assert!(render_footer(&run).starts_with("interrupted: "));
        run.verdict.wrong = 1;
        assert!(render_footer(&run).starts_with("FAILED, interrupted: "));
        run.ended = RunCompletion::Complete;
        assert_eq!(render_footer(&run), "FAILED\n");
    }

    #[test]
    fn ratios_and_shortfalls_precede_the_status() {
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        run.add_figure_with_note("share", 2.0, "1/s", "ratio 0.500")
            .add_note("something else")
            .note_shortfall("9/s of 10/s");
        run.verdict.verified = 1;
        let lines = "share: 2 ratio 0.500\nshort: 9/s of 10/s\npassed\n";
        assert_eq!(render_footer(&run), lines);
    }
}
