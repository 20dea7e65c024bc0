//! Fills in the options that an [`Address`] leaves open from libpq's variables and default files.
//!
//! [`Libpq::fill`] first works out what the address and the variables together ask of TLS. It then
//! skips each variable that would change nothing, and refuses, ignores or applies each of the
//! others. The password comes last. The user's view of these rules is the table at
//! `PostgresConfig::libpq_variables`.
//!
//! Unless the user has called that method, the [`Scope`] is `ProtectionOnly`: a variable is then
//! also skipped if it would not make the connection safer.

use super::{Libpq, NamedFile, Scope, Support, Variable};
use crate::{
    config::{address::Address, driver_options::is_harmless},
    connect::{EnvHints, EnvOption, is_private},
};

/// Which certificates were set on the `PostgresConfig`, rather than in its address.
#[derive(Clone, Copy)]
pub(in crate::config) struct OwnCertificates {
    pub(in crate::config) has_root: bool,
    pub(in crate::config) has_client: bool,
}

/// Which variables were applied to an address, and which were not.
#[derive(Default)]
pub(in crate::config) struct EnvUsage {
    pub(in crate::config) env_hints: EnvHints,
    /// A warning for each variable or file that is not used.
    pub(in crate::config) unused: Vec<String>,
    /// A variable that asks for protection which the connection would lack.
    pub(in crate::config) refused: Option<&'static str>,
}

/// What the `sslmode` of the address, or else that of the variables, asks for.
#[derive(Clone, Copy, PartialEq)]
enum TlsDemand {
    DisabledByAddress,
    DisabledByVariable,
    Optional,
    /// TLS with any certificate: `no-verify`.
    Unverified,
    /// TLS, verified against a root certificate if there is one.
    RequiredWithRootIfAny,
}

impl TlsDemand {
    fn of(address: &Address<'_>, mode_from_variable: Option<&str>) -> Self {
        let mode_from_address = address.get("sslmode");
        let mode = mode_from_address.or(mode_from_variable).map(str::to_ascii_lowercase);

        match mode.as_deref() {
            Some("disable") if mode_from_address.is_some() => Self::DisabledByAddress,
            Some("disable") => Self::DisabledByVariable,
            Some("allow" | "prefer") => Self::Optional,
            Some("no-verify") => Self::Unverified,
            // This includes an unknown mode, so that it is applied and then rejected.
            Some(_) => Self::RequiredWithRootIfAny,
            None if matches!(address.get("ssl"), Some("true" | "1")) => Self::RequiredWithRootIfAny,
            None => Self::Optional,
        }
    }
}

/// The state of one call of [`Libpq::fill`].
struct Filler<'a, 'text> {
    libpq: &'a Libpq,
    address: &'a mut Address<'text>,
    usage: EnvUsage,
    own: OwnCertificates,
    // The rest is decided before any variable is applied.
    had_host: bool,
    /// Whether a root certificate or the option `ssl` decides the mode, so that no variable may.
    has_implied_mode: bool,
    tls: TlsDemand,
    /// Whether the only client certificate is a `PGSSLCERT` that names a missing file.
    omits_certificate: bool,
}

impl Libpq {
    /// Adds the options that `address` leaves open.
    pub(in crate::config) fn fill(
        &self,
        address: &mut Address<'_>,
        own: OwnCertificates,
    ) -> EnvUsage {
        let has_implied_mode = own.has_root || address.has("sslrootcert") || address.has("ssl");
        let mode_from_variable = if has_implied_mode { None } else { self.ssl_mode() };
        let has_certificate = own.has_client || address.has("sslcert");
        let mut filler = Filler {
            libpq: self,
            usage: EnvUsage::default(),
            own,
            had_host: address.has_host(),
            has_implied_mode,
            tls: TlsDemand::of(address, mode_from_variable),
            omits_certificate: !has_certificate && self.is_certificate_missing(),
            address,
        };

        for variable in &self.variables {
            if !filler.skips(variable) {
                filler.handle(variable);
            }
        }
        filler.fill_password();
        filler.fill_passfile();
        filler.usage
    }
}

impl Filler<'_, '_> {
    /// Whether the variable is left out without a warning.
    fn skips(&self, variable: &Variable) -> bool {
        self.is_overridden(variable)
            || self.asks_for_default(variable)
            || self.is_irrelevant(variable)
            || (self.libpq.scope == Scope::ProtectionOnly && self.adds_no_protection(variable))
    }

    /// Whether the address or the configuration already decides what the variable would.
    fn is_overridden(&self, variable: &Variable) -> bool {
        match variable.name {
            "PGHOST" if self.had_host => true,
            "PGSSLMODE" | "PGREQUIRESSL" if self.has_implied_mode => true,
            _ => self.address.has(variable.option),
        }
    }

    fn asks_for_default(&self, variable: &Variable) -> bool {
        let sends_certificate = self.own.has_client || self.address.has("sslcert");
        match variable.name {
            "PGPORT" => variable.value == "5432",
            "PGREQUIRESSL" => variable.value != "1",
            "PGSSLCERTMODE" if variable.value == "disable" => !sends_certificate,
            _ => is_harmless(variable.option, &variable.value),
        }
    }

