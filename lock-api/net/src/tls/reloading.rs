//! Reads the certificate files again for each connection, so that they can be rotated.

use std::{fmt, path::Path};

use leasehold::{__internal::Mutex, Error, Result, observe};

use super::{Certificates, Pem};

type Build<T> = dyn Fn(&Certificates) -> Result<T> + Send + Sync;

/// A value that is built from certificates, and built again when their files change.
pub struct Reloading<T> {
    build: Box<Build<T>>,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// The content that was read last.
    seen: Certificates,
    /// The content from which `value` was built.
    used: Certificates,
    value: T,
}

impl<T: Clone> Reloading<T> {
    /// Builds the first value.
    ///
    /// # Errors
    /// The error of `build`.
    pub fn new(
        certificates: Certificates,
        build: impl Fn(&Certificates) -> Result<T> + Send + Sync + 'static,
    ) -> Result<Self> {
        let value = build(&certificates)?;
        let state = State { seen: certificates.clone(), used: certificates, value };
        Ok(Self { build: Box::new(build), state: Mutex::new(state) })
    }

    /// The value for a new connection. An unusable root or identity keeps its last usable
    /// content, because a certificate and its key may not match while they are being replaced.
    pub fn current(&self) -> T {
        let State { seen, used, value } = &mut *self.state.lock();
        let now = Certificates {
            root: seen.root.as_ref().map(reread),
            identity: seen.identity.as_ref().map(|(chain, key)| (reread(chain), reread(key))),
        };

        if now != *seen {
            let rebuild = |content: Certificates| Ok(((self.build)(&content)?, content));
            let rebuilt: Result<_> = rebuild(now.clone()).or_else(|error: Error| {
                observe::warn!(
                    %error,
                    "a changed certificate file is unusable: the last usable content stays in use"
                );
                rebuild(Certificates { root: now.root.clone(), ..used.clone() })
                    .or_else(|_| rebuild(Certificates { root: used.root.clone(), ..now.clone() }))
            });
            if let Ok(rebuilt) = rebuilt {
                (*value, *used) = rebuilt;
            }
            *seen = now;
        }
        value.clone()
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

/// A missing file keeps its content. So does a pipe, since opening it again could block.
fn reread(pem: &Pem) -> Pem {
    let file = pem.file.as_ref().filter(|file| Path::new(file).is_file());
    file.and_then(|file| Pem::from_file(pem.field, file).ok()).unwrap_or_else(|| pem.clone())
}
