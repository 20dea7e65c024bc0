//! Redis servers and Sentinels with TLS, and generated certificates for them.

use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use crate::{
    folder::Folder,
    process::{RedisProcess, SOCKET},
    server::{RedisServer, binary, free_port},
};

/// A certificate and its private key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate, in PEM format.
    pub certificate: String,
    /// The private key, in PEM format.
    pub key: String,
}

impl Identity {
    /// Generates a self-signed certificate that expires on 1 January of the given year.
    ///
    /// Like one from `openssl req -x509`, it is marked as a CA and has no host names.
    ///
    /// # Panics
    ///
    /// Panics if the year is out of range for a certificate.
    pub fn self_signed(expires_in_year: i32) -> Self {
        let mut params = authority_params();
        let key = KeyPair::generate().unwrap();
        params.not_after = date_time_ymd(expires_in_year, 1, 1);
        Self { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }
}

/// A certificate authority (CA). Each call of `default` generates a new one.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate, in PEM format.
    pub certificate: String,
}

impl Default for Authority {
    fn default() -> Self {
        let params = authority_params();
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), certificate }
    }
}

impl Authority {
    /// Issues a certificate for the given host names or IP addresses.
    ///
    /// # Panics
    ///
    /// Panics if a host name is not ASCII.
    pub fn issue(&self, hosts: &[&str]) -> Identity {
        let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let params = CertificateParams::new(hosts).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { certificate, key: key.serialize_pem() }
    }
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    // The port only serves as a unique number.
    params.distinguished_name.push(DnType::CommonName, format!("authority {}", free_port()));
    params
}

/// A Redis server with a TLS port. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Secured {
    /// The server, which also accepts plaintext connections on its Unix socket.
    pub server: RedisServer,
    _files: Folder,
    /// The TLS port on the loopback interface.
    pub port: u16,
    /// The `rediss://` URL of the TLS port, with the host name `localhost`.
    pub url: String,
    /// The CA certificate against which the server verifies its clients, in PEM format.
    pub authority: String,
}

/// Starts a TLS server for `localhost` that requires no client certificate.
///
/// Clients must trust [`Secured::authority`], which has issued the server's certificate.
///
/// # Panics
///
/// Panics in the same cases as [`Secured::start`].
pub fn secured() -> Secured {
    let authority = Authority::default();
    Secured::start(&authority.issue(&["localhost"]), &authority, &["--tls-auth-clients", "no"])
}

impl Secured {
    /// Starts a server that presents `identity`, with additional command-line `options`.
    ///
    /// By default, clients must present a certificate that `authority` has issued.
    ///
    /// # Panics
    ///
    /// Panics if the server fails to [start](RedisServer::start), for example because it was built
    /// without TLS.
    pub fn start(identity: &Identity, authority: &Authority, options: &[&str]) -> Self {
        let files = Folder::for_redis();
        let port = free_port();
        let settings = tls_settings(&files, port, identity, authority);
        let settings = settings.map(|(name, value)| [format!("--{name}"), value]);

        let all_options =
            settings.iter().flatten().map(String::as_str).chain(options.iter().copied());
        let server = RedisServer::start_with(&all_options.collect::<Vec<_>>());

        let url = format!("rediss://localhost:{port}/");
        let authority = authority.certificate.clone();
        Self { server, _files: files, port, url, authority }
    }
}

/// Writes the certificates and the key into `folder`, and returns the Redis settings for TLS.
fn tls_settings(
    folder: &Folder,
    port: u16,
    identity: &Identity,
    authority: &Authority,
) -> [(&'static str, String); 4] {
    let file = |setting, pem| (setting, folder.write(setting, pem).display().to_string());
    [
        ("tls-port", port.to_string()),
        file("tls-cert-file", &identity.certificate),
        file("tls-key-file", &identity.key),
        file("tls-ca-cert-file", &authority.certificate),
    ]
}

/// A single Sentinel that requires a password. It is killed when this value is dropped.
#[derive(Debug)]
pub struct SecuredSentinel {
    _process: RedisProcess,
    /// The Sentinel's port on the loopback interface.
    pub port: u16,
}

impl SecuredSentinel {
    /// Starts a Sentinel that monitors the primary on the local port `primary`, under the name
    /// `lease`.
    ///
    /// With `tls`, it uses TLS both for its clients and for its connection to the primary.
    ///
    /// # Panics
    ///
    /// Panics if the Sentinel fails to [start](RedisServer::start).
    pub fn start(primary: u16, password: &str, tls: Option<(&Identity, &Authority)>) -> Self {
        let files = Folder::for_redis();
        let port = free_port();

        let mut settings = format!(
            "bind 127.0.0.1\nunixsocket {}\nrequirepass {password}\n\
             sentinel monitor lease 127.0.0.1 {primary} 1\n",
            files.join(SOCKET).display()
        );
        match tls {
            Some((identity, authority)) => {
                settings += "port 0\ntls-replication yes\n";
                for (name, value) in tls_settings(&files, port, identity, authority) {
                    settings += &format!("{name} {value}\n");
                }
            }
            None => settings += &format!("port {port}\n"),
        }

        let mut command = Command::new(binary());
        command.arg(files.write("conf", &settings)).arg("--sentinel");
        Self { _process: RedisProcess::start(files, command), port }
    }
}
