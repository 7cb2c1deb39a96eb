//! File of 1 MiB with the rules of its cluster, for the tests of shares and reviews.

use std::fmt::Display;
use std::sync::Arc;

use switchboard_directory::{
    AppRules, MessageRule, MessageRules, Retention, RuleChange, StoreChoice, Stream, StreamKind,
    StreamName, scope,
};
use switchboard_wire::store_link::DiskSpace;
use switchboard_wire::stored::{Append, Link, Page, ReadFrom, StoreError};
use switchboard_wire::survey::{AppSize, SurveyQuery};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::embedded::file::StoreFile;
use crate::embedded::review::{ConfirmedRules, PLAN_EVERY};
use crate::embedded::room::Room;
use crate::embedded::streams::StreamWriter;
use crate::embedded::survey::survey;
use crate::suite::{WIDE, message, request};

pub(super) const SIZE_MAX: u64 = 1 << 20;

pub(super) struct Bench {
    pub(super) file: StoreFile,
    pub(super) rules: MessageRules,
    pub(super) room: Room,
    pub(super) now_ms: u64,
    dir: TempDir,
}

/// Inbox of a user in the app with this generation.
pub(super) fn inbox(generation: u64, user: impl Display) -> Stream {
    Stream {
        key: StreamName {
            generation,
            kind: StreamKind::Inbox,
            name: &format!("{user}"),
        }
        .key(),
        retention: WIDE,
    }
}

/// Message of this size from a sender with one rule; 0 is an unknown one.
pub(super) fn sized(stream: &Stream, sender: u32, bytes: usize) -> Append {
    Append {
        account: sender << 20,
        ..message(stream, vec![b'x'; bytes])
    }
}

impl Bench {
    /// Empty store, and a rule for each of these apps.
    pub(super) fn of(apps: impl IntoIterator<Item = u64>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut rules = MessageRules::default();
        rules.change(RuleChange::Store(StoreChoice::new(1, false)));
        let room = Room {
            size_max: SIZE_MAX,
            disk: DiskSpace {
                free: u64::MAX,
                reserve: 0,
            },
            bytes_before: 0,
        };
        let mut bench = Self {
            file: StoreFile::open(dir.path()).unwrap(),
            rules,
            room,
            now_ms: 1 << 40,
            dir,
        };
        for app in apps {
            bench.set_rule(app, "*", WIDE);
        }
        bench.confirm();
        bench
    }

    pub(super) fn reopened(self) -> Self {
        drop(self.file);
        Self {
            file: StoreFile::open(self.dir.path()).unwrap(),
            ..self
        }
    }

    /// Replaces the rule of an app, whose id is its generation.
    pub(super) fn set_rule(&mut self, generation: u64, users: &str, retention: Retention) {
        let app: Arc<str> = generation.to_string().into();
        let name = scope::scoped(&app, "rule");
        let users = vec![users.into()];
        let rules = vec![Arc::new(MessageRule {
            name,
            topics: Vec::new(),
            users,
            retention,
            is_preset: false,
            unconfirmed_after_s: None,
        })];
        self.rules.change(RuleChange::Put(Arc::new(AppRules {
            app,
            generation,
            rules,
        })));
    }

    /// Shows the store the rules as confirmed at this time.
    pub(super) fn show_rules(&mut self, confirmed: Instant) {
        self.file.ledger.follow(Some(ConfirmedRules {
            rules: Arc::new(self.rules.clone()),
            confirmed,
        }));
    }

    /// Confirms the rules once: they then apply to all that was stored before the previous time.
    pub(super) fn confirm(&mut self) {
        self.show_rules(Instant::now() + 1000 * PLAN_EVERY);
    }

    /// Applies the rules to all that is stored.
    pub(super) fn settle(&mut self) {
        self.confirm();
        self.confirm();
        self.sweep();
    }

    pub(super) fn sweep(&mut self) {
        self.write(|writer| while writer.sweep(1000).unwrap() {});
    }

    pub(super) fn write<T>(&mut self, work: impl FnOnce(&mut StreamWriter<'_>) -> T) -> T {
        let room = self.room;
        let now_ms = self.now_ms;
        let mut result = None;
        let written = self.file.write(0, |records| {
            result = Some(work(&mut StreamWriter {
                records,
                room,
                now_ms,
            }));
            Ok(())
        });
        written.unwrap();
        result.unwrap()
    }

    pub(super) fn append(&mut self, append: &Append) -> Result<Link, StoreError> {
        Ok(self.write(|writer| writer.append(append).unwrap())?.link)
    }

    /// Appends messages until one is refused, and returns the reason.
    pub(super) fn fill(&mut self, nth: impl Fn(u64) -> Append) -> String {
        let refused =
            self.write(|writer| (0..20_000).find_map(|n| writer.append(&nth(n)).unwrap().err()));
        self.sweep();
        let Some(StoreError::Full(why)) = refused else {
            panic!("the store is never full: {refused:?}")
        };
        why
    }

    pub(super) fn read(&mut self, stream: &Stream) -> Page {
        self.write(|writer| {
            writer
                .read(&request(stream, ReadFrom::After(0)))
                .unwrap()
                .unwrap()
        })
    }

    /// Size of the streams whose keys begin like the key of this one.
    pub(super) fn size_of(&self, start: &Stream) -> AppSize {
        let table = self.file.snapshot().unwrap();
        let mut sum = AppSize::default();
        let mut query = SurveyQuery {
            prefix: start.key.to_string(),
            count_max: 0,
            cursor: None,
        };
        loop {
            let step = survey(&table, &query).unwrap();
            for size in step.apps.into_values() {
                sum.add(size);
            }
            query.cursor = step.next;
            if query.cursor.is_none() {
                return sum;
            }
        }
    }

    /// Checks that the ledger has the size of an app, and returns that size.
    pub(super) fn bytes_of(&self, app: u64) -> u64 {
        let bytes = self.size_of(&inbox(app, "")).bytes;
        assert_eq!(
            self.file
                .ledger
                .app(&StreamName::app_part(app))
                .map_or(0, |used| used.bytes),
            bytes
        );
        bytes
    }

    /// Size of an app in percent of the limit.
    pub(super) fn percent_of(&self, app: u64) -> u64 {
        (self.bytes_of(app) * 100 + SIZE_MAX / 2) / SIZE_MAX
    }
}
