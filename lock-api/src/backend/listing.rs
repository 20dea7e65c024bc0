//! Request and response types for paginated key listings.

use std::fmt;

use crate::{Error, KeyState, LockKey, Result, value::check_text};

/// A request for one page of the keys that start with a prefix.
///
/// All values are validated when the request is built, so backends can rely on the documented
/// bounds.
///
/// ```
/// use leasehold::ListRequest;
///
/// let request = ListRequest::new("payment:")?.page_size(50)?;
/// assert!(ListRequest::new("line\nbreak").is_err());
/// # let _ = request;
/// # Ok::<(), leasehold::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListRequest {
    prefix: String,
    page_size: usize,
    after: Option<Cursor>,
}

impl ListRequest {
    /// The default page size.
    pub const DEFAULT_PAGE: usize = 100;
    /// The maximum page size. It is limited because a server blocks other clients while it builds a
    /// page.
    pub const MAX_PAGE: usize = 1_000;

    /// Creates a request for the first page of keys that start with `prefix`.
    ///
    /// The prefix is matched byte for byte, without wildcards. An empty prefix matches every key.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the prefix is longer than
    /// [`LockKey::MAX_LEN`] bytes or contains a control character.
    pub fn new(prefix: impl Into<String>) -> Result<Self> {
        let prefix = prefix.into();
        check_text("prefix", &prefix, 0..=LockKey::MAX_LEN)?;
        Ok(Self { prefix, page_size: Self::DEFAULT_PAGE, after: None })
    }

    /// Sets the number of keys per page. The default is [`DEFAULT_PAGE`](Self::DEFAULT_PAGE).
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) unless `keys` is between 1 and
    /// [`MAX_PAGE`](Self::MAX_PAGE).
    pub fn page_size(mut self, keys: usize) -> Result<Self> {
        if keys == 0 || keys > Self::MAX_PAGE {
            return Err(Error::invalid("page_size", keys, format_args!("1 to {}", Self::MAX_PAGE)));
        }
        self.page_size = keys;
        Ok(self)
    }

    /// Requests the page after the one that returned `cursor`.
    #[must_use]
    pub fn after(mut self, cursor: Cursor) -> Self {
        self.after = Some(cursor);
        self
    }

    /// Returns the key prefix.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the requested page size.
    #[must_use]
    pub const fn page(&self) -> usize {
        self.page_size
    }

    /// Returns the cursor to continue from, or `None` for the first page.
    #[must_use]
    pub const fn cursor(&self) -> Option<&Cursor> {
        self.after.as_ref()
    }

    /// The same request with `prefix` before its own, for wrappers.
    pub(crate) fn prefixed(&self, prefix: &str) -> Result<Self> {
        let longer = Self::new(format!("{prefix}{}", self.prefix))?;
        Ok(Self { page_size: self.page_size, after: self.after.clone(), ..longer })
    }
}

/// An opaque position in a listing, valid only for the same prefix and backend.
///
/// A cursor needs escaping in a URL or shell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Cursor(String);

impl Cursor {
    /// Creates a cursor from the backend's own encoding of a position.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the cursor as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Creates the error that a backend returns for a cursor it did not issue.
    #[must_use]
    pub fn refused(&self) -> Error {
        Error::invalid("cursor", format_args!("{:?}", self.0), "one that this backend gave")
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct KeyPage {
    /// The keys in use. Each was read at a different time.
    pub keys: Vec<ListedKey>,
    /// The cursor for the next page, or `None` on the last page. An empty page is not necessarily
    /// the last.
    pub next: Option<Cursor>,
}

/// A key that is held or waited for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ListedKey {
    /// The key.
    pub key: LockKey,
    /// An atomic snapshot of the key's holders and waiters.
    pub state: KeyState,
}
