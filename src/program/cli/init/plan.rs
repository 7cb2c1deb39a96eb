//! Files that a run of `init` writes. All checks come before the first write.

use std::io;
use std::path::{Path, PathBuf};

use switchboard_runtime::net::{TextFileError, read_text};
use switchboard_runtime::secret_file::{self, SecretFileError};

use super::processes::{Process, Role};
use super::settings::{Template, UpdateError, names_secret};
use super::targets::{self, TARGETS};
use crate::installation::{
    self, CLUSTER_SECRET, FIRST_KEY, METRICS_KEY, TOKEN_SECRET, UPSTREAM_SECRET, keep_or_write,
};

/// Reason why a run writes no files, or not all of them.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("{dir} can't be read: {source}")]
    ReadDir { dir: PathBuf, source: io::Error },
    #[error(transparent)]
    ReadFile(#[from] TextFileError),
    #[error(transparent)]
    Secret(#[from] SecretFileError),
    #[error("{path} can't be written: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error(
        "{path} belongs to a process that {} does not name; name the old hosts and the new ones. To give it up, \
         {}stop it, and delete this file",
        role.flag(),
        if role.has_node() { "run `switchboard members remove` for it, " } else { "" }
    )]
    OmittedProcess { path: PathBuf, role: Role },
    #[error("{path}: {source}; correct the file, or delete it to get a new one")]
    Settings { path: PathBuf, source: UpdateError },
    #[error("{0} holds no secret; put one there, or delete the file")]
    EmptySecret(PathBuf),
    #[error(
        "{0} and {1} differ, and no secret is overwritten; delete the one that the cluster does not use"
    )]
    SecretsDiffer(PathBuf, PathBuf),
    #[error(
        "{path} is missing, and a new secret would not fit {used_by}; copy the one in use there"
    )]
    MissingSecret { path: PathBuf, used_by: PathBuf },
}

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

/// Configuration file of an earlier run.
struct EarlierFile {
    role: Role,
    path: PathBuf,
}

/// File with a secret, in the folder of the run.
struct SecretFile {
    name: &'static str,
    text: String,
}

/// Files of a run.
pub(super) struct Plan<'a> {
    dir: &'a Path,
    secrets: Vec<SecretFile>,
    pub(super) files: Vec<HostFile>,
    /// Text of the file of targets; `None` without hosts, and if its list can't be updated.
    pub(super) targets: Option<String>,
}

