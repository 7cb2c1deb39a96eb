//! Checks of files and directories in arguments, before a verb changes anything.

use std::io::ErrorKind;
use std::path::Path;

use super::{CommandError, Exit};
use crate::installation::is_data_dir;

/// Checks that the data directory of a node exists and is readable. `flag` is the flag that names
/// it.
pub(super) fn check_data_dir(flag: &str, dir: &Path) -> Result<(), CommandError> {
    let shown = dir.display();
    let why = match std::fs::read_dir(dir) {
        Ok(_) if is_data_dir(dir) => return Ok(()),
        Ok(_) => String::from("this is no data directory of a node; give the one that a node was started with"),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => {
                String::from("there is no such directory; give the one that a node was started with")
            }
            ErrorKind::NotADirectory => String::from("this is a file; give the data directory of a node"),
            ErrorKind::PermissionDenied => {
                String::from("this user may not read the directory; run the command as the user of the node")
            }
            _ => format!("the directory can't be read: {error}"),
        },
    };
    Err(CommandError::new(Exit::Failed, format!("{flag} {shown}: {why}")))
}

/// Checks that a backup exists and is readable.
pub(super) fn check_backup(file: &Path) -> Result<(), CommandError> {
    let why = match std::fs::File::open(file).and_then(|file| file.metadata()) {
        Ok(found) if found.is_dir() => {
            String::from("this is a directory; give a file that `switchboard snapshot save` wrote")
        }
        Ok(_) => return Ok(()),
        Err(error) => match error.kind() {
            ErrorKind::NotFound => {
                String::from("there is no such file; give one that `switchboard snapshot save` wrote")
            }
            ErrorKind::PermissionDenied => {
                String::from("this user may not read the file; run the command as its owner")
            }
            _ => format!("the file can't be read: {error}"),
        },
    };
    Err(CommandError::new(Exit::Failed, format!("{}: {why}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_a_path_reads_differently() {
        let dir = tempfile::tempdir().unwrap();
        let (file, missing) = (dir.path().join("file"), dir.path().join("missing"));
        std::fs::write(&file, "").unwrap();
        let refused = |path: &Path| check_data_dir("--data-dir", path).unwrap_err().message;
        for (path, why) in
            [(&*missing, "no such directory"), (&*file, "this is a file"), (dir.path(), "no data directory")]
        {
            let message = refused(path);
            assert!(message.contains(why) && message.contains(path.to_str().unwrap()), "{message}");
        }
        std::fs::write(dir.path().join("identity"), "").unwrap();
        assert_eq!(check_data_dir("--data-dir", dir.path()), Ok(()));
        assert_eq!(check_backup(&file), Ok(()));
        assert!(check_backup(&missing).unwrap_err().message.contains("no such file"));
        assert!(check_backup(dir.path()).unwrap_err().message.contains("this is a directory"));
    }
}
