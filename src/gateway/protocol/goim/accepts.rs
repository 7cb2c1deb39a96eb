//! Operations that a client wants to receive.

/// Largest number of operations of one client. An application has some tens of them.
const ACCEPTS_MAX: usize = 4096;

/// Operations that a client wants to receive, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Accepts(Vec<i32>);

/// The client has asked for too many operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a client accepts at most {ACCEPTS_MAX} operations")]
pub(super) struct TooManyOperations;

impl Accepts {
    pub(super) fn contains(&self, operation: i32) -> bool {
        self.0.binary_search(&operation).is_ok()
    }

    pub(super) fn add(&mut self, operations: &[i32]) -> Result<(), TooManyOperations> {
        self.0.extend_from_slice(operations);
        self.0.sort_unstable();
        self.0.dedup();

        if self.0.len() > ACCEPTS_MAX {
            Err(TooManyOperations)
        } else {
            Ok(())
        }
    }

    pub(super) fn remove(&mut self, operations: &[i32]) {
        self.0.retain(|operation| !operations.contains(operation));
    }
}

/// Reads a list such as `1001,1002`. An unreadable one is empty, so that it changes nothing.
pub(super) fn read_list(body: &[u8]) -> Vec<i32> {
    let text = std::str::from_utf8(body).unwrap_or_default();
    text.split(',')
        .map(|number| number.trim().parse())
        .collect::<Result<_, _>>()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;

    #[test]
    fn a_list_changes_the_operations_or_nothing() {
        let mut accepts = Accepts::default();
        for list in [
            "1002,1001",
            "1001",
            "",
            "1003,x",
            "1003,",
            "1,99999999999",
            "\u{b2}",
        ] {
            accepts.add(&read_list(list.as_bytes())).unwrap();
        }
        assert_eq!(accepts, Accepts(vec![1001, 1002]));
        accepts.remove(&read_list(b" 1001, 7"));
        assert!(!accepts.contains(1001) && accepts.contains(1002));
        let mut all = String::new();
        for number in 0..5000 {
            write!(all, "{number},").unwrap();
        }
        assert_eq!(
            accepts.add(&read_list(all.trim_end_matches(',').as_bytes())),
            Err(TooManyOperations)
        );
    }
}
