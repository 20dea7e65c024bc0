//! Finds the server and its settings, and connects to it.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    time::Duration,
};

use leasehold::{Error, ErrorKind, Runtime, Timestamp, setting};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;

use crate::{
    backend::{Backend, Settings},
    status::{Failure, UNFIT, USAGE, say},
};

/// The prefixes of the environment variables for the connection.
const REDIS: &str = "LEASEHOLD_REDIS_";
const POSTGRES: &str = "LEASEHOLD_POSTGRES_";

/// How long the program waits for a last answer of the server.
pub(crate) const LAST_WORDS: Duration = Duration::from_millis(500);

/// The pause between two attempts to reach the server.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);

/// Where the server is.
#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Server")]
pub(crate) struct Server {
    /// The server: redis://host:port, rediss://…, redis+unix:///socket,
    /// postgres://user@host/database. Without a password, which everybody could see in the list of
    /// processes [default: $LEASEHOLD_REDIS_URL or $LEASEHOLD_POSTGRES_URL]
    #[arg(long, value_name = "URL")]
    url: Option<String>,

    /// A file with nothing but the url, which may have a password
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,

    /// For TLS, the certificate that signs the server's, or a Redis server's own, in PEM form
    /// [default: the system's and the web's roots]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,

    /// For TLS, the client certificate that is shown to the server, in PEM form
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,

    /// The private key of --cert, in PEM form
    #[arg(long = "key", value_name = "FILE")]
    client_key: Option<PathBuf>,
}

impl Server {
    /// The settings of the connection: those of the environment, and the address that was given
    /// here.
    pub(crate) fn config(&self) -> Result<Settings, Failure> {
        let url = self.address()?;
        Ok(if setting::trim(&url).starts_with("postgres") {
            Settings::Postgres(Box::new(self.postgres(&url)?))
        } else {
            Settings::Redis(Box::new(self.redis(&url)?))
        })
    }

    fn postgres(&self, url: &str) -> Result<PostgresConfig, Failure> {
        let config = PostgresConfig::new("").env(POSTGRES);
        let config = config.map_err(|error| Failure::setting(&error))?;
        let config = config.variables(self.flags(url)?)?.libpq_variables(setting::environment(""));
        if config.validate().is_err() && (self.url.is_some() || self.url_file.is_some()) {
            // If the url is also wrong without the environment, the error must name no variable.
            checked(PostgresConfig::new(url).validate(), Failure::from)?;
        }
        checked(config.validate(), |error| Failure::setting(&error))?;
        config.unused_variables().iter().for_each(say);
        Ok(config)
    }

    /// The settings that flags give, by the names of their variables, over which they win.
    fn flags(&self, url: &str) -> Result<impl Fn(&str) -> Option<String>, Failure> {
        let pem = |file: &Option<PathBuf>| file.as_deref().map(path_or_content).transpose();
        let (root, certificate, key) =
            (pem(&self.cacert)?, pem(&self.cert)?, pem(&self.client_key)?);
        Ok(move |name: &str| match name {
            "URL" => Some(url.to_owned()),
            "ROOT_CERTIFICATE" => root.clone(),
            "CLIENT_CERTIFICATE" => certificate.clone(),
            "CLIENT_KEY" => key.clone(),
            _ => None,
        })
    }

    fn redis(&self, url: &str) -> Result<RedisConfig, Failure> {
        if self.url.is_some() || self.url_file.is_some() {
            // This check leaves the environment out. Otherwise its error would name a variable,
            // though the flag is wrong.
            checked(RedisConfig::new(url).validate(), Failure::from)?;
        }
        let scheme = setting::trim(url).split([':', '+']).next().unwrap_or_default().to_lowercase();
        if matches!(&*scheme, "redis" | "valkey") && (self.cacert.is_some() || self.cert.is_some())
        {
            say(
                "--cacert and --cert are not used, and nothing is encrypted: TLS needs a url with rediss://",
            );
        }
        let config = RedisConfig::new("").env(REDIS);
        let config = config.map_err(|error| Failure::setting(&error))?;
        let config = config.variables(self.flags(url)?)?;
        checked(config.validate(), |error| Failure::setting(&error))?;
        Ok(config)
    }

    fn address(&self) -> Result<String, Failure> {
        if let Some(url) = &self.url {
            // The parser misses this if one of them stands before the command and one after it.
            if self.url_file.is_some() {
                return Err(Failure::new(USAGE, "--url can't be used with --url-file"));
            }
            if has_password(url) {
                let line = "--url has a password, which everybody can see in the list of processes: \
                            put the url into LEASEHOLD_REDIS_URL or LEASEHOLD_POSTGRES_URL, or into a file for --url-file";
                return Err(Failure::new(USAGE, line));
            }
            return Ok(url.clone());
        }
        if let Some(file) = &self.url_file {
            return read(file);
        }
        let variable = |prefix| setting::read("url", &setting::environment(prefix));
        let line = match (variable(REDIS)?, variable(POSTGRES)?) {
            (Some(url), None) | (None, Some(url)) => return Ok(url),
            // No default: with a Redis on each host, each host would run the job.
            (None, None) => {
                "no server: say --url redis://host:port, or set LEASEHOLD_REDIS_URL or \
                 LEASEHOLD_POSTGRES_URL"
            }
            (Some(_), Some(_)) => {
                "both LEASEHOLD_REDIS_URL and LEASEHOLD_POSTGRES_URL are set: unset one, or say --url"
            }
        };
        Err(Failure::new(UNFIT, line))
    }
}

