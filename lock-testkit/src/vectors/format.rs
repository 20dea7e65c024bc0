//! Reads files of vectors. A field that the format does not have is an error.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use leasehold::Capability;
use serde::Deserialize;

use super::{
    Operation, describe,
    step::{Mapping, RawStep, Step},
};

/// The version of the format that is read.
const VERSION: u32 = 1;

/// A file that can't be read.
#[derive(Debug, thiserror::Error)]
pub enum VectorError {
    /// The file or folder does not exist, or is not readable.
    #[error("can't read `{path}`")]
    Read {
        /// Which file or folder.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The file does not follow the format; the source says the line and the column.
    #[error("not a file of outcome vectors: `{path}`")]
    Format {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: serde_json::Error,
    },
    /// The file has another version of the format.
    #[error("version {found} of `{path}` is not the known one, {VERSION}")]
    Version {
        /// Which file.
        path: PathBuf,
        /// Its version.
        found: u32,
    },
    /// A value in a vector is out of bounds.
    #[error("a bad value in vector `{vector}`")]
    Value {
        /// Which vector.
        vector: String,
        /// Why.
        source: leasehold::Error,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    version: u32,
    topic: String,
    vectors: Vec<RawVector>,
}

/// A vector as the file has it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawVector {
    name: String,
    #[serde(default)]
    cases: Vec<String>,
    #[serde(default)]
    needs: Vec<String>,
    steps: Vec<RawStep>,
}

/// One vector: steps from the empty state, each with its expected outcome.
#[derive(Clone, Debug)]
pub struct Vector {
    topic: String,
    raw: Arc<RawVector>,
    /// The keys, ids and times that this run uses for those in the file.
    pub(super) mapping: Mapping,
    /// The steps of `raw` under `mapping`.
    pub(super) steps: Vec<Step>,
}

impl Vector {
    /// Every vector of every `.json` file in `folder`, in the order of the files' names.
    ///
    /// # Errors
    /// A file that can't be read, or does not follow the format.
    pub fn read_all(folder: impl AsRef<Path>) -> Result<Vec<Self>, VectorError> {
        let folder = folder.as_ref();
        let unreadable = |source| VectorError::Read { path: folder.to_owned(), source };

        let mut paths = Vec::new();
        for entry in fs::read_dir(folder).map_err(unreadable)? {
            paths.push(entry.map_err(unreadable)?.path());
        }
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        paths.sort_unstable();

        let mut vectors = Vec::new();
        for path in paths {
            vectors.extend(Self::read(&path)?);
        }
        Ok(vectors)
    }

    /// Every vector of one file.
    ///
    /// # Errors
    /// As [`read_all`](Self::read_all).
    pub fn read(path: impl AsRef<Path>) -> Result<Vec<Self>, VectorError> {
        let path = path.as_ref().to_owned();
        let read = leasehold::setting::read_file(&path);
        let text = match read.and_then(|bytes| io::read_to_string(&bytes[..])) {
            Ok(text) => text,
            Err(source) => return Err(VectorError::Read { path, source }),
        };
        Self::parse(&text, path)
    }

    /// Every vector in `text`, which was read from the file at `path`.
    pub(super) fn parse(text: &str, path: PathBuf) -> Result<Vec<Self>, VectorError> {
        let file: RawFile = match serde_json::from_str(text) {
            Ok(file) => file,
            Err(source) => return Err(VectorError::Format { path, source }),
        };
        if file.version != VERSION {
            return Err(VectorError::Version { path, found: file.version });
        }

        let build = |raw: RawVector| {
            let name = raw.name.clone();
            Self::new(file.topic.clone(), Arc::new(raw), Mapping::default())
                .map_err(|source| VectorError::Value { vector: name, source })
        };
        file.vectors.into_iter().map(build).collect()
    }

    /// Returns the same vector with other keys, ids and times.
    pub(crate) fn with_mapping(&self, mapping: Mapping) -> leasehold::Result<Self> {
        Self::new(self.topic.clone(), Arc::clone(&self.raw), mapping)
    }

    fn new(topic: String, raw: Arc<RawVector>, mapping: Mapping) -> leasehold::Result<Self> {
        let steps = raw.steps.iter().map(|step| step.map(&mapping)).collect::<Result<_, _>>()?;
        Ok(Self { topic, raw, mapping, steps })
    }

    /// What the vector's file is about.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// What the vector shows, as a sentence.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.raw.name
    }

    /// The cases of the [conformance suite](crate::suite) that run this vector against a backend.
    pub fn cases(&self) -> impl Iterator<Item = &str> {
        self.raw.cases.iter().map(String::as_str)
    }

    /// How many steps the vector has.
    #[must_use]
    pub const fn steps(&self) -> usize {
        self.steps.len()
    }

    /// The capabilities that an implementation needs to run the vector.
    pub fn needs(&self) -> impl Iterator<Item = Capability> {
        let is_needed =
            |capability: &Capability| self.raw.needs.iter().any(|name| name == capability.name());
        Capability::ALL.iter().copied().filter(is_needed)
    }

    /// The time of the last step.
    pub(crate) fn duration(&self) -> Duration {
        self.steps.last().map_or(Duration::ZERO, |step| step.at)
    }

    /// The shortest TTL, minimum hold or wait in the vector.
    pub(crate) fn shortest_interval(&self) -> Duration {
        let lengths = self.steps.iter().flat_map(|step| match &step.operation {
            Operation::TryAcquire(request) => [Some(request.ttl().get()), request.min_hold(), None],
            Operation::Acquire { request, deadline } => {
                let timeout = deadline.checked_sub(step.at);
                [Some(request.ttl().get()), request.min_hold(), timeout]
            }
            Operation::Extend { ttl, .. } => [Some(ttl.get()), None, None],
            _ => [None; 3],
        });
        lengths.flatten().filter(|length| !length.is_zero()).min().unwrap_or(Duration::MAX)
    }

    /// The longest TTL or minimum hold in the vector.
    pub(crate) fn longest_lease(&self) -> Duration {
        let lengths = self.steps.iter().map(|step| match &step.operation {
            Operation::TryAcquire(request) | Operation::Acquire { request, .. } => {
                request.ttl().get().max(request.min_hold().unwrap_or_default())
            }
            Operation::Extend { ttl, .. } => ttl.get(),
            _ => Duration::ZERO,
        });
        lengths.max().unwrap_or_default()
    }

    /// Describes the first `count` steps for a failure message, as a numbered list.
    pub(crate) fn describe_steps(&self, count: usize) -> String {
        let line = |(number, step)| format!("  {number}. {}", describe::step(step, &self.mapping));
        (1..=count).zip(&self.steps).map(line).collect::<Vec<_>>().join("\n")
    }
}
