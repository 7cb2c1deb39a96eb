//! Marks: positions in a feed of changes as text, for readers that resume.
//!
//! `910` is the position after a whole revision, and `910.3` the one after its line 3. Feeds with a
//! grace period for `user.offline` add a second mark for pending offline users. `910.3~880.0` is
//! the position after 910.3, but users who left after 880.0 are still pending. `910.3~` is the
//! position after 910.3 without pending users.

use switchboard_directory::{FeedPlace, Revision};

use crate::Error;

/// Position after a line of a revision, or after the whole revision.
pub type Mark = (Revision, Option<u32>);

/// Separator between a mark and the one after which offline users are pending.
const SEPARATOR: char = '~';

/// Formats a mark.
pub fn text(mark: Mark) -> String {
    match mark {
        (revision, Some(n)) => format!("{revision}.{n}"),
        (revision, None) => revision.to_string(),
    }
}

/// Formats a mark of a feed with a grace period. `settled` is the mark after which offline users
/// are pending, if there are any.
pub fn text_with_absences(mark: Mark, settled: Option<Mark>) -> String {
    let settled = settled.filter(|settled| FeedPlace::after(*settled) < FeedPlace::after(mark));
    format!(
        "{}{SEPARATOR}{}",
        text(mark),
        settled.map(text).unwrap_or_default()
    )
}

/// Parses a mark, and the one after which offline users are pending if the text contains it.
pub fn read(text: &str) -> Option<(Mark, Option<Mark>)> {
    let Some((mark, settled)) = text.split_once(SEPARATOR) else {
        return Some((plain(text)?, None));
    };

    let mark = plain(mark)?;
    let settled = if settled.is_empty() {
        mark
    } else {
        plain(settled)?
    };
    Some((mark, Some(settled)))
}

fn plain(text: &str) -> Option<Mark> {
    match text.split_once('.') {
        Some((revision, n)) => Some((revision.parse().ok()?, Some(n.parse().ok()?))),
        None => Some((text.parse().ok()?, None)),
    }
}

/// Like [`read`], for the parameter `name`.
pub(super) fn parse(name: &str, text: &str) -> Result<(Mark, Option<Mark>), Error> {
    let why = || {
        Error::bad_request(format!(
            "{name}: {text:?} is not of the form <revision> or <revision>.<n>"
        ))
    };
    read(text).ok_or_else(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_as_it_is_written() {
        for mark in [(910, Some(3)), (910, None)] {
            assert_eq!(read(&text(mark)), Some((mark, None)));
            for settled in [(880, Some(0)), (909, None)] {
                assert_eq!(
                    read(&text_with_absences(mark, Some(settled))),
                    Some((mark, Some(settled)))
                );
            }
            assert_eq!(
                read(&text_with_absences(mark, None)),
                Some((mark, Some(mark)))
            );
        }
        assert_eq!(
            text_with_absences((910, Some(3)), Some((880, Some(0)))),
            "910.3~880.0"
        );
        assert_eq!(
            text_with_absences((910, Some(3)), Some((910, Some(3)))),
            "910.3~"
        );
        for bad in ["", "x", "1.", ".1", "~", "1~x", "1~2~3", "-1"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
