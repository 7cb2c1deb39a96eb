//! Files with secrets or keys that may change while the process runs.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::lock::{Lock, ReadMostly};
use crate::text_file::read_bytes;

/// Contents of a file at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contents {
    /// Digest of a regular file.
    Regular([u8; 32]),
    /// The file is a pipe or a device, which can be read only once.
    Stream,
    /// The file is missing, or can't be read.
    Unreadable,
}

impl Contents {
    /// Looks at a file. Blocks.
    pub fn of(path: &Path) -> Self {
        if path.metadata().is_ok_and(|file| !file.is_file()) {
            return Self::Stream;
        }
        read_bytes(path).map_or(Self::Unreadable, |bytes| {
            Self::Regular(Sha256::digest(bytes).into())
        })
    }
}

/// Reason why a value can't be read, with the setting and the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnusableFile(pub String);

type Reader<T> = Box<dyn Fn() -> Result<T, UnusableFile> + Send + Sync>;

/// Value that is read from files, and again when they have changed. Clones share it.
pub struct Reloadable<T>(Arc<Shared<T>>);

struct Shared<T> {
    value: ReadMostly<Arc<T>>,
    source: Option<Source<T>>,
}

struct Source<T> {
    files: Vec<PathBuf>,
    /// Contents from which the value was made.
    contents: Lock<Vec<Contents>>,
    read: Reader<T>,
}

fn contents_of(files: &[PathBuf]) -> Vec<Contents> {
    files.iter().map(|file| Contents::of(file)).collect()
}

impl<T> Reloadable<T> {
    /// Makes the first value with `read`, which reads `files`.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn read(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, UnusableFile> + Send + Sync + 'static,
    ) -> Result<Self, UnusableFile> {
        // In this order, the next reload sees a change that comes in between.
        let contents = Lock::new(contents_of(&files));
        let value = ReadMostly::new(Arc::new(read()?));

        let source = Some(Source {
            files,
            contents,
            read: Box::new(read),
        });
        Ok(Self(Arc::new(Shared { value, source })))
    }

    /// Whether the value comes from files.
    pub fn has_files(&self) -> bool {
        self.0.source.is_some()
    }

    /// Latest value that could be read.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.0.value.read())
    }

    /// Replaces the value if a file has changed, and returns whether it did. Blocks.
    ///
    /// # Errors
    /// If the changed files give no value. The former one stays.
    pub fn reload(&self) -> Result<bool, UnusableFile> {
        let Some(source) = &self.0.source else {
            return Ok(false);
        };
        let mut former = source.contents.lock();
        if let Some(at) = former.iter().position(|it| *it == Contents::Stream) {
            return source.refuse_changes(&former, &source.files[at]);
        }

        let contents = contents_of(&source.files);
        if contents == *former {
            return Ok(false);
        }
        let value = Arc::new((source.read)()?);
        *self.0.value.write() = value;
        *former = contents;
        Ok(true)
    }
}

impl<T> Source<T> {
    /// Result of a reload for files of which one is a `stream`.
    fn refuse_changes(&self, former: &[Contents], stream: &Path) -> Result<bool, UnusableFile> {
        let mut files = self.files.iter().zip(former);
        if files.all(|(file, was)| *was == Contents::Stream || *was == Contents::of(file)) {
            return Ok(false);
        }
        Err(UnusableFile(format!(
            "{} is no regular file and can be read only once, so the change needs a restart",
            stream.display()
        )))
    }
}

/// Value without files, which never changes.
impl<T> From<T> for Reloadable<T> {
    fn from(value: T) -> Self {
        let value = ReadMostly::new(Arc::new(value));
        let source = None;
        Self(Arc::new(Shared { value, source }))
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Omits the value.
impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reloadable")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn number_in(files: &[&Path]) -> Reloadable<u32> {
        let file = files[0].to_owned();
        let read = move || {
            let number = fs::read_to_string(&file)
                .ok()
                .and_then(|it| it.parse().ok());
            number.ok_or_else(|| UnusableFile(String::from("no number")))
        };
        Reloadable::read(files.iter().map(PathBuf::from).collect(), read).unwrap()
    }

    #[test]
    fn only_a_usable_change_replaces_the_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "1").unwrap();
        let number = number_in(&[file.path()]);
        assert_eq!(number.reload(), Ok(false));

        fs::write(&file, "one").unwrap();
        assert!(number.reload().is_err() && number.reload().is_err());
        assert_eq!(*number.current(), 1);

        fs::write(&file, "2").unwrap();
        assert_eq!((number.reload(), number.reload()), (Ok(true), Ok(false)));
        assert_eq!(*number.current(), 2);
    }

    #[test]
    fn a_device_is_read_only_once() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "1").unwrap();
        let number = number_in(&[file.path(), Path::new("/dev/null")]);
        assert_eq!(number.reload(), Ok(false));

        fs::write(&file, "2").unwrap();
        assert!(number.reload().unwrap_err().0.contains("needs a restart"));
    }
}
