//! Shares of apps in the bounded lists of the directory: bans, logouts, keys, webhooks and audit
//! records.
//!
//! Before format 8 a limit applies to all apps together. From then on it applies to each app, and
//! all together have [`SHARES`] times as much.

use super::command::FORMAT_8;
use super::limits::SHARES;
use super::state::Directory;

impl Directory {
    /// Whether an app with `own` of the `all` entries of a list may add one.
    pub(super) fn has_room(&self, own: usize, all: usize, max: usize) -> bool {
        own < max && all < self.limit_of_all_apps(max)
    }

    /// Limit for all apps together.
    pub(super) fn limit_of_all_apps(&self, max: usize) -> usize {
        if self.format() >= FORMAT_8 {
            SHARES * max
        } else {
            max
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::limits::{AUDIT_RECORDS_MAX, KEYS_MAX, WEBHOOKS_MAX};
    use crate::scope::scoped;
    use crate::{
        ApiKey, App, AppCommand, AuditRecord, Ban, Command, Entry, KeyHash, Outcome, Role, Secret,
        Webhook,
    };

    use super::*;

    const APPS: [&str; 5] = ["a", "b", "c", "d", "e"];

    fn apply(directory: &mut Directory, command: Command) -> Outcome {
        directory
            .apply(
                directory.revision() + 1,
                &Entry {
                    at_ms: 0,
                    commands: vec![command],
                },
            )
            .outcomes
            .remove(0)
    }

    fn with_apps() -> Directory {
        let mut directory = Directory::new();
        for id in APPS {
            apply(
                &mut directory,
                Command::App(AppCommand::Put(Arc::new(App::new(id, id, "secret", 0)))),
            );
        }
        directory
    }

    fn reread(directory: &Directory) -> Directory {
        let mut bytes = Vec::new();
        directory.write_to(&mut bytes).unwrap();
        let read = Directory::read_from(&mut bytes.as_slice()).unwrap();
        assert_eq!(
            (directory.check_invariants(), read.check_invariants()),
            (Ok(()), Ok(()))
        );
        read
    }

    fn webhook(app: &str, n: u64) -> Command {
        let url = "http://a/".into();
        let secret = Secret::new("s");
        let prefix = Some(scoped(app, ""));
        Command::PutWebhook(Webhook {
            key: n,
            url,
            secret,
            types: Vec::new(),
            user: None,
            prefix,
        })
    }

    fn key(app: &str, n: u64) -> Command {
        let name = scoped(app, &n.to_string());
        let hash = KeyHash::of(&name);
        let roles = vec![Role::Read];
        let users = Vec::new();
        let topics = Vec::new();
        Command::PutKey(ApiKey {
            name,
            hash,
            roles,
            users,
            topics,
            rate_per_s: 0,
            until_ms: None,
            created_ms: 0,
        })
    }

    fn ban(app: &str, n: u64) -> Command {
        Command::Ban {
            user: scoped(app, &n.to_string()),
            ban: Ban {
                until_ms: None,
                reason: None,
            },
        }
    }

    #[cfg(feature = "testing")]
    fn logout(app: &str, n: u64) -> Command {
        let revocation = crate::Revocation {
            issued_before_ms: 1,
            until_ms: 2,
        };
        Command::RevokeTokens {
            user: scoped(app, &n.to_string()),
            revocation,
        }
    }

    /// Adds entries of an app until one is refused, and returns their number.
    fn fill(directory: &mut Directory, app: &str, command: fn(&str, u64) -> Command) -> usize {
        let is_added = |_: &usize| {
            let command = command(app, directory.revision());
            use Outcome::{Banned, KeyPut, TokensRevoked, WebhookPut};
            matches!(
                apply(directory, command),
                WebhookPut(Ok(_)) | KeyPut(Ok(_)) | Banned(Ok(_)) | TokensRevoked(Ok(_))
            )
        };
        (0..).take_while(is_added).count()
    }

    fn check_shares(command: fn(&str, u64) -> Command, max: usize) {
        let mut directory = with_apps();
        assert_eq!(
            [
                fill(&mut directory, "a", command),
                fill(&mut directory, "b", command)
            ],
            [max, 0]
        );
        apply(&mut directory, Command::AdoptForm8);
        let mut directory = reread(&directory);
        assert_eq!(
            APPS.map(|app| fill(&mut directory, app, command)),
            [0, max, max, max, 0]
        );
    }

    #[test]
    fn an_app_that_fills_its_share_of_keys_or_webhooks_leaves_those_of_others() {
        check_shares(webhook, WEBHOOKS_MAX);
        check_shares(key, KEYS_MAX);
    }

    #[test]
    #[cfg(feature = "testing")]
    #[ignore = "a long run"]
    fn an_app_that_fills_its_share_of_bans_or_logouts_leaves_those_of_others() {
        check_shares(ban, crate::limits::BANS_MAX);
        check_shares(logout, crate::limits::REVOCATIONS_MAX);
    }

    #[test]
    fn bans_are_counted_by_app() {
        let mut directory = with_apps();
        for (app, n) in [("a", 1), ("a", 2), ("a", 2), ("b", 1)] {
            apply(&mut directory, ban(app, n));
        }
        apply(
            &mut directory,
            Command::Unban {
                user: scoped("b", "1"),
                made: None,
            },
        );
        let counts = [scoped("a", "x"), scoped("b", "x"), "x".into()]
            .map(|user| reread(&directory).bans.count_in_app_of(&user));
        assert_eq!(counts, [2, 0, 0]);
    }

    #[test]
    fn audit_records_displace_only_those_of_their_app_or_of_the_largest_one() {
        let mut directory = with_apps();
        apply(&mut directory, Command::AdoptForm8);
        let mut record = |app: &str, count: usize| {
            let action: Arc<str> = format!("user.ban@{app}").into();
            let first = directory.revision() << 20;
            let (from, process, target, request_id) = Default::default();
            let one = AuditRecord {
                at_ms: 0,
                key: None,
                from,
                process,
                action,
                target,
                status: 200,
                request_id,
            };
            let records = (first..).take(count).map(|at_ms| AuditRecord {
                at_ms,
                ..one.clone()
            });
            apply(&mut directory, Command::RecordAudit(records.collect()));
            APPS.map(|app| {
                directory
                    .audit_before(None)
                    .filter(|(_, record)| record.action_and_app().1 == Some(app))
                    .count()
            })
        };
        let max = AUDIT_RECORDS_MAX;
        record("a", 3);
        assert_eq!(record("b", max + 10), [3, max, 0, 0, 0]);
        record("c", max);
        record("d", max);
        assert_eq!(record("e", max + 1), [3, max - 1, max - 1, max - 1, max]);
        reread(&directory);
    }
}
