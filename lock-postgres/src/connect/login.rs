//! Credential providers and password files, which are consulted for every new connection.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use leasehold::{
    __internal::{CredentialsProvider, expose_credentials},
    Result,
};
use tokio_postgres::Config;

use super::Server;

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) provider: Option<CredentialsProvider>,
    /// Whether every connection logs in as the same user.
    pub(crate) has_fixed_user: bool,
    /// A file in the format of `.pgpass`.
    pub(crate) passfile: Option<PathBuf>,
}

impl Login {
    /// Replaces user and password with those of the provider, if there is one.
    pub(super) async fn with_credentials(&self, mut config: Config) -> Result<Config> {
        if let Some(provider) = &self.provider {
            let (user, password) = expose_credentials(provider.fetch().await?);
            config.user(user).password(password);
        }
        Ok(config)
    }

    /// Adds the password that the file has for this server, unless there is one.
    pub(super) fn add_from_file(&self, server: &Server, config: &mut Config) {
        let Some(file) = self.passfile.as_ref().filter(|_| config.get_password().is_none()) else {
            return;
        };

        let user = user_name(config);
        let port = server.port.to_string();
        let database = config.get_dbname().unwrap_or(&user);

        let text = leasehold::setting::read_file(file).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let find = |host| password_in(&text, [host, &port, database, &user]);
        let as_localhost = || find("localhost").filter(|_| server.is_socket());
        if let Some(password) = find(&server.host).or_else(as_localhost) {
            config.password(password);
        }
    }
}

/// The user that `config` logs in as, by default that of the operating system. Empty if unknown.
pub(super) fn user_name(config: &Config) -> String {
    let own = || ["LOGNAME", "USER", "USERNAME"].into_iter().find_map(|name| env::var(name).ok());
    config.get_user().map(str::to_owned).or_else(own).unwrap_or_default()
}

/// Whether only its owner can use a file. libpq reads no other password file.
pub(crate) fn is_private(file: &Path) -> bool {
    #[cfg(unix)]
    let is_private =
        |metadata: fs::Metadata| std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 == 0;
    #[cfg(not(unix))]
    let is_private = |_: fs::Metadata| true;
    fs::metadata(file).is_ok_and(is_private)
}

/// The password in the first line `HOST:PORT:DATABASE:USER:PASSWORD` that matches; `*` matches all.
fn password_in(text: &str, wanted: [&str; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).map(fields).find_map(|fields| {
        let matches =
            fields.iter().zip(wanted).all(|(field, value)| field == "*" || field == value);
        fields.into_iter().nth(4).filter(|_| matches)
    })
}

/// Splits a line at each `:` that has no `\` before it.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut characters = line.chars();

    while let Some(character) = characters.next() {
        match character {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }

    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::password_in;

    #[test]
    fn passfile_uses_the_first_matching_line() {
        let file = "#*:*:*:*:comment\n*:*\n\\:\\:1:5432:shop:ann:a\\:b\\\\c\r\ndb:*:*:ann:second\n";
        let find = |host, user| password_in(file, [host, "5432", "shop", user]);

        assert_eq!(find("::1", "ann").as_deref(), Some("a:b\\c"));
        assert_eq!(find("db", "ann").as_deref(), Some("second"));
        assert_eq!(find("db", "bob"), None);
    }
}
