//! Answers to pushes, their arrivals at the real clients, and the check for silent loss.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use crate::table::{Table, Target};

/// Answer to a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Success,
    /// Any status with `"stale":true`.
    Stale,
    Error {
        status: u16,
    },
}

impl Answer {
    fn parse(response: &str) -> Self {
        let status = response
            .split(' ')
            .nth(1)
            .and_then(|code| code.parse().ok());
        let status = status.expect("a response has a status");

        if response.contains("\"stale\":true") {
            Self::Stale
        } else if status < 300 {
            Self::Success
        } else {
            Self::Error { status }
        }
    }
}

/// Result of a push at the client that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Arrival,
    ReportedLoss,
    SilentLoss,
}

#[derive(Debug, Clone)]
struct Push {
    id: u64,
    began: Instant,
    answer: Answer,
}

/// History of one client.
#[derive(Debug, Default, Clone)]
pub(super) struct Record {
    pushes: Vec<Push>,
    pub(super) received: BTreeSet<u64>,
    pub(super) duplicates: u64,
    /// Latest time at which the client was told that it has missed something.
    pub(super) told: Option<Instant>,
    pub(super) welcomes: u64,
    pub(super) resumes: u64,
    /// Sockets that the gateway has ended after their welcome.
    pub(super) cuts: u64,
    /// Sockets that the gateway has refused or ended before their welcome.
    pub(super) refusals: u64,
    /// Attempts without a TCP connection, as at the killed gateway.
    pub(super) failed_dials: u64,
    pub(super) has_presence: bool,
}

impl Record {
    pub(super) fn note_push(&mut self, id: u64, began: Instant, response: &str) {
        let answer = Answer::parse(response);
        self.pushes.push(Push { id, began, answer });
    }

    fn delivery(&self, push: &Push) -> Delivery {
        if self.received.contains(&push.id) {
            Delivery::Arrival
        } else if self.told > Some(push.began) {
            Delivery::ReportedLoss
        } else {
            Delivery::SilentLoss
        }
    }

    fn deliveries(&self, answer: Answer) -> impl Iterator<Item = Delivery> {
        self.pushes
            .iter()
            .filter(move |push| push.answer == answer)
            .map(|push| self.delivery(push))
    }
}

pub(super) fn report(table: &mut Table, records: &[Record]) {
    report_losses(table, records);
    report_errors(table, records);

    let sum = |count: fn(&Record) -> u64| records.iter().map(count).sum::<u64>() as f64;
    let duplicates = sum(|of| of.duplicates);
    table.line(
        "pushes received twice",
        "count",
        Target::AtMost(0.0),
        duplicates,
        None,
    );

    for (what, count) in [
        ("reconnects", sum(|of| of.welcomes - 1)),
        ("... after the gateway ended the socket", sum(|of| of.cuts)),
        ("... resumed without a loss", sum(|of| of.resumes)),
        ("connects that a gateway refused", sum(|of| of.refusals)),
        ("connects that found no listener", sum(|of| of.failed_dials)),
    ] {
        table.line(what, "count", Target::None, count, None);
    }
}

fn report_losses(table: &mut Table, records: &[Record]) {
    // A stale answer warns the sender, so a loss after it breaks no guarantee.
    for (name, answer, target) in [
        ("accepted pushes", Answer::Success, Target::AtMost(0.0)),
        ("pushes with a stale answer", Answer::Stale, Target::None),
    ] {
        let all: Vec<_> = records
            .iter()
            .flat_map(|of| of.deliveries(answer))
            .collect();
        let count = |kind| all.iter().filter(|delivery| **delivery == kind).count();

        for (what, target, count) in [
            (name, Target::None, all.len()),
            (
                "... lost, and the client was told",
                Target::None,
                count(Delivery::ReportedLoss),
            ),
            ("... lost in silence", target, count(Delivery::SilentLoss)),
        ] {
            table.line(what, "count", target, count as f64, None);
        }
    }
}

fn report_errors(table: &mut Table, records: &[Record]) {
    let mut by_status = BTreeMap::<u16, u32>::new();
    for push in records.iter().flat_map(|of| &of.pushes) {
        if let Answer::Error { status } = push.answer {
            *by_status.entry(status).or_default() += 1;
        }
    }

    let all: u32 = by_status.values().sum();
    table.line(
        "pushes with an error",
        "count",
        Target::None,
        all.into(),
        None,
    );
    for (status, count) in by_status {
        let what = format!("... with status {status}");
        table.line(&what, "count", Target::None, count.into(), None);
    }
}
