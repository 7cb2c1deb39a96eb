//! Limits of the requests of services.

use switchboard_directory::AppSettings;

/// Maximum size of a body. The signature covers its digest, so only a service can send that much.
pub(crate) const BODY_BYTES_MAX: usize = 16 << 20;

/// Maximum channels of one event.
pub(crate) const CHANNELS_MAX: usize = 100;

/// Bytes of a push besides the data of its event.
const OVERHEAD_BYTES: usize = 1024;

/// Bytes that one request of a service can put into the outbox of a client: a batch, or an event
/// for all of its channels. JSON may double the quotes in their data.
pub fn request_bytes_max(settings: &AppSettings) -> usize {
    let event = settings.event_bytes_max as usize + OVERHEAD_BYTES;
    (2 * event * settings.batch_events_max as usize)
        .min(2 * BODY_BYTES_MAX)
        .max(event * CHANNELS_MAX)
}
