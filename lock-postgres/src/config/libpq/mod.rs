//! Reads the environment variables of libpq, PostgreSQL's C client, and finds its default files.
//!
//! By default, [`Libpq::read_protection_only`] keeps only the variables that can demand protection,
//! such as `PGSSLMODE`. With `PostgresConfig::libpq_variables`, [`Libpq::read`] keeps all. The
//! validation later applies them to each URL ([`fill`]).

mod fill;

use std::{
    fs,
    io::ErrorKind::{NotADirectory, NotFound},
    path::{Path, PathBuf},
};

pub(super) use fill::{EnvUsage, OwnCertificates};
use leasehold::setting;

use super::tls_options::pem_path;

/// The variable with the user's folder, and libpq's default files within that folder.
const HOME: &str = if cfg!(windows) { "APPDATA" } else { "HOME" };
const DEFAULT_PASSFILE: &str = if cfg!(windows) { "postgresql/pgpass.conf" } else { ".pgpass" };
const DEFAULT_ROOT: &str =
    if cfg!(windows) { "postgresql/root.crt" } else { ".postgresql/root.crt" };

/// When a variable applies, provided that the URL does not set its option.
#[derive(Clone, Copy, PartialEq)]
enum Support {
    Always,
    /// The variable selects the database, so it applies only to a URL without a host. Otherwise two
    /// processes with the same URL could lock in different databases.
    WithoutHost,
    /// The variable asks for protection that this client lacks, so it is an error.
    Refused,
    /// The variable is never sent to the server. It is read only for warnings and checks.
    Ignored,
}

/// Each variable, the URL option that it stands for, and when it applies.
///
/// They are applied in this order, because the hosts decide whether TLS matters, and the root
/// certificate decides what `PGSSLMODE=require` means.
const VARIABLES: [(&str, &str, Support); 22] = [
    ("PGHOST", "host", Support::WithoutHost),
    ("PGHOSTADDR", "hostaddr", Support::WithoutHost),
    ("PGPORT", "port", Support::WithoutHost),
    ("PGDATABASE", "dbname", Support::WithoutHost),
    ("PGUSER", "user", Support::Always),
    ("PGSSLROOTCERT", "sslrootcert", Support::Always),
    ("PGSSLMODE", "sslmode", Support::Always),
    ("PGREQUIRESSL", "sslmode", Support::Always),
    ("PGSSLCERT", "sslcert", Support::Always),
    ("PGSSLKEY", "sslkey", Support::Always),
    ("PGSSLNEGOTIATION", "sslnegotiation", Support::Always),
    ("PGCHANNELBINDING", "channel_binding", Support::Always),
    ("PGOPTIONS", "options", Support::Ignored),
    ("PGSERVICE", "service", Support::Ignored),
    ("PGREQUIREAUTH", "require_auth", Support::Refused),
    ("PGREQUIREPEER", "requirepeer", Support::Refused),
    ("PGGSSENCMODE", "gssencmode", Support::Refused),
    ("PGSSLCERTMODE", "sslcertmode", Support::Refused),
    ("PGSSLCRL", "sslcrl", Support::Refused),
    ("PGSSLCRLDIR", "sslcrldir", Support::Refused),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version", Support::Refused),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version", Support::Ignored),
];

/// One of the [`VARIABLES`] that is set.
#[derive(Clone)]
struct Variable {
    name: &'static str,
    /// The URL option that it stands for.
    option: &'static str,
    support: Support,
    value: String,
}

/// A file that libpq would read, if it exists.
#[derive(Clone)]
struct NamedFile {
    /// What errors call it: the variable that names it, or its path within the user's folder.
    name: &'static str,
    path: PathBuf,
}

/// Which variables may apply.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    All,
    /// A variable applies only where it adds protection.
    ProtectionOnly,
}

/// The variables that are set, and libpq's files.
#[derive(Clone)]
pub(super) struct Libpq {
    variables: Vec<Variable>,
    /// The value of `PGPASSWORD`.
    password: Option<String>,
    passfile: Option<NamedFile>,
    default_root_certificate: Option<NamedFile>,
    scope: Scope,
}

impl Variable {
    fn is_about_tls(&self) -> bool {
        self.option.starts_with("ssl")
    }

    fn may_demand_protection(&self) -> bool {
        match self.option {
            "sslmode" | "sslrootcert" => true,
            "channel_binding" => !matches!(self.value.as_str(), "disable" | "prefer"),
            _ => self.support == Support::Refused,
        }
    }
}

impl Libpq {
    /// Reads only the variables of this process that can demand protection. The program's other
    /// connections honour them, so ignoring them would send the same password with less protection.
    ///
    /// `PGOPTIONS` is kept too, so that the validation can check its `search_path`.
    pub(super) fn read_protection_only() -> Self {
        let mut libpq = Self::read(setting::environment(""));
        libpq
            .variables
            .retain(|variable| variable.may_demand_protection() || variable.name == "PGOPTIONS");
        Self { password: None, passfile: None, scope: Scope::ProtectionOnly, ..libpq }
    }

    /// Reads all variables. An empty one counts as unset.
    pub(super) fn read(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let lookup = |name| lookup(name).filter(|value| !value.is_empty());
        let in_home = |name| {
            let home = lookup(HOME)?;
            Some(NamedFile { name, path: Path::new(&home).join(name) })
        };

        let mut variables = Vec::new();
        for (name, option, support) in VARIABLES {
            if let Some(value) = lookup(name) {
                variables.push(Variable { name, option, support, value });
            }
        }

        let password = lookup("PGPASSWORD");
        let passfile = match lookup("PGPASSFILE") {
            Some(path) => Some(NamedFile { name: "PGPASSFILE", path: path.into() }),
            None => in_home(DEFAULT_PASSFILE),
        };
        let default_root_certificate = in_home(DEFAULT_ROOT);
        Self { variables, password, passfile, default_root_certificate, scope: Scope::All }
    }

    /// The value of `PGOPTIONS`, whose `search_path` can select the schema of a tenant.
    pub(super) fn pgoptions(&self) -> Option<&str> {
        self.value_of("PGOPTIONS")
    }

    /// The value of `PGSSLMODE`, or else `require` if the older `PGREQUIRESSL` is on.
    fn ssl_mode(&self) -> Option<&str> {
        let legacy_mode = (self.value_of("PGREQUIRESSL") == Some("1")).then_some("require");
        self.value_of("PGSSLMODE").or(legacy_mode)
    }

    /// Whether `PGSSLCERT` names a missing file. libpq then ignores it and the key, which container
    /// images use to keep libpq out of an unreadable home directory.
    fn is_certificate_missing(&self) -> bool {
        let Some(path) = self.value_of("PGSSLCERT").and_then(pem_path) else { return false };
        fs::metadata(path).is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
    }

    fn value_of(&self, name: &str) -> Option<&str> {
        let variable = self.variables.iter().find(|variable| variable.name == name)?;
        Some(&variable.value)
    }
}
