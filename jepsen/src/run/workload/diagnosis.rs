//! Workload `diagnosis`: the probes of `available` under lasting faults, and an operator who asks
//! every process for its diagnosis.

use std::time::Duration;

use futures_util::future::{join, join_all};
use serde_json::{Value, json};

use super::available;
use super::definition::{Course, Workload};
use crate::check::diagnosis::{self, DIAGNOSE};
use crate::history::Outcome;
use crate::limits::Tolerance;
use crate::run::client::{Service, pause};
use crate::run::cluster::Host;
use crate::run::context::Context;

/// Clients that fail for long have a finding, and a quiet cluster has none.
pub(crate) const DIAGNOSIS: Workload = Workload {
    name: "diagnosis",
    about: "probes each process under lasting faults, and compares failures with the diagnosis",
    proves: &["I3"],
    plan: |plan| {
        plan.tolerance = Tolerance::Nothing;
        plan.lasting_faults = true;
    },
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |_| Box::pin(async {}),
    },
    checkers: &[diagnosis::check],
};

/// Pause between two diagnoses at one process.
const EVERY: Duration = Duration::from_secs(1);

/// Longest wait for a diagnosis, as in the command line.
const WITHIN: Duration = Duration::from_secs(15);

async fn act(context: Context) {
    let hosts = context
        .addresses
        .nodes
        .iter()
        .chain(&context.addresses.gateways);
    let operators = join_all(hosts.map(|host| diagnose(&context, host)));
    join(available::act(context.clone()), operators).await;
}

async fn diagnose(context: &Context, host: &Host) {
    let service = Service::of(context, [host.api.clone()]);
    let url = format!("{}/v1/diagnosis", host.api);
    let mut client = context.recorder.client();

    while !*context.stop.borrow() {
        let read = async {
            match service.get(&url, WITHIN).await {
                Ok(reply) => Outcome::Ok(findings(&reply.body)),
                Err(failure) => failure.of_read(),
            }
        };
        client
            .perform((DIAGNOSE, &host.name), Value::Null, WITHIN, read)
            .await;
        pause(EVERY, &context.stop).await;
    }
}

/// Kind of each finding, followed by its name if it has one.
fn findings(diagnosis: &Value) -> Value {
    let findings = diagnosis["findings"].as_array().into_iter().flatten();
    let described = findings.map(|finding| {
        let words = [&finding["kind"], &finding["name"]];
        Vec::from_iter(words.into_iter().filter_map(Value::as_str)).join(" ")
    });
    json!(Vec::from_iter(described))
}
