//! A real PgBouncer in transaction mode.

use std::{net::TcpStream, process::Child};

use super::{PostgresServer, programs::pgbouncer};
use crate::{folder::Folder, free_port};

/// A running PgBouncer. It is stopped with the value.
#[derive(Debug)]
pub struct Pooler {
    folder: Folder,
    port: u16,
    child: Child,
}

impl Pooler {
    /// Starts one that shares four connections to `server` among its clients, in turn: the next
    /// transaction of a client runs on another connection.
    pub fn in_front_of(server: &PostgresServer) -> Self {
        Self::with(server, "")
    }

    /// The same with more lines for the section `[pgbouncer]`.
    pub fn with(server: &PostgresServer, more: &str) -> Self {
        let (folder, port) = (Folder::for_postgres(), free_port());
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={} user=postgres\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir = {}\n\
             auth_type = any\npool_mode = transaction\ndefault_pool_size = 4\n\
             server_round_robin = 1\nmax_client_conn = 500\n{more}\n",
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

    /// The url for the superuser.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    /// The same through its Unix socket.
    pub fn socket_url(&self) -> String {
        let (folder, port) = (self.folder.join(""), self.port);
        format!("postgres://postgres@/postgres?host={}&port={port}", folder.display())
    }

    /// All that it has logged.
    pub fn log(&self) -> String {
        self.folder.log()
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _gone = self.child.wait();
        self.folder.unregister();
    }
}
