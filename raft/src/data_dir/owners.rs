//! Advice after the system has refused a path, which names the owner if that is the cause.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const GENERAL_ADVICE: &str =
    "Look at the disk, the space on it and the rights of this path, then start this node again";

/// Remedy for an error at a path.
pub(super) fn advice(path: &Path, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::PermissionDenied
        && let Some(advice) = about_owner(path)
    {
        return advice;
    }
    GENERAL_ADVICE.to_owned()
}

fn about_owner(path: &Path) -> Option<String> {
    // A new pipe belongs to the user of its process.
    let own = File::from(OwnedFd::from(io::pipe().ok()?.0))
        .metadata()
        .ok()?
        .uid();

    // The path itself may be missing, or hidden by its folder.
    let (place, owner) = path
        .ancestors()
        .find_map(|place| Some((place, fs::metadata(place).ok()?.uid())))?;
    if owner == own {
        return None;
    }

    let data_dir = path
        .parent()
        .filter(|_| path.ends_with("lock"))
        .unwrap_or(Path::new("DATA_DIR"));
    let place = place.display();
    let data_dir = data_dir.display();
    let user = user_name(own);
    Some(format!(
        "{place} belongs to {}, and this process runs as {user}. If {user} is the user of the node, give it the \
         data directory: sudo chown -R {user} {data_dir}",
        user_name(owner)
    ))
}

/// Name of a local user, or else the number.
fn user_name(id: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let id = id.to_string();
    let user = users
        .lines()
        .find(|line| line.split(':').nth(2) == Some(&id));
    user.and_then(|line| line.split(':').next())
        .map_or_else(|| id.clone(), str::to_owned)
}
