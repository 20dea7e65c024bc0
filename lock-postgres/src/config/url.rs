//! Splits a url into options with the names that libpq has. No error shows it, since it may have a
//! password.

use std::collections::BTreeMap;

use leasehold::{Error, Result};
use percent_encoding::percent_decode_str;

/// A url that was split.
pub(super) struct Url<'a> {
    /// The setting that has it.
    field: &'static str,
    text: &'a str,
    /// Also host, port, user and database, but not the password.
    pub(super) options: BTreeMap<String, String>,
    pub(super) password: Option<Vec<u8>>,
    /// The variables of libpq that have added an option.
    pub(super) variables: Vec<&'static str>,
}

impl<'a> Url<'a> {
    pub(super) fn split(field: &'static str, text: &'a str) -> Result<Self> {
        let mut url =
            Self { field, text, options: BTreeMap::new(), password: None, variables: Vec::new() };
        let Some(rest) = text.strip_prefix("postgres://").or(text.strip_prefix("postgresql://"))
        else {
            return Err(url.refuse("a url such as `postgres://USER:PASSWORD@HOST:5432/DATABASE`"));
        };
        if text.contains(char::is_control) {
            return Err(url.refuse("one line, without control characters"));
        }
        // All before the first `@` is taken for the login, also options.
        let (login, rest) = rest.split_once('@').unwrap_or(("", rest));
        if rest.contains('@') || login.split_once('?').is_some_and(|(_, it)| it.contains('=')) {
            return Err(url.refuse(
                "a url with no `@` but the one before the host: write `%40` for the others",
            ));
        }
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (servers, database) = place.split_once('/').unwrap_or((place, ""));
        if database.contains("password=") {
            return Err(url.refuse("a url with a `?` before its first option"));
        }
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        for (name, value) in [("user", user), ("password", password), ("dbname", database)] {
            url.set(name, value)?;
        }
        for server in servers.split(',').filter(|_| !servers.is_empty()) {
            let (host, port) = match server.strip_prefix('[').and_then(|it| it.split_once(']')) {
                Some((address, rest)) => (address, rest.strip_prefix(':').unwrap_or(rest)),
                None => server.split_once(':').unwrap_or((server, "")),
            };
            url.set("host", host)?;
            url.set("port", port)?;
        }
        for option in query.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("host" | "port", _)) if !servers.is_empty() => {
                    return Err(url.refuse(
                        "a url with host and port either before the `/` or as options, not both",
                    ));
                }
                Some((name, value)) => url.set(name, value)?,
                None => return Err(url.refuse("a url whose options are `NAME=VALUE`")),
            }
        }
        // As in libpq, what is empty is not set.
        url.options.retain(|name, value| !value.is_empty() || name == "sslmode");
        Ok(url)
    }

    fn set(&mut self, name: &str, encoded: &str) -> Result<()> {
        let decoded = percent_decode_str(encoded);
        if name == "password" {
            self.password = Some(decoded.collect()).filter(|_| !encoded.is_empty());
            return Ok(());
        }
        let value = decoded.decode_utf8().map_err(|_| self.refuse("a url in UTF-8"))?;
        match self.options.get_mut(name) {
            Some(list) if matches!(name, "host" | "hostaddr" | "port") => {
                list.extend([",", &value]);
            }
            _ => drop(self.options.insert(name.to_owned(), value.into_owned())),
        }
        Ok(())
    }

    pub(super) fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str)
    }

    pub(super) fn take(&mut self, option: &str) -> Option<String> {
        self.options.remove(option)
    }

    pub(super) fn refuse(&self, bound: &str) -> Error {
        Error::unreadable(self.field, self.text, bound)
    }
}
