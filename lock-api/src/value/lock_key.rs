//! What is locked.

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

/// The name of what is locked, such as `payment:order-123`.
///
/// 1 to [`LockKey::MAX_LEN`] bytes of UTF-8 without control characters. Braces, spaces, glob
/// characters and any script are fine: a backend encodes what it must. Two spellings that differ in
/// bytes (for instance in Unicode normalisation) are two keys. Cloning is cheap.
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
    /// The longest key, in bytes.
    pub const MAX_LEN: usize = 512;

    /// Checks `key` and makes it a lock key.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if it is empty, longer than
    /// [`MAX_LEN`](Self::MAX_LEN) bytes, or holds a control character.
    pub fn new(key: impl AsRef<str>) -> Result<Self, Error> {
        let key = key.as_ref();
        check_text("key", key, 1..=Self::MAX_LEN)?;
        Ok(Self(Arc::from(key)))
    }

    /// The key as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A new key with `prefix` put before this one, as the prefix wrapper does for tenants.
    ///
    /// # Errors
    /// As [`LockKey::new`], for the new key.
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

/// A key is text wherever text is wanted.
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

/// So that a map with keys of this type can be searched with text.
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
macro_rules! compared_with {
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

compared_with!(str, &str, String, Cow<'_, str>);

/// What a [`Locker`](crate::Locker) takes as a key: text, or a [`LockKey`] that was checked before.
pub trait IntoLockKey {
    /// Checks the key.
    ///
    /// # Errors
    /// As [`LockKey::new`].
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

/// The result of an earlier check. If that failed, the request for the key fails with its error.
impl IntoLockKey for Result<LockKey, Error> {
    fn into_lock_key(self) -> Self {
        self
    }
}

/// Text that is formatted in the call: `format_args!("order:{id}")`.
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
macro_rules! text {
    ($($text:ty),+) => {$(
        impl IntoLockKey for $text {
            fn into_lock_key(self) -> Result<LockKey, Error> {
                let text: &str = &self;
                LockKey::new(text)
            }
        }
    )+};
}

text!(&str, &&str, &&&str, &mut str);
text!(String, &String, &&String, &mut String);
text!(Cow<'_, str>, &Cow<'_, str>, &&Cow<'_, str>);
text!(Arc<str>, &Arc<str>, &&Arc<str>);
text!(Rc<str>, &Rc<str>, &&Rc<str>);
text!(Box<str>, &Box<str>, &&Box<str>);

macro_rules! tried_from {
    ($($text:ty),+) => {$(
        impl TryFrom<$text> for LockKey {
            type Error = Error;

            fn try_from(key: $text) -> Result<Self, Error> {
                Self::new(key)
            }
        }
    )+};
}

tried_from!(&str, String, &String, Cow<'_, str>, Arc<str>, Box<str>);
