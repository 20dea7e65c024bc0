//! The environment variables and the password file of libpq, for what a url leaves open.

use std::path::{Path, PathBuf};

use super::{options::is_harmless, url::Url};
use crate::connect::is_private;

/// What is done with a variable whose option the url does not have.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    Obeyed,
    /// It chooses the database, so it counts only for a url without a host. Otherwise two processes
    /// with the same url could lock in different databases.
    Place,
    Unsupported,
}

const VARIABLES: [(&str, &str, Use); 22] = [
    ("PGHOST", "host", Use::Place),
    ("PGHOSTADDR", "hostaddr", Use::Place),
    ("PGPORT", "port", Use::Place),
    ("PGDATABASE", "dbname", Use::Place),
    ("PGUSER", "user", Use::Obeyed),
    ("PGSSLROOTCERT", "sslrootcert", Use::Obeyed),
    ("PGSSLMODE", "sslmode", Use::Obeyed),
    ("PGREQUIRESSL", "sslmode", Use::Obeyed),
    ("PGSSLCERT", "sslcert", Use::Obeyed),
    ("PGSSLKEY", "sslkey", Use::Obeyed),
    ("PGSSLNEGOTIATION", "sslnegotiation", Use::Obeyed),
    ("PGCHANNELBINDING", "channel_binding", Use::Obeyed),
    ("PGOPTIONS", "options", Use::Unsupported),
    ("PGSERVICE", "service", Use::Unsupported),
    ("PGREQUIREAUTH", "require_auth", Use::Unsupported),
    ("PGREQUIREPEER", "requirepeer", Use::Unsupported),
    ("PGGSSENCMODE", "gssencmode", Use::Unsupported),
    ("PGSSLCERTMODE", "sslcertmode", Use::Unsupported),
    ("PGSSLCRL", "sslcrl", Use::Unsupported),
    ("PGSSLCRLDIR", "sslcrldir", Use::Unsupported),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version", Use::Unsupported),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version", Use::Unsupported),
];

/// The variables that were set.
#[derive(Clone, Default)]
pub(super) struct Libpq {
    values: Vec<(&'static str, &'static str, Use, String)>,
    password: Option<String>,
    passfile: Option<PathBuf>,
}

impl Libpq {
    pub(super) fn read(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let lookup = |name| lookup(name).filter(|value| !value.is_empty());
        let (folder, file) =
            if cfg!(windows) { ("APPDATA", "postgresql/pgpass.conf") } else { ("HOME", ".pgpass") };
        let usual = || lookup(folder).map(|folder| Path::new(&folder).join(file));
        let set = |(name, option, usage)| Some((name, option, usage, lookup(name)?));
        Self {
            values: VARIABLES.into_iter().filter_map(set).collect(),
            password: lookup("PGPASSWORD"),
            passfile: lookup("PGPASSFILE").map(PathBuf::from).or_else(usual),
        }
    }

    /// Adds to a url what it leaves open, and returns a sentence for each thing that is not used.
    /// `has_root` says whether a root certificate is set beside it.
    pub(super) fn fill(&self, url: &mut Url<'_>, has_root: bool) -> Vec<String> {
        let has_host = url.get("host").or(url.get("hostaddr")).is_some();
        // These ask for verified TLS, which no variable weakens.
        let verifies = has_root || url.get("sslrootcert").or(url.get("ssl")).is_some();
        let mut unused = Vec::new();
        for (name, option, usage, value) in &self.values {
            let changes_nothing = is_harmless(option, value)
                || (*option, &**value) == ("port", "5432")
                || *option == "host" && has_host
                || *option == "sslmode" && verifies
                || *name == "PGREQUIRESSL" && value != "1";
            if url.get(option).is_some() || changes_nothing {
                continue;
            }
            // Without a database, the user's name is also that of the database.
            let places = *usage == Use::Place || *option == "user" && url.get("dbname").is_none();
            if *usage == Use::Unsupported {
                unused.push(format!("{name} is not used for the connection that has the locks"));
            } else if places && has_host {
                unused.push(format!(
                    "{name} is not used, since only the url says where the locks are: put it there"
                ));
            } else {
                // These variables are libpq's, where `require` verifies only against a given root.
                let value = match (*option, &**value, url.get("sslrootcert")) {
                    ("sslmode", "require" | "1", None) => "no-verify",
                    ("sslmode", "require" | "1", Some(_)) => "verify-ca",
                    _ => value,
                };
                url.options.insert((*option).to_owned(), value.to_owned());
                url.variables.push(name);
            }
        }
        url.password = url.password.take().or(self.password.clone().map(String::into_bytes));
        let wanted = url.password.is_none() && url.get("passfile").is_none();
        match self.passfile.as_ref().filter(|file| wanted && file.exists()) {
            Some(file) if is_private(file) => {
                url.options.insert("passfile".to_owned(), file.display().to_string());
            }
            Some(file) => unused.push(format!(
                "{} is not used, since others can read or write it: `chmod 600` it",
                file.display()
            )),
            None => {}
        }
        unused
    }
}
