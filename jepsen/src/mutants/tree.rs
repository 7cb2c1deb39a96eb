//! Copy of the tree, in which mutants are applied.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::failed;
use super::places::Texts;
use crate::run::cluster::HarnessError;

/// Ends of the paths that are not copied: results, installed packages and the repository.
const LEFT_OUT: [&str; 6] = [
    "target",
    "node_modules",
    ".venv",
    "__pycache__",
    "jepsen/store",
    ".git",
];

/// Makes `copy` equal to `root`, except for the `changed` files. Equal files stay untouched, so
/// that Cargo does not build them again.
pub(super) fn synchronize(root: &Path, copy: &Path, changed: &Texts) -> Result<(), HarnessError> {
    let wanted = files(root)?;
    for name in files(copy)?.difference(&wanted) {
        let file = copy.join(name);
        std::fs::remove_file(&file).map_err(|error| failed(&file, error))?;
    }

    for name in &wanted {
        let from = root.join(name);
        copy_file(&from, &copy.join(name), changed.get(name))
            .map_err(|error| failed(&from, error))?;
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path, changed: Option<&String>) -> std::io::Result<()> {
    let content = match changed {
        Some(text) => text.clone().into_bytes(),
        None => std::fs::read(from)?,
    };
    if std::fs::read(to).is_ok_and(|present| present == content) {
        return Ok(());
    }

    std::fs::create_dir_all(to.parent().expect("it is in the copy"))?;
    std::fs::write(to, content)?;
    std::fs::set_permissions(to, std::fs::metadata(from)?.permissions())
}

/// Writes files of a tree, and returns their former texts.
pub(super) fn swap(tree: &Path, texts: &Texts) -> Result<Texts, HarnessError> {
    let mut former = Texts::new();
    for (name, text) in texts {
        let file = tree.join(name);
        let present = std::fs::read_to_string(&file).map_err(|error| failed(&file, error))?;
        former.insert(name.clone(), present);
        std::fs::write(&file, text).map_err(|error| failed(&file, error))?;
    }
    Ok(former)
}

/// Source files below a folder, as paths relative to it.
pub(super) fn files(root: &Path) -> Result<BTreeSet<PathBuf>, HarnessError> {
    let mut found = BTreeSet::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let here = root.join(&folder);
        for entry in std::fs::read_dir(&here).map_err(|error| failed(&here, error))? {
            let entry = entry.map_err(|error| failed(&here, error))?;
            let name = folder.join(entry.file_name());
            if LEFT_OUT.iter().any(|end| name.ends_with(end)) {
                continue;
            }

            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(name);
            } else if entry.path().is_file() {
                found.insert(name);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_follows_the_tree_and_touches_nothing_that_is_equal() {
        let root = tempfile::tempdir().unwrap();
        let copy = root.path().join("target/copy");
        for name in ["src/a", "src/b", "jepsen/store/x", "target/copy/src/c"] {
            let file = root.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "1").unwrap();
        }
        let copied = |name: &str| std::fs::read_to_string(copy.join(name)).ok();
        let modified = || copy.join("src/a").metadata().unwrap().modified().unwrap();

        let changed = Texts::from([("src/b".into(), "2".to_owned())]);
        synchronize(root.path(), &copy, &changed).unwrap();
        assert_eq!(copied("src/b").unwrap(), "2");
        assert_eq!([copied("src/c"), copied("jepsen/store/x")], [None, None]);

        let before = modified();
        synchronize(root.path(), &copy, &Texts::new()).unwrap();
        assert_eq!(copied("src/b").unwrap(), "1");
        assert_eq!(modified(), before);
    }
}
