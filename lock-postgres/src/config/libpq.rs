//! The environment variables and the password file of libpq, for what a url leaves open.

use std::path::{Path, PathBuf};

use super::{address::Address, options::is_harmless};
use crate::connect::{Inherited, is_private};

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
    /// What errors call the password file, and its path.
    passfile: Option<(&'static str, PathBuf)>,
}

/// What came of filling an address.
#[derive(Default)]
pub(super) struct Filled {
    pub(super) inherited: Inherited,
    /// A sentence for each variable or file that is not used.
    pub(super) unused: Vec<String>,
}

impl Libpq {
    pub(super) fn read(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let lookup = |name| lookup(name).filter(|value| !value.is_empty());
        let (folder, file) =
            if cfg!(windows) { ("APPDATA", "postgresql/pgpass.conf") } else { ("HOME", ".pgpass") };
        let usual = || lookup(folder).map(|folder| (file, Path::new(&folder).join(file)));
        let set = |(name, option, usage)| Some((name, option, usage, lookup(name)?));

        Self {
            values: VARIABLES.into_iter().filter_map(set).collect(),
            password: lookup("PGPASSWORD"),
            passfile: lookup("PGPASSFILE").map(|file| ("PGPASSFILE", file.into())).or_else(usual),
        }
    }

    /// Adds to an address what it leaves open. `has_root` says whether a root certificate is set
    /// beside it.
    pub(super) fn fill(&self, url: &mut Address<'_>, has_root: bool) -> Filled {
        let has_host = url.has_host();
        let mut filled = Filled::default();
        // A root certificate or `ssl` asks for verified TLS, which no variable weakens.
        let verifies = has_root || url.get("sslrootcert").or(url.get("ssl")).is_some();
        let is_plain = url.get("sslmode").is_some_and(|mode| mode.eq_ignore_ascii_case("disable"));

        for (name, option, usage, value) in &self.values {
            let changes_nothing = is_harmless(option, value)
                || (*option, &**value) == ("port", "5432")
                || *option == "host" && has_host
                || *option == "sslmode" && verifies
                || option.starts_with("ssl") && is_plain
                || *name == "PGREQUIRESSL" && value != "1";
            if url.get(option).is_some() || changes_nothing {
                continue;
            }

            // Without a database, the user's name is also that of the database.
            let names_database = *option == "user" && url.get("dbname").is_none();
            if *usage == Use::Unsupported {
                let unused = format!("{name} is not used for the connection that has the locks");
                filled.unused.push(unused);
            } else if has_host && (*usage == Use::Place || names_database) {
                filled.unused.push(format!(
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
                filled.inherited.variables.push((name, option));
                filled.inherited.variables.extend(names_database.then_some((*name, "dbname")));
            }
        }

        self.fill_password(url, &mut filled);
        filled
    }

    fn fill_password(&self, url: &mut Address<'_>, Filled { inherited, unused }: &mut Filled) {
        if let (None, Some(password)) = (&url.password, &self.password) {
            url.password = Some(password.clone().into_bytes());
            inherited.variables.push(("PGPASSWORD", "password"));
        }

        let wanted = url.password.is_none() && url.get("passfile").is_none();
        match self.passfile.as_ref().filter(|(_, file)| wanted && file.exists()) {
            Some((name, file)) if is_private(file) => {
                url.options.insert("passfile".to_owned(), file.display().to_string());
                inherited.variables.push((name, "passfile"));
            }
            Some((_, file)) => {
                let file = file.display();
                let why = format!(
                    "{file} is not used, since others can read or write it: `chmod 600` it"
                );
                unused.push(why.clone());
                inherited.unread_passfile = Some(why);
            }
            None => {}
        }
    }
}
