//! The address of a database, as options with the names that libpq has. It is written as a
//! [url](super::url) or as [pairs](super::pairs). No error shows it, since it may have a password.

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

/// An address that was split into its options.
pub(super) struct Address<'a> {
    /// The setting that it came from, for errors: `url` or `listen_url`.
    pub(super) field: &'static str,
    text: &'a str,
    /// All options by name, including `host`, `port`, `user` and `dbname`, but not the password.
    pub(super) options: BTreeMap<String, String>,
    pub(super) password: Option<Vec<u8>>,
    /// The option that follows an unquoted password. Errors hide it, since it may be the rest of
    /// that password.
    pub(super) after_password: Option<&'a str>,
}

impl<'a> Address<'a> {
    pub(super) fn parse(field: &'static str, text: &'a str) -> Result<Self> {
        let text = setting::trim(text);
        let mut address =
            Self { field, text, options: BTreeMap::new(), password: None, after_password: None };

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
        // As in libpq, what is empty is not set.
        address.options.retain(|name, value| !value.is_empty() || name == "sslmode");
        Ok(address)
    }

    fn rename_sqlx_options(&mut self) -> Result<()> {
        for (other, name) in SQLX_NAMES {
            let Some(value) = self.take(other) else { continue };
            if self.get(name).is_some_and(|first| first != value) {
                let bound = format!("an address in which `{other}` and `{name}` say the same");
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
        let value = self.text_of(name, value)?;
        self.options.insert(name.to_owned(), value);
        Ok(())
    }

    /// Adds to the value of an option, behind `separator` if it has one.
    pub(super) fn append(&mut self, name: &str, separator: &str, value: Vec<u8>) -> Result<()> {
        let value = self.text_of(name, value)?;
        let list = self.options.entry(name.to_owned());
        list.and_modify(|list| list.extend([separator, &value])).or_insert(value);
        Ok(())
    }

    /// Converts a value to text. It rejects one that contains `password=`, as after a wrong
    /// separator, because errors and the server's log show values.
    fn text_of(&self, name: &str, value: Vec<u8>) -> Result<String> {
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

    pub(super) fn take(&mut self, option: &str) -> Option<String> {
        self.options.remove(option)
    }

    pub(super) fn has_host(&self) -> bool {
        self.get("host").or(self.get("hostaddr")).is_some()
    }

    pub(super) fn invalid(&self, bound: &str) -> Error {
        Error::unreadable(self.field, self.text, bound)
    }
}
