//! Current problems of servers, as `status` and `servers` print them.

use switchboard_wire::http::{FindingLevel, ServerFinding};

use crate::cli::{CommandError, print};

/// Findings that are printed. The worst come first.
const SHOWN_MAX: usize = 10;

/// Word that introduces a finding.
pub(in crate::cli) fn label(finding: &ServerFinding) -> &'static str {
    match finding.level {
        FindingLevel::Bad => "problem",
        FindingLevel::Warn => "warning",
    }
}

/// Prints a paragraph for each finding.
pub(in crate::cli) fn show(findings: &[ServerFinding]) -> Result<(), CommandError> {
    for finding in findings.iter().take(SHOWN_MAX) {
        print::line(b"")?;
        print::sentence(&format!("{}: {}", label(finding), finding.title))?;
        print::sentence(&format!("  {}", finding.text))?;
        print::sentence(&format!("  next step: {}", finding.remedy))?;
    }

    if findings.len() > SHOWN_MAX {
        print::note(&format!("-o json shows all {} findings", findings.len()));
    }
    Ok(())
}
