//! `switchboard messages compact`: new files for the embedded store.

use bytes::Bytes;
use bytesize::ByteSize;
use switchboard_wire::http::MessageStoreCompacted;

use crate::cli::http::{ApiClient, COPY_WITHIN};
use crate::cli::{ApiOptions, CommandError, print};

/// Compacts the store, and waits for the end.
pub(super) async fn run(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?
        .post("/v1/message-store/compact", Bytes::new(), None, COPY_WITHIN)
        .await?;
    api.output.body(&answer.body)?;

    let MessageStoreCompacted {
        file_bytes_before,
        file_bytes,
    } = answer.parse("messages compact")?;
    let before = ByteSize(file_bytes_before);
    let after = ByteSize(file_bytes);
    let sentence = format!(
        "no node has deleted messages any more; the largest file had {before}, and has {after}"
    );

    if api.output.is_text() {
        print::sentence(&sentence)
    } else {
        Ok(())
    }
}
