//! Reads a url. No error shows it, since it may have a password.

use std::{error::Error as _, fs, time::Duration};

use leasehold::{Error, Result};
use percent_encoding::percent_decode_str;
use tokio_postgres::{
    Config,
    config::{Host, LoadBalanceHosts, SslMode, TargetSessionAttrs},
};

/// A url that was read.
pub(super) struct Url {
    pub(super) config: Config,
    /// The content of the file that `sslrootcert` names.
    pub(super) root_certificate: Option<Vec<u8>>,
}

impl Url {
    /// Reads the setting `field`. `has_root` says whether a root certificate is set beside it.
    pub(super) fn read(field: &'static str, url: &str, has_root: bool) -> Result<Self> {
        let refuse = |bound: &str| Error::unreadable(field, url, bound);
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(refuse("a url such as `postgres://USER:PASSWORD@HOST:5432/DATABASE`"));
        }
        if url.contains(char::is_control) {
            return Err(refuse("one line, without control characters"));
        }
        // The driver takes all before the first `@` for the login, also options.
        let login = url.split_once('@').map_or("", |(login, _)| login);
        let has_options = login.split_once('?').is_some_and(|(_, behind)| behind.contains('='));
        if url.matches('@').count() > 1 || has_options {
            return Err(refuse(
                "a url with no `@` but the one before the host: write `%40` for the others",
            ));
        }
        // The driver knows neither `sslrootcert` nor all values of `sslmode`.
        let host = url.find('@').unwrap_or(0);
        let (place, query) = url.split_at(url[host..].find('?').map_or(url.len(), |at| host + at));
        let (mut mode, mut root, mut others) = (None, None, Vec::new());
        for option in query.trim_start_matches('?').split('&').filter(|it| !it.is_empty()) {
            match option.split_once('=') {
                Some(("sslmode", value)) => mode = Some(value),
                Some(("sslrootcert", file)) => {
                    root = Some(percent_decode_str(file).decode_utf8_lossy());
                }
                _ => others.push(option),
            }
        }
        let mut config: Config = format!("{place}?{}", others.join("&")).parse().map_err(
            |error: tokio_postgres::Error| {
                let cause = error.source().map_or(error.to_string(), ToString::to_string);
                refuse(&format!("a url for PostgreSQL ({cause})"))
            },
        )?;
        config.ssl_mode(match mode {
            None if has_root || root.is_some() => SslMode::Require,
            None | Some("disable") => SslMode::Disable,
            Some("prefer") => SslMode::Prefer,
            Some("require" | "verify-ca" | "verify-full") => SslMode::Require,
            Some(other) => {
                let modes = "disable, prefer, require, verify-ca or verify-full";
                return Err(Error::invalid("sslmode", other.escape_debug(), modes));
            }
        });
        // The driver would add these to the first host, where libpq replaces it.
        let server = place.rsplit_once('@').or(place.split_once("://")).map_or("", |(_, it)| it);
        let names_more = |it: &&str| it.starts_with("host=") || it.starts_with("port=");
        if !server.is_empty() && !server.starts_with('/') && others.iter().any(names_more) {
            return Err(refuse(
                "a url with host and port either before the `/` or as options, not both",
            ));
        }
        if config.get_dbname().is_some_and(|name| name.contains("password=")) {
            return Err(refuse("a url with a `?` before its first option"));
        }
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(refuse("a url with a host, or with `?host=FOLDER` for a socket"));
        }
        let root_certificate =
            root.filter(|file| file != "system").map(|file| read_file("sslrootcert", &file));
        fill(&mut config, &others);
        Ok(Self { config, root_certificate: root_certificate.transpose()? })
    }

    /// The hosts, ports and database.
    pub(super) fn shown(&self) -> String {
        let (hosts, ports) = (self.config.get_hosts().iter(), self.config.get_ports());
        let mut hosts: Vec<_> = hosts
            .map(|host| match host {
                Host::Tcp(name) => name.clone(),
                #[cfg(unix)]
                Host::Unix(folder) => folder.display().to_string(),
            })
            .collect();
        if hosts.is_empty() {
            hosts.extend(self.config.get_hostaddrs().iter().map(ToString::to_string));
        }
        let port = |n: usize| ports.get(n).or(ports.first()).unwrap_or(&5432);
        let each = hosts.iter().enumerate().map(|(n, host)| format!("{host}:{}", port(n)));
        let database = self.config.get_dbname().unwrap_or_default();
        format!("{}/{database}", each.collect::<Vec<_>>().join(","))
    }
}

pub(super) fn read_file(field: &'static str, path: &str) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| {
        Error::invalid(
            field,
            path.escape_debug(),
            format_args!("a file that can be read ({error})"),
        )
    })
}

/// Sets what locks need, unless it is among the `given` options.
fn fill(config: &mut Config, given: &[&str]) {
    let lacks = |name: &str| !given.iter().any(|option| option.starts_with(name));
    if lacks("application_name") {
        config.application_name("leasehold");
    }
    // Nothing else finds out that a connection for messages is dead.
    if lacks("keepalives") {
        config.keepalives_idle(Duration::from_secs(10)).keepalives_interval(Duration::from_secs(2));
    }
    if config.get_hosts().len() > 1 {
        if lacks("target_session_attrs") {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        // In a fixed order, a host that hangs would use up every attempt.
        if lacks("load_balance_hosts") {
            config.load_balance_hosts(LoadBalanceHosts::Random);
        }
    }
}
