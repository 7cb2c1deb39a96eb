//! Surveys of a message store: its largest streams, and the room that each app takes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Request for one step of a survey. A step looks at a bounded number of streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyQuery {
    /// Start of the keys of the wanted streams.
    pub prefix: String,
    /// Maximum length of [`Survey::largest`].
    pub count_max: u32,
    /// [`Survey::next`] of the step before.
    pub cursor: Option<String>,
}

/// Size of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSize {
    /// Key of the stream.
    pub key: String,
    /// Number of its messages.
    pub messages: u64,
    /// Room that it takes with all its records.
    pub bytes: u64,
}

/// Size of the streams of an app.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppSize {
    /// Number of streams, also of those without messages.
    pub streams: u64,
    /// Number of their messages.
    pub messages: u64,
    /// Room that they take.
    pub bytes: u64,
}

impl AppSize {
    /// Adds other streams.
    pub fn add(&mut self, other: Self) {
        self.streams += other.streams;
        self.messages += other.messages;
        self.bytes += other.bytes;
    }
}

/// Result of one or more steps of a survey.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// Sums by the [`app_part`] of the keys.
    pub apps: BTreeMap<String, AppSize>,
    /// Largest streams, in falling order.
    pub largest: Vec<StreamSize>,
    /// Cursor of the next step; `None` after the last one.
    pub next: Option<String>,
}

/// Start that the keys of all streams of an app share, without the colon after it.
pub fn app_part(key: &str) -> &str {
    key.split_once(':').map_or("", |(app, _)| app)
}

impl Survey {
    /// Counts a stream, and lists it if it is among the `count_max` largest.
    pub fn add(&mut self, stream: StreamSize, count_max: u32) {
        let size = AppSize {
            streams: 1,
            messages: stream.messages,
            bytes: stream.bytes,
        };
        self.apps
            .entry(app_part(&stream.key).to_owned())
            .or_default()
            .add(size);

        self.rank(stream, count_max);
    }

    /// Adds the next step.
    pub fn merge(&mut self, step: Self, count_max: u32) {
        for (app, size) in step.apps {
            self.apps.entry(app).or_default().add(size);
        }
        for stream in step.largest {
            self.rank(stream, count_max);
        }
        self.next = step.next;
    }

    fn rank(&mut self, stream: StreamSize, count_max: u32) {
        let wanted = (Reverse(stream.bytes), &stream.key);
        let found = self
            .largest
            .binary_search_by(|other| (Reverse(other.bytes), &other.key).cmp(&wanted));
        if let Err(place) = found {
            self.largest.insert(place, stream);
            self.largest.truncate(count_max as usize);
        }
    }
}
