//! Findings about clients that gateways refuse. The name in a refused token proves nothing, so
//! gateways only count refusals by their reasons.

use std::collections::BTreeMap;

use switchboard_wire::process_report::{ProcessReport, RefusedClients};

use super::facts::Facts;
use super::finding::{Finding, NO_NEW_CLIENTS, Subject};
use super::phrases::{counted, duration, listed};

/// Kind of these findings.
pub(super) const CLIENTS_REFUSED: &str = "clients_refused";

/// Refusals in a minute from which a gateway that welcomes fewer clients has a finding.
const REFUSALS_MIN: u64 = 5;

/// The same for the [`EVERYDAY`] reasons.
const EVERYDAY_REFUSALS_MIN: u64 = 20;

/// Reasons that strangers and sleeping devices cause in a healthy cluster, too.
const EVERYDAY: [&str; 7] = [
    "missing",
    "malformed",
    "too_large",
    "expired",
    "revoked",
    "unauthorized",
    "forbidden",
];

/// Reasons that lie with the gateway or its services, whoever the clients are.
const OF_GATEWAY: [&str; 5] = [
    "no_keys",
    "no_answer",
    "overloaded",
    "gateway_full",
    "not_registered",
];

/// Cause in a few words, and the remedy.
type Explanation = (&'static str, &'static str);

fn explain(reason: &str) -> Explanation {
    match reason {
        "signature" | "unknown_key" | "algorithm" => (
            "the signature of their tokens is wrong",
            "Give the gateways the secret or key with which your service signs. `switchboard token \
             verify` checks a token.",
        ),
        "expired" | "not_yet_valid" => (
            "their tokens have expired, or are not valid yet",
            "Check that clients fetch a new token for each connect, and compare the clocks of the \
             issuer and the gateways.",
        ),
        "audience" | "issuer" | "claim" | "other_user" => (
            "the claims of their tokens don’t fit",
            "Compare a token with --client-token-audience, --client-token-issuer and \
             --client-token-user-claim. `switchboard token verify` shows its claims.",
        ),
        "missing" | "malformed" | "too_large" => (
            "they bring no usable token",
            "If these are your clients, check that they send a token, and that each proxy passes it on.",
        ),
        "revoked" => (
            "their users were logged out",
            "Check that new tokens have the claim `iat`, and that clients fetch a new one.",
        ),
        "not_configured" => (
            "they bring tokens, and the gateway has no key to check them",
            "Start the gateway with --client-token-hmac-secret-file, or another source of keys.",
        ),
        "no_keys" => (
            "the key set for tokens is not loaded",
            "Read the log of the gateway, and check that it reaches --client-token-jwks-url.",
        ),
        "no_answer" | "overloaded" => (
            "the authorization service gives no decision",
            "Check that the service at --connect-url runs, and answers in time.",
        ),
        "unauthorized" | "forbidden" => (
            "the authorization service refuses them",
            "Read the log of the service at --connect-url.",
        ),
        "origin" => (
            "their web pages have an origin that is not allowed",
            "Add the origin to --client-allowed-origins. The log of the gateway names it.",
        ),
        "app" => (
            "their app does not exist, is disabled, or does not admit them",
            "Compare the app or key of the clients with `switchboard apps list`.",
        ),
        "address_full" => (
            "too many connections come from one address",
            "Behind a load balancer, name it in --trusted-proxies. Otherwise raise \
             --connections-per-address-max.",
        ),
        "gateway_full" => (
            "the gateway is full",
            "Start another gateway, or raise --connections-max and the limit of open files.",
        ),
        "not_registered" => (
            "the directory does not register them in time",
            "Look at the findings about directory nodes, and at the load of their disks.",
        ),
        _ => ("see the log of the gateway", ""),
    }
}

/// Most frequent reason of a gateway that refuses more clients than it welcomes.
fn main_reason(report: &ProcessReport) -> Option<&RefusedClients> {
    // A client for whom the authorization service gives no decision counts as not registered, too.
    let rank = |it: &&RefusedClients| (it.count, it.reason != "not_registered");
    let main = report.refused.iter().max_by_key(rank)?;

    let enough = if EVERYDAY.contains(&&*main.reason) {
        EVERYDAY_REFUSALS_MIN
    } else {
        REFUSALS_MIN
    };
    (main.count >= enough && main.count > report.welcomed.unwrap_or(0)).then_some(main)
}

/// Gateways that refuse most clients for one cause.
#[derive(Default)]
struct Lockout<'f> {
    gateways: Vec<&'f str>,
    refused: u64,
    welcomed: u64,
    is_everyday: bool,
    /// Whether more than a few devices are refused.
    is_widespread: bool,
}

