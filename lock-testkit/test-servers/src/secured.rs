//! Servers that speak TLS, and their certificates.

use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use crate::{
    folder::Folder,
    process::{RedisProcess, SOCKET},
    server::{RedisServer, binary, free_port},
};

/// A certificate and its key, in PEM form.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl Identity {
    /// As from `openssl req -x509`: it calls itself an authority, and names no host.
    pub fn self_signed(expires_in_year: i32) -> Self {
        let (mut params, key) = (authority_params(), KeyPair::generate().unwrap());
        params.not_after = date_time_ymd(expires_in_year, 1, 1);
        Self { certificate: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }
}

/// A certificate authority.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate, in PEM form.
    pub certificate: String,
}

impl Default for Authority {
    fn default() -> Self {
        let (params, key) = (authority_params(), KeyPair::generate().unwrap());
        let certificate = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), certificate }
    }
}

impl Authority {
    /// A certificate for these hosts.
    pub fn issue(&self, hosts: &[&str]) -> Identity {
        let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let (params, key) = (CertificateParams::new(hosts).unwrap(), KeyPair::generate().unwrap());
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { certificate, key: key.serialize_pem() }
    }
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, format!("authority {}", free_port()));
    params
}

/// A server that speaks TLS, with its files.
#[derive(Debug)]
pub struct Secured {
    /// The server, which also listens on a socket without TLS.
    pub server: RedisServer,
    _files: Folder,
    /// Its port for TLS.
    pub port: u16,
    /// The url, by the name `localhost`.
    pub url: String,
    /// The certificate of the authority whose clients it accepts, in PEM form.
    pub authority: String,
}

/// A server for the name `localhost`, which asks for no client certificate.
pub fn secured() -> Secured {
    let authority = Authority::default();
    Secured::start(&authority.issue(&["localhost"]), &authority, &["--tls-auth-clients", "no"])
}

impl Secured {
    /// Starts a server that shows `identity`, and asks its clients for certificates of `authority`.
    pub fn start(identity: &Identity, authority: &Authority, options: &[&str]) -> Self {
        let (files, port) = (Folder::for_redis(), free_port());
        let settings = tls_settings(&files, port, identity, authority);
        let settings = settings.map(|(name, value)| [format!("--{name}"), value]);
        let all = settings.iter().flatten().map(String::as_str).chain(options.iter().copied());
        let server = RedisServer::start_with(&all.collect::<Vec<_>>());
        let (url, authority) =
            (format!("rediss://localhost:{port}/"), authority.certificate.clone());
        Self { server, _files: files, port, url, authority }
    }
}

/// Writes the files into the folder, and returns the settings that name them.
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

/// One Sentinel that asks for a password. It ends with the value.
#[derive(Debug)]
pub struct SecuredSentinel {
    _process: RedisProcess,
    /// Its port on the loopback.
    pub port: u16,
}

impl SecuredSentinel {
    /// Watches the primary on this port under the name `lease`. With `tls`, it speaks only TLS.
    pub fn start(primary: u16, password: &str, tls: Option<(&Identity, &Authority)>) -> Self {
        let (files, port) = (Folder::for_redis(), free_port());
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
