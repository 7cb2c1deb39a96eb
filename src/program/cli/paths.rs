//! Files and directories in arguments: their checks before a verb changes anything, and the owner
//! of new ones.

use std::io::ErrorKind;
use std::path::Path;

use super::{CommandError, Exit, print};
use crate::file_owner::OwnerChange;
use crate::installation::{is_data_dir, serve_node_dir};

/// Checks that the data directory of a node exists and is readable. `flag` is the flag that names
/// it.
pub(super) fn check_data_dir(flag: &str, dir: &Path) -> Result<(), CommandError> {
    let shown = dir.display();
    let why = match std::fs::read_dir(dir) {
        Ok(_) if is_data_dir(dir) => return Ok(()),
        Ok(_) if is_data_dir(&serve_node_dir(dir)) => format!(
            "this is the data directory of `serve`; give that of its node, {}",
            serve_node_dir(dir).display()
        ),
        Ok(_) => String::from(
            "this is no data directory of a node; give the one that a node was started with",
        ),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => String::from(
                "there is no such directory; give the one that a node was started with",
            ),
            ErrorKind::NotADirectory => {
                String::from("this is a file; give the data directory of a node")
            }
            ErrorKind::PermissionDenied => String::from(
                "this user may not read the directory; run the command as the user of the node",
            ),
            _ => format!("the directory can't be read: {error}"),
        },
    };

    Err(CommandError::new(
        Exit::Failed,
        format!("{flag} {shown}: {why}"),
    ))
}

/// Checks that a backup exists and is readable.
pub(super) fn check_backup(file: &Path) -> Result<(), CommandError> {
    let why = match std::fs::File::open(file).and_then(|file| file.metadata()) {
        Ok(found) if found.is_dir() => {
            String::from("this is a directory; give the file of a backup")
        }
        Ok(_) => return Ok(()),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => String::from("there is no such file; give that of a backup"),
            ErrorKind::PermissionDenied => {
                String::from("this user may not read the file; run the command as its owner")
            }
            _ => format!("the file can't be read: {error}"),
        },
    };

    Err(CommandError::new(
        Exit::Failed,
        format!("{}: {why}", file.display()),
    ))
}

/// Gives new files to the user of their folder. They are complete also if that fails.
pub(super) fn change_owner(owner: &OwnerChange, path: &Path) {
    if let Err(error) = owner.apply() {
        let path = path.display();
        print::note(&format!(
            "switchboard: warning: {path} still belongs to root ({error}); give it to its user"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_a_path_reads_differently() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let missing = dir.path().join("missing");
        std::fs::write(&file, "").unwrap();
        let refused = |path: &Path| check_data_dir("--data-dir", path).unwrap_err().message;
        for (path, why) in [
            (&*missing, "no such directory"),
            (&*file, "this is a file"),
            (dir.path(), "no data directory"),
        ] {
            let message = refused(path);
            assert!(
                message.contains(why) && message.contains(path.to_str().unwrap()),
                "{message}"
            );
        }

        let of_node = serve_node_dir(dir.path());
        std::fs::create_dir(&of_node).unwrap();
        std::fs::write(of_node.join("identity"), "").unwrap();
        assert!(refused(dir.path()).ends_with(of_node.to_str().unwrap()));

        std::fs::write(dir.path().join("identity"), "").unwrap();
        assert_eq!(check_data_dir("--data-dir", dir.path()), Ok(()));
        assert_eq!(check_backup(&file), Ok(()));
        assert!(
            check_backup(&missing)
                .unwrap_err()
                .message
                .contains("no such file")
        );
        assert!(
            check_backup(dir.path())
                .unwrap_err()
                .message
                .contains("this is a directory")
        );
    }
}
