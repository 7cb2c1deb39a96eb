//! Current problems, as `status` and `servers` print them.

use switchboard_api::diagnosis::Finding;
use switchboard_wire::http::FindingLevel;

use super::{CommandError, print};

/// Findings that are printed. The worst come first.
const SHOWN_MAX: usize = 10;

/// Word that introduces a finding.
pub(super) fn label(finding: &Finding) -> &'static str {
    match finding.level {
        FindingLevel::Bad => "problem",
        FindingLevel::Warn => "warning",
    }
}

/// Prints a paragraph for each finding.
pub(super) fn show(findings: &[Finding]) -> Result<(), CommandError> {
    for finding in findings.iter().take(SHOWN_MAX) {
        print::line(b"")?;
        print::sentence(&format!("{}: {}", label(finding), finding.title))?;
        if !finding.text.is_empty() {
            print::sentence(&format!("  {}", finding.text))?;
        }
        if !finding.remedy.is_empty() {
            print::sentence(&format!("  next step: {}", finding.remedy))?;
        }
    }

    if findings.len() > SHOWN_MAX {
        print::note(&format!("-o json shows all {} findings", findings.len()));
    }
    Ok(())
}
