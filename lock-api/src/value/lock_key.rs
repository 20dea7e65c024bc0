//! Validated lock keys, and conversions from string types.

use std::{
    borrow::{Borrow, Cow},
    fmt,
    ops::Deref,
    rc::Rc,
    str::FromStr,
    sync::Arc,
};

use super::check_text;
use crate::Error;

/// The name of a lock, such as `payment:order-123`.
///
/// A key is 1 to [`LockKey::MAX_LEN`] bytes of UTF-8 without control characters. Braces, spaces,
/// glob characters and non-ASCII text are allowed, and backends escape them as needed. Keys are
/// compared byte for byte, without Unicode normalization, and are cheap to clone.
///
/// ```
/// use leasehold::LockKey;
///
/// let key = LockKey::new("payment:order-123")?;
/// assert_eq!(key.as_str(), "payment:order-123");
/// assert!(LockKey::new("").is_err());
/// assert!(LockKey::new("line\nbreak").is_err());
/// # Ok::<(), leasehold::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(try_from = "String", into = "String")
)]
pub struct LockKey(Arc<str>);

impl LockKey {
    /// The maximum length of a key, in bytes.
    pub const MAX_LEN: usize = 512;

    /// Validates `key` and creates a lock key from it.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if the key is empty, is longer than
    /// [`MAX_LEN`](Self::MAX_LEN) bytes, or contains a control character.
    pub fn new(key: impl AsRef<str>) -> Result<Self, Error> {
        let key = key.as_ref();
        check_text("key", key, 1..=Self::MAX_LEN)?;
        Ok(Self(Arc::from(key)))
    }

    /// Returns the key as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a new key with `prefix` prepended, as the [`Prefix`](crate::wrap::Prefix) wrapper
    /// does.
    ///
    /// # Errors
    ///
    /// Fails like [`LockKey::new`] if the result is not a valid key.
    pub fn prefixed(&self, prefix: &str) -> Result<Self, Error> {
        Self::new(format!("{prefix}{self}"))
    }
}

impl fmt::Display for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

/// Allows a key to be used wherever a `&str` is expected.
impl Deref for LockKey {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for LockKey {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

/// Allows looking up a `&str` in a map keyed by `LockKey`.
impl Borrow<str> for LockKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<&LockKey> for String {
    fn from(key: &LockKey) -> Self {
        key.as_str().to_owned()
    }
}

impl From<LockKey> for String {
    fn from(key: LockKey) -> Self {
        key.as_str().to_owned()
    }
}

impl From<LockKey> for Arc<str> {
    fn from(key: LockKey) -> Self {
        key.0
    }
}

impl FromStr for LockKey {
    type Err = Error;

    fn from_str(key: &str) -> Result<Self, Error> {
        Self::new(key)
    }
}

/// Comparisons with text, either way round.
macro_rules! impl_partial_eq {
    ($($text:ty),+) => {$(
        impl PartialEq<$text> for LockKey {
            fn eq(&self, other: &$text) -> bool {
                let text: &str = other;
                self.as_str() == text
            }
        }

        impl PartialEq<LockKey> for $text {
            fn eq(&self, other: &LockKey) -> bool {
                other == self
            }
        }
    )+};
}

impl_partial_eq!(str, &str, String, Cow<'_, str>);

/// A type that a [`Locker`](crate::Locker) accepts as a key: a string, or an already validated
/// [`LockKey`].
pub trait IntoLockKey {
    /// Validates the value and converts it into a key.
    ///
    /// # Errors
    ///
    /// See [`LockKey::new`].
    fn into_lock_key(self) -> Result<LockKey, Error>;
}

impl IntoLockKey for LockKey {
    fn into_lock_key(self) -> Result<LockKey, Error> {
        Ok(self)
    }
}

impl IntoLockKey for &LockKey {
    fn into_lock_key(self) -> Result<LockKey, Error> {
        Ok(self.clone())
    }
}

impl IntoLockKey for &&LockKey {
    fn into_lock_key(self) -> Result<LockKey, Error> {
        Ok((*self).clone())
    }
}

/// Accepts the result of an earlier validation. If it is an error, the request fails with it.
impl IntoLockKey for Result<LockKey, Error> {
    fn into_lock_key(self) -> Self {
        self
    }
}

/// Accepts the output of `format_args!`.
impl IntoLockKey for fmt::Arguments<'_> {
    fn into_lock_key(self) -> Result<LockKey, Error> {
        match self.as_str() {
            Some(text) => LockKey::new(text),
            None => LockKey::new(self.to_string()),
        }
    }
}

/// Each form in which programs have text, and the references that iterators and closures give to
/// it.
macro_rules! impl_into_lock_key {
    ($($text:ty),+) => {$(
        impl IntoLockKey for $text {
            fn into_lock_key(self) -> Result<LockKey, Error> {
                let text: &str = &self;
                LockKey::new(text)
            }
        }
    )+};
}

impl_into_lock_key!(&str, &&str, &&&str, &mut str);
impl_into_lock_key!(String, &String, &&String, &mut String);
impl_into_lock_key!(Cow<'_, str>, &Cow<'_, str>, &&Cow<'_, str>);
impl_into_lock_key!(Arc<str>, &Arc<str>, &&Arc<str>);
impl_into_lock_key!(Rc<str>, &Rc<str>, &&Rc<str>);
impl_into_lock_key!(Box<str>, &Box<str>, &&Box<str>);

macro_rules! impl_try_from {
    ($($text:ty),+) => {$(
        impl TryFrom<$text> for LockKey {
            type Error = Error;

            fn try_from(key: $text) -> Result<Self, Error> {
                Self::new(key)
            }
        }
    )+};
}

impl_try_from!(&str, String, &String, Cow<'_, str>, Arc<str>, Box<str>);
