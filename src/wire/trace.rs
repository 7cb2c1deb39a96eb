//! Trace context of a request: its id, and the values `traceparent` and `tracestate` of W3C Trace
//! Context. Switchboard records no spans, so it passes valid values on, and ignores others.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Maximum length of a request id from a caller.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// Length of a `traceparent` of version 00. Later versions begin with the same fields.
const PARENT_BYTES: usize = 55;

/// Maximum length of a `traceparent` of a later version.
const LATER_PARENT_BYTES_MAX: usize = 512;

/// Maximum length of a `tracestate`: the least that the specification wants to be passed on.
const STATE_BYTES_MAX: usize = 512;

/// Maximum entries of a `tracestate`.
const ENTRIES_MAX: usize = 32;

/// Length above which an entry is among the first to leave a `tracestate` that is too long.
const LONG_ENTRY_BYTES: usize = 128;

/// Maximum length of the key, and of the value, of an entry.
const PART_BYTES_MAX: usize = 256;

/// White space around values and entries.
const BLANKS: [char; 2] = [' ', '\t'];

/// Trace context. All of its texts are printable ASCII.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    request_id: Option<Arc<str>>,
    parent: Option<Arc<str>>,
    state: Option<Arc<str>>,
}

impl Trace {
    /// Reads a request id, and all values of `traceparent` and of `tracestate`. `None`, without an
    /// allocation, if nothing of them is valid.
    pub fn read<'a>(
        request_id: Option<&str>,
        parents: impl IntoIterator<Item = &'a str>,
        states: impl IntoIterator<Item = &'a str>,
    ) -> Option<Self> {
        let request_id = request_id
            .filter(|id| is_request_id(id.as_bytes()))
            .map(Arc::from);

        let mut parents = parents.into_iter();
        // Several values do not say which one is the parent.
        let parent = parents
            .next()
            .filter(|_| parents.next().is_none())
            .and_then(read_parent);
        let state = parent.as_ref().and_then(|_| read_state(states));

        (request_id.is_some() || parent.is_some()).then_some(Self {
            request_id,
            parent,
            state,
        })
    }

    /// Gives the context this request id, unless it has one.
    #[must_use]
    pub fn or_request_id(self, id: &str) -> Self {
        Self {
            request_id: self.request_id.or_else(|| Some(id.into())),
            ..self
        }
    }

    /// Replaces `traceparent` and `tracestate` by those of `other`.
    #[must_use]
    pub fn with_parent_of(self, other: &Self) -> Self {
        Self {
            request_id: self.request_id,
            ..other.clone()
        }
    }

    /// Value of `X-Request-Id`.
    pub fn request_id(&self) -> Option<&str> {
        self.request_id.as_deref()
    }

    /// Value of `traceparent`, in version 00.
    pub fn parent(&self) -> Option<&str> {
        self.parent.as_deref()
    }

    /// Value of `tracestate`.
    pub fn state(&self) -> Option<&str> {
        self.state.as_deref()
    }

    /// Id of the whole trace: the second field of `traceparent`.
    pub fn trace_id(&self) -> Option<&str> {
        self.parent()?.split('-').nth(1)
    }

    /// Whether `traceparent` says that the caller does not record this trace.
    pub fn is_unsampled(&self) -> bool {
        self.parent()
            .and_then(|parent| parent.rsplit('-').next())
            .is_some_and(|flags| !is_sampled(flags))
    }

    /// Length of all texts, in bytes.
    pub fn bytes(&self) -> usize {
        [self.request_id(), self.parent(), self.state()]
            .into_iter()
            .flatten()
            .map(str::len)
            .sum()
    }
}

/// Whether a caller may use this request id: up to 128 visible ASCII characters.
pub fn is_request_id(id: &[u8]) -> bool {
    (1..=REQUEST_ID_BYTES_MAX).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic)
}

/// Checks a `traceparent`. A later version becomes version 00, with the one flag that all versions
/// share.
fn read_parent(text: &str) -> Option<Arc<str>> {
    let text = text.trim_matches(BLANKS);
    let (known, rest) = text.split_at_checked(PARENT_BYTES)?;

    let mut fields = known.split('-');
    let mut field = |digits: usize| {
        let is_hex = |field: &str| {
            field
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        fields
            .next()
            .filter(|field| field.len() == digits && is_hex(field))
    };
    let version = field(2)?;
    let trace_id = field(32)?;
    let parent_id = field(16)?;
    let flags = field(2)?;

    let is_zero = |id: &str| id.bytes().all(|digit| digit == b'0');
    if version == "ff" || is_zero(trace_id) || is_zero(parent_id) {
        return None;
    }
    if version == "00" {
        return rest.is_empty().then(|| known.into());
    }

    // A comma shows that a proxy has joined several headers.
    let is_extension =
        rest.starts_with('-') && !rest.contains(',') && text.len() <= LATER_PARENT_BYTES_MAX;
    let sampled = u8::from(is_sampled(flags));
    (rest.is_empty() || is_extension)
        .then(|| format!("00-{trace_id}-{parent_id}-0{sampled}").into())
}

fn is_sampled(flags: &str) -> bool {
    u8::from_str_radix(flags, 16).is_ok_and(|flags| flags & 1 == 1)
}

/// Joins the valid entries of all values, in order and within the limits. Of entries with the same
/// key, the first is the newest.
fn read_state<'a>(values: impl IntoIterator<Item = &'a str>) -> Option<Arc<str>> {
    let mut entries = Vec::new();
    let mut keys = Vec::new();
    for entry in values.into_iter().flat_map(|value| value.split(',')) {
        let entry = entry.trim_matches(BLANKS);
        if let Some(key) = key_of(entry)
            && keys.len() < ENTRIES_MAX
            && !keys.contains(&key)
        {
            keys.push(key);
            entries.push(entry);
        }
    }

    // Each entry but the last has a comma.
    while entries.iter().map(|entry| entry.len() + 1).sum::<usize>() > STATE_BYTES_MAX + 1 {
        let long = entries
            .iter()
            .rposition(|entry| entry.len() > LONG_ENTRY_BYTES);
        entries.remove(long.unwrap_or(entries.len() - 1));
    }

    (!entries.is_empty()).then(|| entries.join(",").into())
}

/// Key of a valid entry of `tracestate`.
fn key_of(entry: &str) -> Option<&str> {
    let (key, value) = entry.split_once('=')?;
    let is_start = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_key =
        key.starts_with(is_start) && key.chars().all(|c| is_start(c) || "_-*/@".contains(c));
    let is_value = !value.is_empty()
        && value
            .bytes()
            .all(|byte| matches!(byte, b' '..=b'~') && byte != b'=');

    (is_key && is_value && key.len().max(value.len()) <= PART_BYTES_MAX).then_some(key)
}
