//! Filter for topics in the gateway. A node of 0.4.0 ignores the parameter `topic`, and would show
//! the reader events that its key may not reach.

use std::time::Duration;

use serde::Deserialize;
use switchboard_api::FeedItem;
use switchboard_directory::Revision;
use switchboard_directory::pattern::Pattern;
use tokio::time::Instant;

/// Interval of progress lines among hidden lines. The node sends none while it has other lines.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Filter of one feed.
pub(super) struct TopicFilter {
    pattern: Pattern,
    /// Time of the latest line that the reader got.
    last_line_at: Instant,
    /// Revision of that line's mark.
    last_line_revision: Revision,
}

/// Fields of a line that the filter reads.
#[derive(Deserialize)]
struct Line {
    /// `None` in a progress line.
    n: Option<u32>,
    topic: Option<String>,
}

impl TopicFilter {
    /// Filter of a feed that starts at a mark with this revision.
    pub(super) fn new(pattern: Pattern, from: Revision) -> Self {
        Self {
            pattern,
            last_line_at: Instant::now(),
            last_line_revision: from,
        }
    }

    /// Returns the item, a progress line in its place, or nothing.
    pub(super) fn pass(&mut self, item: FeedItem) -> Option<FeedItem> {
        let item = if self.admits(&item) {
            item
        } else {
            self.progress_before(item.mark.0)?
        };

        self.last_line_at = Instant::now();
        self.last_line_revision = item.mark.0;
        Some(item)
    }

    fn admits(&self, item: &FeedItem) -> bool {
        let Ok(Line { n, topic }) = serde_json::from_slice(&item.json) else {
            return false;
        };
        n.is_none() || topic.is_some_and(|topic| self.pattern.fits(&topic))
    }

    /// Progress line for everything before a revision, if one is due and does not lead back.
    fn progress_before(&self, hidden: Revision) -> Option<FeedItem> {
        if hidden <= self.last_line_revision || self.last_line_at.elapsed() < PROGRESS_EVERY {
            return None;
        }

        let revision = hidden - 1;
        Some(FeedItem {
            mark: (revision, None),
            resume: None,
            json: format!(r#"{{"revision":{revision},"type":"progress"}}"#).into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lines_of_other_topics_are_hidden_and_progress_never_leads_back() {
        let mut filter = TopicFilter::new(Pattern::new("room:*"), 8);
        let mut pass = |revision: Revision, n: Option<u32>, topic: Option<&str>| {
            let item = FeedItem {
                mark: (revision, n),
                resume: None,
                json: json!({ "n": n, "topic": topic }).to_string().into(),
            };
            filter.pass(item).map(|item| item.mark)
        };

        assert_eq!(pass(9, Some(0), None), None);
        assert_eq!(pass(9, Some(1), Some("room:\"7")), Some((9, Some(1))));

        tokio::time::advance(PROGRESS_EVERY).await;
        assert_eq!(pass(9, Some(2), Some("hall")), None);
        assert_eq!(pass(12, Some(0), Some("hall")), Some((11, None)));
        assert_eq!(pass(13, Some(0), Some("hall")), None);
        assert_eq!(pass(14, None, None), Some((14, None)));
    }
}
