//! Snapshot at the start of a watch. It has the sessions; a [load](super::load) brings the rest.

use std::sync::Arc;

use switchboard_directory::Directory;
use switchboard_wire::peer::WatchFrame;

use crate::log::url_cipher::UrlCipher;

/// First frame of a snapshot: sessions and drained gateways.
pub(crate) fn sessions(frozen: &Directory, urls: &UrlCipher) -> WatchFrame {
    let sessions = frozen
        .sessions()
        .map(|live| (live.epoch, urls.plain_session(live.session)))
        .collect();
    let drains = frozen
        .drains()
        .map(|(gateway, mark)| (Arc::clone(gateway), mark.clone()))
        .collect();

    WatchFrame::SnapshotSessions {
        sessions,
        drains,
        reserved: None,
    }
}

/// Attachments of the sessions, if there are any.
pub(crate) fn attachments(frozen: &Directory) -> Option<WatchFrame> {
    let all: Vec<_> = frozen
        .attachments()
        .map(|(epoch, attachment)| (epoch, Arc::clone(attachment)))
        .collect();
    (!all.is_empty()).then_some(WatchFrame::SnapshotAttachments(all))
}