/// A gateway that does not know the addresses has refused clients before it looked at them.
fn is_widespread(refused: &RefusedClients) -> bool {
    let has_many = refused.addresses == 0 || refused.addresses >= RefusedClients::ADDRESSES_MAX;
    OF_GATEWAY.contains(&&*refused.reason) || (has_many && refused.reason != "address_full")
}

/// One finding for each cause, whatever the number of gateways.
pub(super) fn of(facts: &Facts) -> Vec<Finding> {
    let mut lockouts = BTreeMap::<Explanation, Lockout<'_>>::new();
    for (process, report) in facts.processes.reports() {
        let Some(main) = main_reason(report) else {
            continue;
        };

        let lockout = lockouts.entry(explain(&main.reason)).or_default();
        lockout.gateways.push(&process.id);
        lockout.refused += main.count;
        lockout.welcomed += report.welcomed.unwrap_or(0);
        lockout.is_everyday = EVERYDAY.contains(&&*main.reason);
        lockout.is_widespread |= is_widespread(main);
    }

    let reports = facts.processes.reports();
    let welcomed = reports.filter_map(|(_, report)| report.welcomed).sum();
    let lockouts = lockouts.into_iter();
    lockouts
        .filter(|(_, lockout)| lockout.is_widespread || welcomed == 0)
        .map(|(why, lockout)| lockout.finding(why, welcomed))
        .collect()
}

/// Finding about hosts that share no secret for tokens with the largest group of hosts.
pub(super) fn other_secrets(facts: &Facts) -> Option<Finding> {
    let differing = |from: &ProcessReport| -> Vec<&str> {
        let reports = facts.processes.reports();
        let others = reports.filter(|(_, it)| it.has_other_secrets_than(&from.token_secrets));
        others.map(|(process, _)| process.id.as_str()).collect()
    };
    let views = facts.processes.reports().map(|(_, it)| differing(it));
    let odd = views.filter(|odd| !odd.is_empty()).min_by_key(Vec::len)?;

    let title = "The hosts have different secrets for tokens";
    let finding = Finding::new(Subject::Clients, "token_secrets_differ", title)
        .text(format!(
            "A token for the others is refused at {}.",
            listed(odd.into_iter())
        ))
        .remedy("Give all hosts the same --client-token-hmac-secret-file.");
    Some(finding.effect("Some new clients are refused"))
}

impl Lockout<'_> {
    /// `welcomed` counts the clients of all gateways.
    fn finding(self, (cause, remedy): Explanation, welcomed: u64) -> Finding {
        let title = format!("Clients are refused: {cause}");
        let finding = Finding::new(Subject::Clients, CLIENTS_REFUSED, title).remedy(remedy);
        let text = format!(
            "In the last minute, {} refused {} for this reason, and welcomed {}.",
            listed(self.gateways.into_iter()),
            counted(self.refused, "attempt"),
            counted(self.welcomed, "client"),
        );
        if !self.is_widespread {
            return finding.text(format!(
                "{text} The attempts came from one or two addresses: single devices, or a proxy \
                 that --trusted-proxies does not name."
            ));
        }

        let effect = match welcomed {
            0 if !self.is_everyday => NO_NEW_CLIENTS,
            _ if self.refused > welcomed => "Most new clients are refused",
            _ => "Some new clients are refused",
        };
        if self.is_everyday {
            finding.text(text).effect(effect)
        } else {
            finding.text(text).bad(effect)
        }
    }
}

/// Latest refusal of any client, which may explain why a user is not known.
#[derive(Debug)]
pub(super) struct LatestRefusal {
    /// Sentences with the cause and the remedy.
    pub(super) advice: String,
    /// Whether gateways have welcomed any client in the last minute.
    pub(super) is_beside_welcomes: bool,
}

impl LatestRefusal {
    pub(super) fn of(facts: &Facts) -> Option<Self> {
        let reports = || facts.processes.reports().map(|(_, report)| report);
        let all = reports().flat_map(|report| &report.refused);
        let latest = all.min_by_key(|it| (EVERYDAY.contains(&&*it.reason), it.age_ms))?;

        let (cause, remedy) = explain(&latest.reason);
        let age = duration(latest.age_ms);
        Some(Self {
            advice: format!(
                "Gateways have refused clients, most recently {age} ago: {cause}. Whether this \
                 user is among them is not known. {remedy}"
            ),
            is_beside_welcomes: reports().any(|report| report.welcomed > Some(0)),
        })
    }
}
