//! Place of the findings about servers in the diagnosis. `routes/servers` makes these findings.

use switchboard_wire::http::{EndedServer, ServerEndCause};

use super::facts::Facts;
use super::finding::{Finding, MAY_BE_UNREACHED, Subject, UNCONFIRMED, UNREACHED};
use super::phrases::{processes, sentence};
use super::pushes::check_path;

/// Kinds of findings that prove that pushes don't arrive.
const CERTAIN: [&str; 4] = ["stalled", "silent", "detached", "key_revoked"];

/// Time for which a failed server that has returned is a warning, in ms.
const FAILURE_MS: u64 = 60_000;

/// Findings about servers, each with its effect.
pub(super) fn of(facts: &Facts) -> Vec<Finding> {
    match &facts.servers {
        Ok(list) => {
            let findings = list.findings.iter().map(Finding::from);
            findings.map(|it| with_effect(it, &list.ended)).collect()
        }
        Err(error) if error.is_withheld() => Vec::new(),
        Err(error) => {
            let finding = Finding::new(
                Subject::Servers,
                "unknown",
                "The state of servers is not known",
            );
            vec![finding.effect(UNCONFIRMED).text(sentence(&error.message))]
        }
    }
}

fn with_effect(finding: Finding, ended: &[EndedServer]) -> Finding {
    // If a warning outlasts its ends, a server has not returned, and may still hold clients.
    let is_fresh = |end: &EndedServer| {
        end.cause == ServerEndCause::CutOff
            && end.age_ms <= FAILURE_MS
            && finding.concerns(end.app.as_deref(), &end.group)
    };

    let effect = match &*finding.kind {
        "unknown" => UNCONFIRMED,
        kind if finding.is_bad() && CERTAIN.contains(&kind) => UNREACHED,
        _ if finding.is_bad() => MAY_BE_UNREACHED,
        "cut_off" if !ended.iter().any(is_fresh) => MAY_BE_UNREACHED,
        _ => return finding,
    };
    finding.effect(effect)
}

/// Processes that run, and report no servers. They could hide a fleet that is locked out.
pub(super) fn unreported(facts: &Facts) -> Option<Finding> {
    let list = facts.servers.as_ref().ok()?;
    let missing = facts.unexplained(&list.unknown);
    if missing.is_empty() || list.findings.iter().any(|it| it.kind == "unknown") {
        return None;
    }

    let names = processes(missing.into_iter());
    let finding = Finding::new(
        Subject::Cluster,
        "unreported",
        "Reports about servers are missing",
    )
    .effect(UNCONFIRMED)
    .text(format!(
        "No report came from {names}. Servers may be refused unseen, and a lost one may appear \
             as a gateway."
    ))
    .remedy(check_path(&names));
    Some(finding)
}
