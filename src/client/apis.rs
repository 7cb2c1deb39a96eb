//! APIs of one cluster: the order in which a request tries them, and the names in its URL.
//!
//! The SDK and the development cluster fail over in this way. The command line and the bridges send
//! their requests with a [`RawClient`].

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub use crate::http_api::{
    AnswerStream, ApiRequest, NoAnswer, NoAnswerKind, OpenAnswer, RawClient, Reply, Response,
    Transport, WATCH_SILENCE_MAX,
};

/// All characters except the unreserved ones of RFC 3986, so that any name fits into a segment of a
/// path or a value of a query.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// APIs, and the one at which the next request begins.
#[derive(Debug)]
pub struct Failover<A> {
    apis: Vec<A>,
    /// Turn of that API. It only grows while APIs fail, so that a late failure is recognized.
    first: AtomicUsize,
}

impl<A> Failover<A> {
    /// Begins with the first of these APIs.
    pub fn new(apis: Vec<A>) -> Self {
        Self {
            apis,
            first: AtomicUsize::new(0),
        }
    }

    /// All APIs, in the given order.
    pub fn all(&self) -> &[A] {
        &self.apis
    }

    /// Turn at which the next request begins.
    pub fn first(&self) -> usize {
        self.first.load(Ordering::Relaxed)
    }

    /// API of a turn. There must be at least one API.
    pub fn at(&self, turn: usize) -> &A {
        &self.apis[turn % self.apis.len()]
    }

    /// One turn for each API, from `first` on.
    pub fn turns(&self, first: usize) -> impl Iterator<Item = usize> + use<A> {
        first..first + self.apis.len()
    }

    /// Lets further requests begin at the API of this turn.
    pub fn prefer(&self, turn: usize) {
        self.first.store(turn % self.apis.len(), Ordering::Relaxed);
    }

    /// Lets further requests begin after this turn, unless they have gone on already.
    pub fn avoid(&self, turn: usize) {
        let _ = self
            .first
            .compare_exchange(turn, turn + 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Makes an attempt at one API after another, from the turn `first` on, until one breaks with a
    /// result. Also returns the failures before it. An attempt gets its turn, its API, and the
    /// number of APIs that are left, its own included.
    pub async fn try_each<'a, T, E, F>(
        &'a self,
        first: usize,
        mut attempt: impl FnMut(usize, &'a A, usize) -> F,
    ) -> (Option<T>, Vec<E>)
    where
        F: Future<Output = ControlFlow<T, E>>,
    {
        let mut failures = Vec::new();
        for turn in self.turns(first) {
            match attempt(turn, self.at(turn), self.apis.len() - failures.len()).await {
                ControlFlow::Break(result) => return (Some(result), failures),
                ControlFlow::Continue(failure) => failures.push(failure),
            }
        }
        (None, failures)
    }
}

/// Outcome of an attempt whose every failure allows another one.
pub fn until_success<T, E>(result: Result<T, E>) -> ControlFlow<T, E> {
    result.map_or_else(ControlFlow::Continue, ControlFlow::Break)
}

/// Encodes `text` as a segment of a path or a value of a query.
pub fn encoded(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Query of the existing values, with its question mark.
pub fn query(pairs: &[(&str, Option<&str>)]) -> String {
    let pairs: Vec<_> = pairs
        .iter()
        .filter_map(|(name, value)| value.map(|value| format!("{name}={}", encoded(value))))
        .collect();
    if pairs.is_empty() {
        String::new()
    } else {
        format!("?{}", pairs.join("&"))
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn each_api_is_tried_once_from_the_preferred_one_on() {
        let apis = Failover::new(vec!["a", "b", "c"]);
        apis.prefer(4);
        let only = |good: &'static str| {
            move |_, api: &&'static str, left| {
                ready(until_success(if *api == good {
                    Ok(left)
                } else {
                    Err(*api)
                }))
            }
        };
        assert_eq!(
            apis.try_each(apis.first(), only("a")).await,
            (Some(1), vec!["b", "c"])
        );
        assert_eq!(
            apis.try_each(apis.first(), only("d")).await,
            (None, vec!["b", "c", "a"])
        );
    }

    #[test]
    fn failures_of_one_turn_skip_one_api() {
        let apis = Failover::new(vec!["a", "b"]);
        for turn in [0, 0, 1, 0] {
            apis.avoid(turn);
        }
        assert_eq!((apis.first(), *apis.at(apis.first())), (2, "a"));
    }
}
