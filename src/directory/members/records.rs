//! Records of member rules and their members in a snapshot.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::absences::Absence;
use super::key::{MemberKey, split};
use super::rule_index::{MemberRuleChange, MemberRules};
use super::table::{ABSENT, Rank};
use crate::ids::{Epoch, Revision};
use crate::limits::PRESENCE_GRACE_MS_MAX;
use crate::name_set::Pair;
use crate::name_set::abbreviated::OwnedPair;
use crate::restore::REVISION_MAX;
use crate::scope::is_member;
use crate::snapshot::check_ascending;
use crate::state::Directory;

/// Record of format 12 or 17.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberRecord<'a> {
    Rules(MemberRuleChange),
    Report {
        epoch: Epoch,
        version: Revision,
        except_apps: Vec<Arc<str>>,
    },
    Present {
        app: &'a str,
        #[serde(borrow)]
        topic_first: Cow<'a, str>,
        epoch: Epoch,
    },
    Absent {
        app: &'a str,
        user_first: &'a str,
        absence: Absence,
    },
    // Since format 17.
    LatestRank(Rank),
    RankedPresent {
        app: &'a str,
        #[serde(borrow)]
        topic_first: Cow<'a, str>,
        epoch: Epoch,
        rank: Rank,
    },
    RankedAbsent {
        app: &'a str,
        user_first: &'a str,
        absence: Absence,
        rank: Rank,
    },
}

impl MemberRecord<'_> {
    /// Position of the record's kind among these records.
    pub(crate) fn stage(&self) -> u8 {
        match self {
            Self::Rules(MemberRuleChange::Put(_) | MemberRuleChange::Removed(_)) => 0,
            Self::Rules(MemberRuleChange::Version(_)) => 1,
            Self::Rules(MemberRuleChange::Limit(_)) => 2,
            Self::Report { .. } | Self::LatestRank(_) => 3,
            Self::Present { .. } | Self::RankedPresent { .. } => 4,
            Self::Absent { .. } | Self::RankedAbsent { .. } => 5,
        }
    }

    /// Whether the record needs format 17.
    pub(crate) fn is_of_order(&self) -> bool {
        matches!(
            self,
            Self::LatestRank(_) | Self::RankedPresent { .. } | Self::RankedAbsent { .. }
        )
    }
}

impl Directory {
    /// All records, in order. A state below format 12 has none.
    pub(crate) fn member_records(&self) -> impl Iterator<Item = MemberRecord<'_>> {
        let changes = self.member_rules.changes_since(&MemberRules::default());
        let rules = changes.into_iter().map(MemberRecord::Rules);

        let reports = self
            .sessions
            .iter()
            .filter(|(_, alive)| alive.members_version > 0)
            .map(|(epoch, alive)| MemberRecord::Report {
                epoch: *epoch,
                version: alive.members_version,
                except_apps: alive.excepted_apps.clone(),
            });

        let present = self
            .rule_members
            .iter()
            .filter(|(_, pair)| pair.number != ABSENT)
            .map(|(app, pair)| self.present_record(app, pair));

        let absences = self.rule_members.absences.iter();
        let absent = absences.map(|(app, user_first, absence, rank)| match rank {
            0 => MemberRecord::Absent {
                app,
                user_first,
                absence,
            },
            _ => MemberRecord::RankedAbsent {
                app,
                user_first,
                absence,
                rank,
            },
        });

