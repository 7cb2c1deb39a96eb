//! Task of a registry: the search for carriers, the timer, notices of lost pushes, and the end.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_wire::http::EndSessionBody;

use super::dial::Dialer;
use super::hub::Hub;
use super::seeker::Seeker;
use crate::apis::encoded;
use crate::{Client, Error, random};

/// Time at the close for the open pushes, and for each attempt to end the session.
const END_WITHIN: Duration = Duration::from_secs(2);

/// Time at the close for the last notices, and for the close frames of the application.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Pause after a notice has failed.
const NOTICE_PAUSE: Duration = Duration::from_millis(500);

/// Status of a session that is over.
const GONE: u16 = 410;

/// Keeps the session until the registry is closed, and then ends it.
pub(super) async fn run(hub: Arc<Hub>, dialer: Dialer, client: Client, lease: Duration) {
    let seeker = Seeker::new(Arc::clone(&hub), dialer, lease);
    tokio::select! {
        () = seeker.run() => {}
        () = hub.keep_time() => {}
        () = report_losses(&hub, &client) => {}
        () = end_when_closed(&hub, &client) => {}
    }
}

async fn report_losses(hub: &Hub, client: &Client) {
    loop {
        hub.until(|signals| signals.has_untold_losses).await;
        let notice = hub.update(|state| state.losses.take_notice());

        match client.request("POST", "/v1/push:missed", &notice).await {
            Ok(_) => hub.update(|state| state.losses.end_notice(None)),
            Err(refusal @ Error::Refused { .. }) => {
                log_untold(hub, &refusal.to_string());
                hub.update(|state| state.losses.end_notice(None));
            }
            Err(_) => {
                hub.update(|state| state.losses.end_notice(Some(notice)));
                Deadline::after(random::jittered(NOTICE_PAUSE))
                    .passed()
                    .await;
            }
        }
    }
}

fn log_untold(hub: &Hub, why: &str) {
    let line = format!("the receivers of lost pushes get no notice: {why}");
    hub.update(|state| state.log.refusal("notice", line, state.now));
}

async fn end_when_closed(hub: &Hub, client: &Client) {
    hub.until(|signals| signals.is_closed).await;
    // The timer gives these names up after half a lease.
    hub.until(|signals| !signals.has_finishing_names).await;

    // The pushes that are still open afterwards count as lost.
    let flushed = hub.until(|signals| signals.is_flushed);
    let _ = Deadline::after(END_WITHIN).limit(flushed).await;
    end_session(hub, client).await;

    let deadline = Deadline::after(LEAVE_WITHIN);
    let told = hub.until(|signals| !signals.has_untold_losses);
    if deadline.limit(told).await.is_err() {
        log_untold(hub, "the registry is closed");
    }
    let _ = deadline
        .limit(hub.until(|signals| signals.is_deserted))
        .await;
}

/// Ends the session on its stream, or else by HTTP. Otherwise its users stay online for a lease.
async fn end_session(hub: &Hub, client: &Client) {
    if let Some(response) = hub.update(|state| state.stop())
        && let Ok(Ok(Ok(()))) = Deadline::after(END_WITHIN).limit(response).await
    {
        return;
    }
    let Some((session, nonce)) = hub.update(|state| state.live_session()) else {
        return;
    };

    let path = format!("/v1/sessions/{}", encoded(&session));
    let body = EndSessionBody {
        nonce: Some(nonce),
        fenced: true,
    };
    let request = client.request("DELETE", &path, &body);
    let response = Deadline::after(END_WITHIN).limit(request).await;
    if !matches!(
        response,
        Ok(Ok(_) | Err(Error::Refused { status: GONE, .. }))
    ) {
        let line =
            format!("the end of the session {session} is not confirmed: it may last a lease");
        hub.update(|state| state.log.fault("end", line));
    }
}