/// Takes the result of a check of all settings. `refuse` turns an error about a setting into a
/// failure.
fn checked(validated: Result<(), Error>, refuse: impl Fn(Error) -> Failure) -> Result<(), Failure> {
    validated.map_err(|error| match error.kind() {
        ErrorKind::Unsupported if error.to_string().contains("feature `tls`") => {
            let how = "build this command with it, as `cargo install --features tls` does";
            Failure::new(UNFIT, format!("{error}: {how}"))
        }
        _ => refuse(error),
    })
}

/// The path of a file, which the library reads again when it is renewed, or the content of a pipe.
fn path_or_content(file: &Path) -> Result<String, Failure> {
    if let Some(path) = file.to_str().filter(|_| file.is_file()) {
        return read_bytes(file).map(|_| path.to_owned());
    }
    let content = read(file)?;
    if content.trim().is_empty() {
        return Err(Failure::new(UNFIT, format!("{} is empty", file.display())));
    }
    Ok(content)
}

fn read(file: &Path) -> Result<String, Failure> {
    String::from_utf8(read_bytes(file)?).map_err(|_| unreadable(file, "it is not text in UTF-8"))
}

fn read_bytes(file: &Path) -> Result<Vec<u8>, Failure> {
    setting::read_file(file).map_err(|error| unreadable(file, error))
}

fn unreadable(file: &Path, why: impl Display) -> Failure {
    Failure::new(UNFIT, format!("can't read {}: {why}", file.display()))
}

/// Whether a url has a password, as `redis://user:password@host` or
/// `redis+unix:///socket?pass=password`.
fn has_password(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    // A password can have a `?`, so the options begin with the first name before a `=`.
    let options = rest
        .find('?')
        .filter(|at| rest[*at..].split('@').next().is_some_and(|it| it.contains('=')));
    let place = &rest[..options.unwrap_or(rest.len())];
    let user = place.rsplit_once('@').map_or("", |(user, _)| user);
    user.contains(':')
        || rest
            .split(['?', '&'])
            .skip(1)
            .any(|part| part.starts_with("pass=") || part.starts_with("password="))
}

/// How long a server may be away. Calls `told` at the start of each outage.
pub(crate) struct OutageTimeout<'a> {
    runtime: &'a Runtime,
    most: Duration,
    since: Option<Timestamp>,
    told: &'a (dyn Fn(&Error) + Sync),
}

impl<'a> OutageTimeout<'a> {
    pub(crate) fn new(
        runtime: &'a Runtime,
        most: Duration,
        told: &'a (dyn Fn(&Error) + Sync),
    ) -> Self {
        Self { runtime, most, since: None, told }
    }

    /// The server answers again.
    pub(crate) const fn renewed(&mut self) {
        self.since = None;
    }

    /// Waits before the next attempt, or gives up with the error of the last one.
    pub(crate) async fn after(&mut self, error: Error) -> Result<(), Error> {
        let now = self.runtime.now();
        if error.kind() != ErrorKind::Unavailable {
            return Err(error);
        }
        if self.since.is_none() && !self.most.is_zero() {
            (self.told)(&error);
        }
        let away = now.since(*self.since.get_or_insert(now));
        if away >= self.most {
            return Err(error);
        }
        self.runtime.sleep(PAUSE.min(self.most - away)).await;
        Ok(())
    }
}

/// Connects, as soon as the server can be reached.
pub(crate) async fn connect(
    config: &Settings,
    outage_timeout: &mut OutageTimeout<'_>,
) -> Result<Backend, Error> {
    loop {
        match config.connect().await {
            Ok(backend) => return Ok(backend),
            Err(error) => outage_timeout.after(error).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::has_password;

    #[test]
    fn a_password_is_seen_wherever_it_stands() {
        for url in [
            "redis://:secret@host:6379",
            "redis://user:secret@host/0",
            "rediss://user:sec/ret@host",
            "redis+unix:///run/redis?user=u&pass=secret",
            "unix:///run/redis?pass=secret",
        ] {
            assert!(has_password(url), "{url}");
        }
        for url in ["redis://host:6379", "redis://user@host:6379/1", "redis+unix:///run/redis"] {
            assert!(!has_password(url), "{url}");
        }
    }
}
