//! State and room of the message store, as `status`, `members` and `messages store` show them.

use std::time::Duration;

use bytesize::ByteSize;
use serde_json::Value;
use switchboard_wire::http::{ErrorBody, MessageStoreReport, StoreEngine, StoreState};

use super::http::ApiClient;
use super::{CommandError, print};

/// Route of the store, in the form that needs no majority.
const PATH: &str = "/v1/message-store?consistency=cached";

/// Time limit for an answer. A process waits 2 s for a silent store.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks one API. A failure is a state of the report, because the caller has more to show.
pub(super) async fn ask(client: &ApiClient, api: &str) -> MessageStoreReport {
    let why = match client.get_at(api, PATH, ANSWER_TIMEOUT).await {
        Ok(answer) => {
            if answer.status.is_success()
                && let Ok(report) = serde_json::from_slice(&answer.body)
            {
                return report;
            }
            match serde_json::from_slice::<ErrorBody>(&answer.body) {
                Ok(body) => body.error.message,
                Err(_) => format!("the API answered {}", answer.status),
            }
        }
        Err(error) => error.to_string(),
    };

    MessageStoreReport {
        state: Some(StoreState::Unknown),
        message: Some(why),
        ..MessageStoreReport::default()
    }
}

/// Adds the report to the body of another route.
pub(super) fn added_to(body: &[u8], report: &MessageStoreReport) -> Vec<u8> {
    match serde_json::from_slice(body) {
        Ok(Value::Object(mut fields)) => {
            let report = serde_json::to_value(report).expect("a body of ours has a JSON form");
            fields.insert(String::from("message_store"), report);
            Value::Object(fields).to_string().into_bytes()
        }
        _ => body.to_vec(),
    }
}

/// Prints the store in one line, and its trouble in a second. Prints nothing without a store.
pub(super) fn show(report: &MessageStoreReport) -> Result<(), CommandError> {
    let place = match report.place.engine {
        Some(StoreEngine::Redis) => " in Redis",
        _ => "",
    };
    show_after(&format!("message store{place}"), report)
}

/// Like [`show`], with another start of the line.
pub(super) fn show_after(start: &str, report: &MessageStoreReport) -> Result<(), CommandError> {
    let Some(state) = report.state else {
        return Ok(());
    };

    let room = match (report.bytes.map(ByteSize), report.bytes_max.map(ByteSize)) {
        (Some(used), Some(max)) => format!(
            "   {used} of {max} used ({} %)",
            used.0.saturating_mul(100) / max.0.max(1)
        ),
        (Some(used), None) => format!("   {used} used, no limit"),
        (None, _) => String::new(),
    };
    let idle = if report.in_use == Some(false) {
        "   no rule needs it"
    } else {
        ""
    };

    print::sentence(&format!("{start}: {}{room}{idle}", state.name()))?;
    if let Some(message) = &report.message {
        print::sentence(&format!("  {message}"))?;
    }
    Ok(())
}
