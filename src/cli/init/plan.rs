//! Files that a run of `init` writes. All checks come before the first write.

use std::io;
use std::path::{Path, PathBuf};

use switchboard_runtime::net::read_text;
use switchboard_runtime::secret_file::without_filler;

use super::processes::{Process, Role};
use super::settings::{Template, names_secret};
use super::targets::{self, TARGETS};
use crate::installation::{self, CLUSTER_SECRET, FIRST_KEY, TOKEN_SECRET, keep_or_write};

/// Effect of a run on a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    New,
    /// The list of nodes in the file changes.
    Updated,
    None,
}

/// File in the folder of a host.
pub(super) struct HostFile {
    pub(super) host: String,
    pub(super) name: String,
    pub(super) change: Change,
    content: Content,
}

enum Content {
    Settings(String),
    /// Copy of the secret with the same name.
    Secret,
}

/// Files of a run.
pub(super) struct Plan<'a> {
    dir: &'a Path,
    /// Names and texts of the secrets.
    secrets: Vec<(&'static str, String)>,
    pub(super) files: Vec<HostFile>,
    /// Text of the file of targets; `None` without hosts, and if its list can't be updated.
    pub(super) targets: Option<String>,
}

impl<'a> Plan<'a> {
    /// Compares the wanted files with those in `dir`. `from` is the folder of a standalone
    /// installation, whose secrets count as existing ones.
    pub(super) fn new(
        dir: &'a Path,
        from: Option<&Path>,
        processes: &[Process],
        template: &Template<'_>,
    ) -> Result<Self, String> {
        let earlier = configuration_files(dir)
            .map_err(|error| format!("{} can't be read: {error}", dir.display()))?;
        if !processes.is_empty() {
            refuse_omitted(dir, &earlier, processes)?;
        }
        let files = processes
            .iter()
            .map(|process| settings_file(dir, process, template))
            .collect::<Result<_, _>>()?;
        let targets = if processes.is_empty() {
            None
        } else {
            targets_text(dir, template.cluster, processes)?
        };
        let mut plan = Self {
            dir,
            secrets: Vec::new(),
            files,
            targets,
        };
        let of_hosts = earlier.iter().filter_map(|(_, file)| file.parent());
        let of_hosts = of_hosts
            .map(Path::to_owned)
            .chain(processes.iter().map(|process| dir.join(&process.host)));
        let folders: Vec<PathBuf> = from
            .into_iter()
            .chain([dir])
            .map(Path::to_owned)
            .chain(of_hosts)
            .collect();
        for name in [CLUSTER_SECRET, FIRST_KEY, TOKEN_SECRET] {
            let text = match existing_secret(name, &folders)? {
                Some(text) => text,
                None => new_secret(name, dir, from, &earlier)?,
            };
            plan.secrets.push((name, text));
            plan.add_copies(name, processes);
        }
        Ok(plan)
    }

    /// Gives a secret to the hosts whose configuration files name it.
    fn add_copies(&mut self, name: &str, processes: &[Process]) {
        for host in processes.iter().map(|process| &process.host) {
            let of_host = || self.files.iter().filter(|file| file.host == *host);
            let is_needed = of_host().any(
                |file| matches!(&file.content, Content::Settings(text) if names_secret(text, name)),
            );
            if is_needed && of_host().all(|file| file.name != name) {
                let change = if self.dir.join(host).join(name).exists() {
                    Change::None
                } else {
                    Change::New
                };
                self.files.push(HostFile {
                    host: host.clone(),
                    name: name.to_owned(),
                    change,
                    content: Content::Secret,
                });
            }
        }
    }

    /// Writes the secrets first, so that a further run completes an interrupted one.
    pub(super) fn write(&self) -> Result<(), String> {
        let unwritten =
            |path: &Path, error: io::Error| format!("{} can't be written: {error}", path.display());
        for (name, text) in &self.secrets {
            let path = self.dir.join(name);
            keep_or_write(&path, text).map_err(|error| unwritten(&path, error))?;
        }
        for file in &self.files {
            let path = self.dir.join(&file.host).join(&file.name);
            let written = match (&file.content, file.change) {
                (_, Change::None) => Ok(()),
                (Content::Settings(text), Change::New) => keep_or_write(&path, text),
                (Content::Settings(text), Change::Updated) => installation::rewrite(&path, text),
                // A run beside this one may have written its secret first.
                (Content::Secret, _) => keep_or_write(&path, &read(&self.dir.join(&file.name))?),
            };
            written.map_err(|error| unwritten(&path, error))?;
        }
        let Some(text) = &self.targets else {
            return Ok(());
        };
        let path = self.dir.join(TARGETS);
        let written = if path.exists() {
            installation::rewrite(&path, text)
        } else {
            keep_or_write(&path, text)
        };
        written.map_err(|error| unwritten(&path, error))
    }
}

