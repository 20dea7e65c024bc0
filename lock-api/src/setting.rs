//! Reads settings as people type and save them. This is for those who write backends and commands:
//! it is the reader behind [`ConfigBuilder::env`](crate::ConfigBuilder::env).
//!
//! | Setting | Is written as |
//! |---|---|
//! | any | with or without white space, line ends or quotes around it |
//! | a duration | seconds (`30`, `1.5`), or with units in any case (`250ms`, `1m 30s`, `2H`) |
//! | a switch | `true`, `yes`, `on`, `1`; `false`, `no`, `off`, `0`; in any case |
//!
//! A duration of 10,000 or more without a unit is logged as a warning: it is read as seconds, but
//! is often meant as milliseconds.
//!
//! ```
//! use std::time::Duration;
//!
//! let lookup = |name: &str| (name == "TTL").then(|| "\"30\"\r\n".to_owned());
//! assert_eq!(leasehold::setting::read("ttl", &lookup)?, Some(Duration::from_secs(30)));
//! # Ok::<(), leasehold::Error>(())
//! ```

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    time::Duration,
};

use crate::{Error, Result};

/// From this number on, a duration without a unit may be meant as milliseconds.
const MAYBE_MILLISECONDS: f64 = 10_000.0;

/// The largest file that [`read_file`] reads. A system's whole trust store has a fiftieth of it.
const MAX_FILE_MIB: u64 = 16;

/// A value that can be written as text.
pub trait Setting: Sized {
    /// Reads text that is [trimmed](trim).
    ///
    /// # Errors
    /// What the text must be instead, to follow "must be". It does not repeat the text, which may
    /// be a secret in the wrong place.
    fn from_text(text: &str) -> Result<Self, &'static str>;

    /// Why `text`, from which this value was read, may not say what its writer meant.
    fn warning(&self, _text: &str) -> Option<String> {
        None
    }
}

/// The text without what editors, shells and secret stores leave around a value: a byte order mark,
/// white space, line ends, and a pair of quotes.
#[must_use]
pub fn trim(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let within = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).map_or(text, str::trim)
}

/// Reads one value, and logs its [warning](Setting::warning) if it has one.
///
/// # Errors
/// As [`Setting::from_text`].
pub fn parse<T: Setting>(text: &str) -> Result<T, &'static str> {
    parse_field(None, text)
}

pub(crate) fn parse_field<T: Setting>(field: Option<&str>, text: &str) -> Result<T, &'static str> {
    let text = trim(text);
    let value = T::from_text(text)?;
    if let Some(warning) = value.warning(text) {
        tracing::warn!(setting = field, "{warning}");
    }
    Ok(value)
}

/// Reads the variable that has the name of `field` in capitals. One that is empty is not set.
///
/// # Errors
/// [`Invalid`](crate::ErrorKind::Invalid) if it can't be read. The error does not show the value.
pub fn read<T: Setting>(
    field: &'static str,
    lookup: &impl Fn(&str) -> Option<String>,
) -> Result<Option<T>> {
    let text = lookup(&field.to_uppercase()).filter(|text| !trim(text).is_empty());
    let parse = |text: String| {
        parse_field(Some(field), &text).map_err(|bound| Error::unreadable(field, &text, bound))
    };
    text.map(parse).transpose()
}

/// Reads a file that a setting names, such as a certificate or a password.
///
/// # Errors
/// It can't be read, or is larger than 16 MiB: then the path is wrong, and may be that of a device
/// without an end.
pub fn read_file(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    let max_bytes = MAX_FILE_MIB << 20;
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut content)?;

    if content.len() as u64 > max_bytes {
        let message = format!("it is larger than the limit of {MAX_FILE_MIB} MiB");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(content)
}

/// Looks variables up in the environment of this process, under a prefix.
pub fn environment(prefix: &str) -> impl Fn(&str) -> Option<String> {
    // A value that is not UTF-8 must not count as unset. It is refused like other unreadable text.
    move |name| Some(std::env::var_os(format!("{prefix}{name}"))?.to_string_lossy().into_owned())
}

impl Setting for String {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        Ok(text.to_owned())
    }
}

impl Setting for u32 {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        text.parse().map_err(|_no_number| "a whole number")
    }
}

impl Setting for usize {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        text.parse().map_err(|_no_number| "a whole number")
    }
}

impl Setting for bool {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        match &*text.to_ascii_lowercase() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err("true or false"),
        }
    }
}

impl Setting for Duration {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        const BOUND: &str = "a duration such as `30s`";
        if let Ok(seconds) = text.parse() {
            return Self::try_from_secs_f64(seconds).map_err(|_out_of_range| BOUND);
        }

        match humantime::parse_duration(&text.to_ascii_lowercase()) {
            Ok(_) if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") => {
                Err("a duration with `m` for minutes or `months` for months, since `M` can be both")
            }
            Ok(duration) => Ok(duration),
            Err(_) if text.contains(',') => Err("a duration without a comma, such as `1.5s`"),
            Err(_) => Err(BOUND),
        }
    }

    fn warning(&self, text: &str) -> Option<String> {
        text.parse().is_ok_and(|number: f64| number >= MAYBE_MILLISECONDS).then(|| {
            let read = humantime::format_duration(*self);
            format!("`{text}` has no unit, and is read as seconds ({read}): write `{text}ms` or `{text}s`")
        })
    }
}

/// Reads an optional duration from a serde format (feature `serde`). Name it in
/// `#[serde(deserialize_with = "…")]`. It must be text: in a file, a number means milliseconds as
/// often as seconds.
///
/// # Errors
/// That of the format, with what the value must be.
#[cfg(feature = "serde")]
pub fn deserialize_duration<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    let written: Option<written::WrittenDuration> = serde::Deserialize::deserialize(deserializer)?;
    Ok(written.map(|written| written.0))
}

#[cfg(feature = "serde")]
pub(crate) mod written {
    use std::{fmt, time::Duration};

    use serde::de::{Deserialize, Deserializer, Error, Visitor};

    /// A duration in a file.
    pub(crate) struct WrittenDuration(pub(crate) Duration);

    impl<'de> Deserialize<'de> for WrittenDuration {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_str(Text)
        }
    }

    struct Text;

    impl Visitor<'_> for Text {
        type Value = WrittenDuration;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a duration as text with its unit, such as \"30s\"")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
            let refuse = |bound| E::custom(format_args!("must be {bound}"));
            super::parse(text).map(WrittenDuration).map_err(refuse)
        }
    }
}
