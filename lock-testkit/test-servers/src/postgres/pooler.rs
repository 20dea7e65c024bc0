//! A temporary PgBouncer in transaction mode.

use std::{net::TcpStream, process::Child};

use super::{PostgresServer, programs::pgbouncer};
use crate::{folder::Folder, free_port};

/// A PgBouncer in transaction mode. It is killed when this value is dropped, or when the test
/// process ends.
#[derive(Debug)]
pub struct Pooler {
    folder: Folder,
    port: u16,
    child: Child,
}

impl Pooler {
    /// Starts a PgBouncer with a pool of four connections to `server`.
    ///
    /// It uses them round-robin, so a client's transactions run on different connections.
    ///
    /// # Panics
    ///
    /// Panics if PgBouncer is [not found](super::POOLER). Also panics, with its log, if it exits or
    /// is not ready within 20 s.
    pub fn in_front_of(server: &PostgresServer) -> Self {
        Self::with(server, "")
    }

    /// Like [`in_front_of`](Self::in_front_of), with additional lines for the `[pgbouncer]` section
    /// of the configuration.
    ///
    /// # Panics
    ///
    /// Panics if PgBouncer fails to start, for example due to an invalid setting.
    pub fn with(server: &PostgresServer, extra_settings: &str) -> Self {
        let folder = Folder::for_postgres();
        let port = free_port();
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir = {}\n\
             auth_type = any\npool_mode = transaction\ndefault_pool_size = 4\n\
             server_round_robin = 1\nmax_client_conn = 500\n{extra_settings}\n",
            server.port(),
            folder.join("").display()
        );
        let file = folder.write("pgbouncer.ini", &settings);

        let mut child = folder.spawn(folder.command(pgbouncer()).arg(file));
        folder.wait_until_ready("pgbouncer", &mut child, || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Self { folder, port, child }
    }

    /// Returns the TCP URL for the superuser and the database `postgres`.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    /// Like [`url`](Self::url), but for PgBouncer's Unix socket.
    pub fn socket_url(&self) -> String {
        let folder = self.folder.join("");
        let port = self.port;
        format!("postgres://postgres@/postgres?host={}&port={port}", folder.display())
    }

    /// Returns PgBouncer's whole log.
    pub fn log(&self) -> String {
        self.folder.log()
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _may_have_exited = self.child.kill();
        let _status = self.child.wait();
        self.folder.unregister();
    }
}