fn targets_text(
    dir: &Path,
    cluster: &str,
    processes: &[Process],
) -> Result<Option<String>, String> {
    Ok(match read_if_there(&dir.join(TARGETS))? {
        Some(before) => targets::updated(&before, processes),
        None => Some(targets::text(cluster, processes)),
    })
}

fn read(path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| error.to_string())
}

/// Text of a file; `None` if there is no such file.
fn read_if_there(path: &Path) -> Result<Option<String>, String> {
    if matches!(path.try_exists(), Ok(false)) {
        Ok(None)
    } else {
        read(path).map(Some)
    }
}

/// Configuration files of earlier runs.
fn configuration_files(dir: &Path) -> io::Result<Vec<(Role, PathBuf)>> {
    let mut found = Vec::new();
    if !dir.try_exists()? {
        return Ok(found);
    }
    for entry in dir.read_dir()? {
        // Files and foreign folders, such as lost+found, belong to no host.
        for file in entry?.path().read_dir().into_iter().flatten() {
            let file = file?;
            found.extend(
                file.file_name()
                    .to_str()
                    .and_then(Role::of_file)
                    .map(|role| (role, file.path())),
            );
        }
    }
    found.sort_by(|a, b| a.1.cmp(&b.1));
    Ok(found)
}

/// Refuses a list without an earlier process. New nodes that know only each other would found a
/// second cluster, and an omitted gateway would keep its old list.
fn refuse_omitted(
    dir: &Path,
    earlier: &[(Role, PathBuf)],
    processes: &[Process],
) -> Result<(), String> {
    let is_named = |file: &Path| {
        processes
            .iter()
            .any(|process| dir.join(&process.host).join(process.file()) == file)
    };
    let Some((role, file)) = earlier.iter().find(|(_, file)| !is_named(file)) else {
        return Ok(());
    };
    let first = if *role == Role::Node {
        "run `switchboard members remove` for it, "
    } else {
        ""
    };
    Err(format!(
        "{} belongs to a process that {} does not name; name the old hosts and the new ones. To give it up, \
         {first}stop it, and delete this file",
        file.display(),
        role.flag()
    ))
}

fn settings_file(
    dir: &Path,
    process: &Process,
    template: &Template<'_>,
) -> Result<HostFile, String> {
    let path = dir.join(&process.host).join(process.file());
    let (change, text) = match read_if_there(&path)? {
        None => (Change::New, template.text(process)),
        Some(before) => {
            let refused = |why| {
                format!(
                    "{}: {why}; correct the file, or delete it to get a new one",
                    path.display()
                )
            };
            let text = template.updated(process, &before).map_err(refused)?;
            (
                if text == before {
                    Change::None
                } else {
                    Change::Updated
                },
                text,
            )
        }
    };
    Ok(HostFile {
        host: process.host.clone(),
        name: process.file(),
        change,
        content: Content::Settings(text),
    })
}

/// Text of a secret that exists in one of the folders. All of its copies have to agree.
fn existing_secret(name: &str, folders: &[PathBuf]) -> Result<Option<String>, String> {
    let words = |text: &str| -> Vec<String> {
        without_filler(text)
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect()
    };
    let mut first: Option<(PathBuf, String)> = None;
    for path in folders.iter().map(|folder| folder.join(name)) {
        let Some(text) = read_if_there(&path)? else {
            continue;
        };
        if words(&text).is_empty() {
            return Err(format!(
                "{} holds no secret; put one there, or delete the file",
                path.display()
            ));
        }
        let (known_path, known) = first.get_or_insert_with(|| (path.clone(), text.clone()));
        if words(known) != words(&text) {
            return Err(format!(
                "{} and {} differ, and no secret is overwritten; delete the one that the cluster does not use",
                known_path.display(),
                path.display()
            ));
        }
    }
    Ok(first.map(|(_, text)| text))
}

/// Text of a new secret, unless running processes may have another one.
fn new_secret(
    name: &str,
    dir: &Path,
    from: Option<&Path>,
    earlier: &[(Role, PathBuf)],
) -> Result<String, String> {
    let mut user = from.filter(|_| name == CLUSTER_SECRET);
    for (_, file) in earlier {
        if names_secret(&read(file)?, name) {
            user = user.or(Some(file));
        }
    }
    match user {
        None => Ok(installation::new_secret()),
        Some(user) => Err(format!(
            "{} is missing, and a new secret would not fit {}; copy the one in use there",
            dir.join(name).display(),
            user.display()
        )),
    }
}