        let latest = self.rule_members.latest_rank;
        let latest = (latest > 0).then_some(MemberRecord::LatestRank(latest));
        rules
            .chain(reports)
            .chain(latest)
            .chain(present)
            .chain(absent)
    }

    fn present_record<'a>(&self, app: &'a str, pair: OwnedPair) -> MemberRecord<'a> {
        let (topic, user) = split(&pair.name);
        let key = MemberKey::new(topic, user);
        let epoch = pair.number;
        let topic_first = pair.name.into();

        match self.rule_members.rank(app, &key, epoch) {
            0 => MemberRecord::Present {
                app,
                topic_first,
                epoch,
            },
            rank => MemberRecord::RankedPresent {
                app,
                topic_first,
                epoch,
                rank,
            },
        }
    }

    /// Checks the records of one block, and adds them to a state that has all sessions.
    pub(crate) fn load_members(
        &mut self,
        records: &[MemberRecord<'_>],
    ) -> Result<(), &'static str> {
        let mut present = Vec::new();
        let mut absent = Vec::new();
        for record in records {
            match record {
                MemberRecord::Rules(change) => self.load_member_rules(change)?,
                MemberRecord::Report {
                    epoch,
                    version,
                    except_apps,
                } => self.load_report(*epoch, *version, except_apps)?,
                MemberRecord::Present {
                    app,
                    topic_first,
                    epoch,
                } => present.push((*app, Pair::new(topic_first, *epoch), 0)),
                MemberRecord::Absent {
                    app,
                    user_first,
                    absence,
                } => absent.push((*app, *user_first, *absence, 0)),
                MemberRecord::LatestRank(rank) => self.load_latest_rank(*rank)?,
                MemberRecord::RankedPresent {
                    app,
                    topic_first,
                    epoch,
                    rank,
                } => present.push((*app, Pair::new(topic_first, *epoch), *rank)),
                MemberRecord::RankedAbsent {
                    app,
                    user_first,
                    absence,
                    rank,
                } => absent.push((*app, *user_first, *absence, *rank)),
            }
        }

        self.load_present(&present)?;
        for (app, user_first, absence, rank) in absent {
            self.load_absent(app, user_first, absence, rank)?;
        }
        Ok(())
    }

    fn load_latest_rank(&mut self, rank: Rank) -> Result<(), &'static str> {
        if self.rule_members.latest_rank > 0 || !(1..=REVISION_MAX).contains(&rank) {
            return Err("the latest rank of members is invalid");
        }

        self.rule_members.latest_rank = rank;
        Ok(())
    }

    fn load_member_rules(&mut self, change: &MemberRuleChange) -> Result<(), &'static str> {
        match change {
            MemberRuleChange::Put(of_app) => {
                let last = self.member_rules.apps().next_back();
                check_ascending(last.map(|last| &last.app), &of_app.app)?;
            }
            MemberRuleChange::Removed(_) => return Err("member rules have no app"),
            MemberRuleChange::Version(_) | MemberRuleChange::Limit(_) => {}
        }

        self.change_member_rules(change.clone());
        Ok(())
    }

    fn load_report(
        &mut self,
        epoch: Epoch,
        version: Revision,
        except_apps: &[Arc<str>],
    ) -> Result<(), &'static str> {
        if !self.sessions.contains_key(&epoch) {
            return Err("a report of members has no session");
        }

        self.report_members(epoch, version, except_apps);
        Ok(())
    }

    fn load_present(&mut self, present: &[(&str, Pair<'_>, Rank)]) -> Result<(), &'static str> {
        let loaded = self.rule_members.last();
        let mut last = loaded.as_ref().map(|(app, pair)| (*app, pair.as_pair()));
        for &(app, pair, rank) in present {
            check_ascending(last.as_ref(), &(app, pair))?;
            last = Some((app, pair));

            let (topic, user) = split(pair.name());
            let is_valid = is_member(app, topic, user)
                && (1..=self.revision).contains(&pair.number)
                && rank <= self.rule_members.latest_rank;
            if !is_valid {
                return Err("a membership can't be read");
            }
        }

        for &(app, pair, rank) in present {
            self.rule_members.add_present(app, pair, rank);
        }
        Ok(())
    }

    fn load_absent(
        &mut self,
        app: &str,
        user_first: &str,
        absence: Absence,
        rank: Rank,
    ) -> Result<(), &'static str> {
        let last = self.rule_members.absences.last();
        check_ascending(last.as_ref(), &(app, user_first))?;

        let key = MemberKey::from_user_first(user_first);
        let is_valid = is_member(app, key.topic(), key.user())
            && (1..=PRESENCE_GRACE_MS_MAX).contains(&absence.grace_ms)
            && absence.since <= self.revision
            && rank <= self.rule_members.latest_rank
            && !self.rule_members.contains(app, &key);
        if !is_valid {
            return Err("an absence of a member is invalid");
        }

        self.rule_members.add_absent(app, &key, absence, rank);
        Ok(())
    }
}
