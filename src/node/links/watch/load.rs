//! Load of a full replica: its position, and the pages that the watcher has asked for.

use switchboard_directory::Directory;
use switchboard_wire::pages::{LoadPosition, PackedPage, PageKind, PageRequest};

/// Size at which a page is complete. A gateway stores one in under a millisecond.
pub(super) const PAGE_BYTES: usize = 64 << 10;

/// Load in one watch.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// Start of the next page; `None` before and after a load.
    position: Option<LoadPosition>,
    /// Number of pages that the watcher waits for.
    credit: u32,
}

impl Load {
    pub(crate) fn grant(&mut self, request: PageRequest) {
        if request.start.is_some() {
            self.position = request.start;
            self.credit = 0;
        }
        self.credit = self.credit.saturating_add(request.pages);
    }

    pub(crate) fn is_due(&self) -> bool {
        self.credit > 0 && self.position.is_some()
    }

    /// Next page of about `bytes` bytes, if one is due.
    pub(crate) fn next_page(&mut self, state: &Directory, bytes: usize) -> Option<PackedPage> {
        let position = self.position.take_if(|_| self.credit > 0)?;
        self.credit -= 1;

        let mut records = Vec::with_capacity(bytes + bytes / 8);
        let (kind, more) = match position {
            LoadPosition::Connections(after) => {
                let last = state.pack_connections(after, bytes, &mut records);
                self.position = Some(match last {
                    Some(_) => LoadPosition::Connections(last),
                    None => LoadPosition::Topics(None),
                });
                (PageKind::Connections, last.is_some())
            }
            LoadPosition::Topics(after) => {
                let last = state.pack_topics(after.as_deref(), bytes, &mut records);
                self.position = last.map(|last| LoadPosition::Topics(Some(last)));
                (PageKind::Topics, self.position.is_some())
            }
        };

        Some(PackedPage {
            revision: state.revision(),
            kind,
            more,
            records: records.into(),
        })
    }
}