    /// Whether the variable concerns something that this connection does not use.
    fn is_irrelevant(&self, variable: &Variable) -> bool {
        match variable.name {
            // Only a Unix socket has a peer to check.
            "PGREQUIREPEER" => !self.has_socket_host(),
            "PGSSLCERT" | "PGSSLKEY" if self.omits_certificate => true,
            _ => variable.is_about_tls() && self.skips_tls_variable(variable),
        }
    }

    fn skips_tls_variable(&self, variable: &Variable) -> bool {
        // As in libpq, a Unix socket has no TLS.
        if self.has_only_socket_hosts() || self.tls == TlsDemand::DisabledByAddress {
            return true;
        }
        // If a variable turns TLS off, it still has to be applied. So only those variables are
        // skipped that would be refused, for a protection that nobody wants.
        self.tls == TlsDemand::DisabledByVariable && variable.support == Support::Refused
    }

    fn adds_no_protection(&self, variable: &Variable) -> bool {
        let would_verify = self.tls == TlsDemand::RequiredWithRootIfAny;
        let requires_tls = would_verify || self.tls == TlsDemand::Unverified;
        match variable.name {
            // This is read only to look for a `search_path`.
            "PGOPTIONS" => true,
            "PGSSLMODE" | "PGREQUIRESSL" => !requires_tls,
            // A root file matters only to a mode that verifies. `system` itself asks for that mode.
            "PGSSLROOTCERT" => !would_verify && variable.value != "system",
            _ => false,
        }
    }

    fn has_socket_host(&self) -> bool {
        self.host_list().is_some_and(|hosts| hosts.split(',').any(is_socket))
    }

    fn has_only_socket_hosts(&self) -> bool {
        self.host_list().is_some_and(|hosts| hosts.split(',').all(is_socket))
    }

    /// The option `host`, unless `hostaddr` replaces it with IP addresses.
    fn host_list(&self) -> Option<&str> {
        if self.address.has("hostaddr") { None } else { self.address.get("host") }
    }

    /// Refuses the variable, ignores it with a warning, or applies it.
    fn handle(&mut self, variable: &Variable) {
        let name = variable.name;
        let selects_database =
            variable.support == Support::WithoutHost || self.implies_dbname(variable);

        match variable.support {
            Support::Refused => self.usage.refused = Some(name),
            Support::Ignored => {
                let warning = format!("{name} is not used for the connection that has the locks");
                self.usage.unused.push(warning);
            }
            _ if selects_database && self.had_host => self.usage.unused.push(format!(
                "{name} is not used, since only the url says where the locks are: put it there"
            )),
            Support::Always | Support::WithoutHost => self.apply(variable),
        }
    }

    /// Without a `dbname`, the user's name is also that of the database.
    fn implies_dbname(&self, variable: &Variable) -> bool {
        variable.name == "PGUSER" && !self.address.has("dbname")
    }

    fn apply(&mut self, variable: &Variable) {
        if variable.option == "sslmode" && self.tls == TlsDemand::RequiredWithRootIfAny {
            self.fill_default_root();
        }

        // In a variable, `require` has libpq's meaning: it verifies only against a given root.
        // The value `1` comes from `PGREQUIRESSL`, and means the same.
        let value = match (variable.option, variable.value.as_str()) {
            ("sslmode", "require" | "1") if self.address.has("sslrootcert") => "verify-ca",
            ("sslmode", "require" | "1") => "no-verify",
            (_, value) => value,
        };
        self.set(variable.option, value.to_owned(), variable.name);

        if self.implies_dbname(variable) {
            self.record("dbname", variable.name);
        }
    }

    /// A mode from the environment has libpq's meaning, which includes its default root.
    fn fill_default_root(&mut self) {
        if let Some(NamedFile { name, path }) = &self.libpq.default_root_certificate
            && !self.address.has("sslrootcert")
            && path.exists()
        {
            self.set("sslrootcert", path.display().to_string(), name);
        }
    }

    fn fill_password(&mut self) {
        if self.address.password.is_none()
            && let Some(password) = &self.libpq.password
        {
            self.address.password = Some(password.clone().into_bytes());
            self.record("password", "PGPASSWORD");
        }
    }

    fn fill_passfile(&mut self) {
        let Some(NamedFile { name, path }) = &self.libpq.passfile else { return };
        let has_password = self.address.password.is_some() || self.address.has("passfile");
        if has_password || !path.exists() {
            return;
        }

        if is_private(path) {
            self.set("passfile", path.display().to_string(), name);
        } else {
            let file = path.display();
            let why =
                format!("{file} is not used, since others can read or write it: `chmod 600` it");
            self.usage.unused.push(why.clone());
            self.usage.env_hints.unread_passfile = Some(why);
        }
    }

    fn set(&mut self, option: &'static str, value: String, source: &'static str) {
        self.address.options.insert(option.to_owned(), value);
        self.record(option, source);
    }

    /// Remembers the variable or file that an option came from, for hints in errors.
    fn record(&mut self, option: &'static str, source: &'static str) {
        self.usage.env_hints.options.push(EnvOption { source, name: option });
    }
}

fn is_socket(host: &str) -> bool {
    host.starts_with('/')
}