impl<'a> Plan<'a> {
    /// Compares the wanted files with those in `dir`. `from` is the folder of an installation on
    /// one machine, whose secrets count as existing ones.
    pub(super) fn new(
        dir: &'a Path,
        from: Option<&Path>,
        processes: &[Process],
        template: &Template<'_>,
    ) -> Result<Self, PlanError> {
        let earlier = configuration_files(dir).map_err(|source| PlanError::ReadDir {
            dir: dir.to_owned(),
            source,
        })?;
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

        let mut folders: Vec<PathBuf> = from.into_iter().chain([dir]).map(Path::to_owned).collect();
        let earlier_hosts = earlier.iter().filter_map(|file| file.path.parent());
        folders.extend(earlier_hosts.map(Path::to_owned));
        folders.extend(processes.iter().map(|process| dir.join(&process.host)));

        for name in [
            CLUSTER_SECRET,
            FIRST_KEY,
            TOKEN_SECRET,
            UPSTREAM_SECRET,
            METRICS_KEY,
        ] {
            let text = match existing_secret(name, &folders)? {
                Some(text) => text,
                None => new_secret(name, dir, from, &earlier)?,
            };
            plan.secrets.push(SecretFile { name, text });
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
    pub(super) fn write(&self) -> Result<(), PlanError> {
        let unwritten = |path: &Path, source| PlanError::Write {
            path: path.to_owned(),
            source,
        };

        for SecretFile { name, text } in &self.secrets {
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
                (Content::Secret, _) => {
                    keep_or_write(&path, &read_text(&self.dir.join(&file.name))?)
                }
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
) -> Result<Option<String>, PlanError> {
    Ok(match read_if_there(&dir.join(TARGETS))? {
        Some(before) => targets::updated(&before, processes),
        None => Some(targets::text(cluster, processes)),
    })
}

/// Text of a file; `None` if there is no such file.
fn read_if_there(path: &Path) -> Result<Option<String>, PlanError> {
    if matches!(path.try_exists(), Ok(false)) {
        Ok(None)
    } else {
        Ok(Some(read_text(path)?))
    }
}

/// Configuration files of earlier runs.
fn configuration_files(dir: &Path) -> io::Result<Vec<EarlierFile>> {
    let mut found = Vec::new();
    if !dir.try_exists()? {
        return Ok(found);
    }

    for entry in dir.read_dir()? {
        // Files and foreign folders, such as lost+found, belong to no host.
        for file in entry?.path().read_dir().into_iter().flatten() {
            let file = file?;
            if let Some(role) = file.file_name().to_str().and_then(Role::of_file) {
                let path = file.path();
                found.push(EarlierFile { role, path });
            }
        }
    }

    found.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(found)
}

/// Refuses a list without an earlier process. New nodes that know only each other would found a
/// second cluster, and an omitted gateway would keep its old list.
fn refuse_omitted(
    dir: &Path,
    earlier: &[EarlierFile],
    processes: &[Process],
) -> Result<(), PlanError> {
    let is_named = |file: &Path| {
        processes
            .iter()
            .any(|process| dir.join(&process.host).join(process.file()) == file)
    };

    match earlier.iter().find(|file| !is_named(&file.path)) {
        Some(omitted) => Err(PlanError::OmittedProcess {
            path: omitted.path.clone(),
            role: omitted.role,
        }),
        None => Ok(()),
    }
}

fn settings_file(
    dir: &Path,
    process: &Process,
    template: &Template<'_>,
) -> Result<HostFile, PlanError> {
    let path = dir.join(&process.host).join(process.file());
    let (change, text) = match read_if_there(&path)? {
        None => (Change::New, template.text(process)),
        Some(before) => {
            let text = template
                .updated(process, &before)
                .map_err(|source| PlanError::Settings { path, source })?;
            if text == before {
                (Change::None, text)
            } else {
                (Change::Updated, text)
            }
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
fn existing_secret(name: &str, folders: &[PathBuf]) -> Result<Option<String>, PlanError> {
    let secrets = |path: &Path, text: &str| match name {
        FIRST_KEY | UPSTREAM_SECRET => secret_file::SecretFile::of_one(path).parse(text),
        _ => secret_file::SecretFile::of_several(path).parse(text),
    };

    let mut first: Option<(PathBuf, String)> = None;
    for path in folders.iter().map(|folder| folder.join(name)) {
        let Some(text) = read_if_there(&path)? else {
            continue;
        };
        if secrets(&path, &text)?.is_empty() {
            return Err(PlanError::EmptySecret(path));
        }

        let (known_path, known) = first.get_or_insert_with(|| (path.clone(), text.clone()));
        if secrets(known_path, known)? != secrets(&path, &text)? {
            return Err(PlanError::SecretsDiffer(known_path.clone(), path));
        }
    }
    Ok(first.map(|(_, text)| text))
}

/// Text of a new secret, unless running processes may have another one.
fn new_secret(
    name: &str,
    dir: &Path,
    from: Option<&Path>,
    earlier: &[EarlierFile],
) -> Result<String, PlanError> {
    // The state of an installation on one machine depends on its cluster secret.
    let mut used_by = if name == CLUSTER_SECRET { from } else { None };
    for file in earlier {
        if names_secret(&read_text(&file.path)?, name) {
            used_by = used_by.or(Some(&file.path));
        }
    }

    match used_by {
        None => Ok(installation::new_secret(name)),
        Some(used_by) => Err(PlanError::MissingSecret {
            path: dir.join(name),
            used_by: used_by.to_owned(),
        }),
    }
}
