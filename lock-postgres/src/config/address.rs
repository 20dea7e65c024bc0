//! [`Address`]: a connection string, parsed into options with the names that they have in libpq.
//!
//! The string is either a [URL](super::url) or [key/value pairs](super::pairs). The validation then
//! removes the options step by step, as it turns them into settings. No error shows the string,
//! since it may contain a password.

use std::collections::BTreeMap;

use leasehold::{Error, Result, setting};

use super::{pairs, url};

/// Each of sqlx's own option names, with its name in libpq.
pub(super) const SQLX_NAMES: [(&str, &str); 5] = [
    ("ssl-mode", "sslmode"),
    ("ssl-root-cert", "sslrootcert"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
];

pub(super) struct Address<'a> {
    /// The setting that it came from, for errors: `url` or `listen_url`.
    pub(super) field: &'static str,
    /// The whole connection string. Errors give only its length.
    text: &'a str,
    /// All options by name, including `host`, `port`, `user` and `dbname`, but not the password.
    pub(super) options: BTreeMap<String, String>,
    pub(super) password: Option<Vec<u8>>,
    /// The name of the option that follows an unquoted password. Errors hide it, since it may be
    /// the rest of that password.
    pub(super) option_after_password: Option<&'a str>,
}

impl<'a> Address<'a> {
    pub(super) fn parse(field: &'static str, text: &'a str) -> Result<Self> {
        let text = setting::trim(text);
        let mut address = Self {
            field,
            text,
            options: BTreeMap::new(),
            password: None,
            option_after_password: None,
        };

        match url::without_scheme(text) {
            Some(rest) => url::read(rest, &mut address)?,
            None if pairs::starts_with_pair(text) => pairs::read(text, &mut address)?,
            None => {
                return Err(address.invalid(
                    "a url such as `postgres://USER:PASSWORD@HOST:5432/DATABASE`, with nothing \
                     else before the `://`, or PostgreSQL's `host=HOST user=USER dbname=DATABASE`",
                ));
            }
        }

        address.rename_sqlx_options()?;
        // As in libpq, an empty option counts as unset. An empty `sslmode` stays, to be rejected.
        address.options.retain(|name, value| !value.is_empty() || name == "sslmode");
        Ok(address)
    }

    fn rename_sqlx_options(&mut self) -> Result<()> {
        for (sqlx_name, name) in SQLX_NAMES {
            let Some(value) = self.take(sqlx_name) else { continue };
            if self.get(name).is_some_and(|existing| existing != value) {
                let bound = format!("an address in which `{sqlx_name}` and `{name}` say the same");
                return Err(self.invalid(&bound));
            }
            self.options.insert(name.to_owned(), value);
        }
        Ok(())
    }

    /// Sets an option, in place of an earlier value.
    pub(super) fn set(&mut self, name: &str, value: Vec<u8>) -> Result<()> {
        if name == "password" {
            self.password = Some(value).filter(|value| !value.is_empty());
            return Ok(());
        }
        let value = self.checked_text(name, value)?;
        self.options.insert(name.to_owned(), value);
        Ok(())
    }

    /// Appends `separator` and `value` to an option, or sets the option if it has no value yet.
    pub(super) fn append(&mut self, name: &str, separator: &str, value: Vec<u8>) -> Result<()> {
        let value = self.checked_text(name, value)?;
        if let Some(list) = self.options.get_mut(name) {
            list.push_str(separator);
            list.push_str(&value);
        } else {
            self.options.insert(name.to_owned(), value);
        }
        Ok(())
    }

    /// Converts a value to text. A value that contains `password=` has probably swallowed that
    /// option after a wrong separator. It is rejected, because errors and logs show values.
    fn checked_text(&self, name: &str, value: Vec<u8>) -> Result<String> {
        let value = String::from_utf8(value).map_err(|_| self.invalid("a url in UTF-8"))?;
        if name != "options" && value.to_ascii_lowercase().contains("password=") {
            return Err(self.invalid(
                "an address for PostgreSQL whose password is an option of its own: a url has a \
                 `?` before its first option and a `&` before each other one, and pairs such as \
                 `host=HOST` have a space between them",
            ));
        }
        Ok(value)
    }

    pub(super) fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str)
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.options.contains_key(option)
    }

    pub(super) fn take(&mut self, option: &str) -> Option<String> {
        self.options.remove(option)
    }

    pub(super) fn has_host(&self) -> bool {
        self.has("host") || self.has("hostaddr")
    }

    /// The error for this address. `bound` completes the sentence "invalid url: must be …".
    pub(super) fn invalid(&self, bound: &str) -> Error {
        Error::unreadable(self.field, self.text, bound)
    }

    pub(super) fn invalid_value(&self, option: &str) -> Error {
        self.invalid(&format!("an address for PostgreSQL (invalid value for option `{option}`)"))
    }
}
