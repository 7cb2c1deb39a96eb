//! Step of a survey over the heads of the file.

use redb::{Error, ReadableTable};
use switchboard_wire::survey::{StreamSize, Survey, SurveyQuery};

use super::ledger::charge;
use super::records::{Raw, head_key, heads, stream_key};

/// Heads that one step looks at: a few milliseconds of work.
pub(super) const STEP_HEADS: usize = 10_000;

/// Measures the streams from the cursor on, which is the key of the first one.
pub(super) fn survey(
    table: &impl ReadableTable<Raw, Raw>,
    query: &SurveyQuery,
) -> Result<Survey, Error> {
    let mut survey = Survey::default();
    let from = head_key(query.cursor.as_deref().unwrap_or_default());

    for (count, found) in heads(table, &query.prefix, &from)?.enumerate() {
        let (name, head) = found?;
        let key = stream_key(&name).to_owned();
        if count == STEP_HEADS {
            survey.next = Some(key);
            break;
        }

        let size = StreamSize {
            key,
            messages: head.count,
            bytes: charge(&name, &head),
        };
        survey.add(size, query.count_max);
    }
    Ok(survey)
}
