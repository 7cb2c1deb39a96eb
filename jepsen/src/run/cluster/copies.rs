//! Copies of the data directories from every membership of a run, and starts of nodes on them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_test_kit::{StartError, arguments};

use super::{Cluster, HarnessError, READY_WITHIN, command};

/// Maximum wait for the members that a node knows.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Word in the last message of a node that ends because its member was replaced.
const REPLACED: &str = "was removed from the cluster";

/// Ids of the members that a node knows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Membership {
    /// Ids of the voters.
    pub voters: Vec<u64>,
    /// Ids of the learners.
    pub learners: Vec<u64>,
}

/// Copy of a voter's data directory.
#[derive(Debug, Clone)]
pub struct OldCopy {
    /// Id of the voter.
    pub id: u64,
    folder: PathBuf,
}

/// Copies by membership and host.
pub type Copies = BTreeMap<Membership, BTreeMap<String, OldCopy>>;

impl Cluster {
    /// Copies that were kept so far.
    pub fn copies(&self) -> &Copies {
        &self.copies
    }

    /// Copies the data of each voter whose membership is new, if the plan asks for copies. The node
    /// is frozen meanwhile, so the copy is like a snapshot of its volume.
    pub(super) async fn keep_copies(&mut self) -> Result<(), HarnessError> {
        let names = if self.plan.old_copies {
            self.free_members()
        } else {
            Vec::new()
        };
        for name in names {
            let Some((id, membership)) = self.membership_at(&name).await else {
                continue;
            };
            let is_kept = self
                .copies
                .get(&membership)
                .is_some_and(|copies| copies.contains_key(&name));
            if is_kept || !membership.voters.contains(&id) {
                continue;
            }
            let nth: usize = self.copies.values().map(BTreeMap::len).sum();
            let folder = PathBuf::from(self.temporary_file(&format!("copy-{nth}")));
            self.process(&name).freeze(READY_WITHIN).await?;
            let copied = copy(&self.data_dir_of(&name, id), &folder);
            self.process(&name).thaw()?;
            copied?;
            self.copies
                .entry(membership)
                .or_default()
                .insert(name, OldCopy { id, folder });
        }
        Ok(())
    }

    /// Id of the node on a host, and the members that it knows.
    async fn membership_at(&self, name: &str) -> Option<(u64, Membership)> {
        let cluster = self.status(name, ANSWER_WITHIN).await;
        let members = cluster["members"].as_array()?;
        let ids = |role: &str| -> Vec<u64> {
            members
                .iter()
                .filter(|member| member["role"] == role)
                .filter_map(|member| member["id"].as_u64())
                .collect()
        };
        Some((
            cluster["node"].as_u64()?,
            Membership {
                voters: ids("voter"),
                learners: ids("learner"),
            },
        ))
    }

    /// Starts the killed node of a host on a copy, with the list of the current members.
    ///
    /// # Errors
    /// When the harness fails. A node that does not start is a violation instead.
    pub async fn start_on_copy(&mut self, name: &str, old: &OldCopy) -> Result<(), HarnessError> {
        let data = self.data_dir_of(name, old.id);
        std::fs::remove_dir_all(self.data_dir(name))?;
        // The host may have run on this copy before.
        let _ = std::fs::remove_dir_all(&data);
        copy(&old.folder, &data)?;
        let host = self.addresses.place(name).clone();
        let listed = arguments::listed_node(&host.ip, &data, &self.node_list());
        let listed = listed
            .into_iter()
            .chain([format!("--id={}", old.id)])
            .collect();
        let launch = self.launch_with(
            &host,
            self.with_node_flags(listed),
            &format!("node/{}", old.id),
        )?;
        let process = self.process(name);
        process.launch().arguments = launch.arguments;
        match process.start(READY_WITHIN).await {
            Ok(_) => process.excuse(REPLACED),
            Err(StartError::Ended(why)) if why.contains(REPLACED) => {}
            Err(StartError::Ended(why)) => {
                self.violation(format!("{name} did not start on an old copy: {why}"))
            }
            Err(StartError::Failed(why)) => return Err(HarnessError(why)),
        }
        Ok(())
    }
}

fn copy(from: &Path, to: &Path) -> Result<(), HarnessError> {
    command::done(
        "cp",
        &["-a", &from.display().to_string(), &to.display().to_string()],
    )
    .map(drop)
}
