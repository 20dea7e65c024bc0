//! A network between a backend and its server that counts round trips and operations, and can fail.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use leasehold_test_servers::PostgresServer;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::{JoinHandle, JoinSet},
};

/// Dropping it closes all its connections, as the death of the backend's process would.
pub(crate) struct Relay {
    pub(crate) url: String,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    connections: AtomicUsize,
    round_trips: AtomicUsize,
    operations: AtomicUsize,
    lose_an_answer: AtomicBool,
}

impl Relay {
    /// In front of this database of the shared server.
    pub(crate) async fn to(database: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("postgres://postgres@{}/{database}", listener.local_addr().unwrap());
        let state = Arc::new(State::default());
        let counted = Arc::clone(&state);
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                counted.connections.fetch_add(1, SeqCst);
                connections.spawn(pass_on(client, Arc::clone(&counted)));
            }
        });
        Self { url, state, task }
    }

    pub(crate) fn connections(&self) -> usize {
        self.state.connections.load(SeqCst)
    }

    pub(crate) fn round_trips(&self) -> usize {
        self.state.round_trips.load(SeqCst)
    }

    pub(crate) fn operations(&self) -> usize {
        self.state.operations.load(SeqCst)
    }

    /// Closes the connection on which the server answers next.
    pub(crate) fn lose_an_answer(&self) {
        self.state.lose_an_answer.store(true, SeqCst);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pass_on(mut client: TcpStream, state: Arc<State>) -> Option<()> {
    let mut server =
        TcpStream::connect(("127.0.0.1", PostgresServer::shared().port())).await.ok()?;
    client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
    let (mut up, mut down, mut asked) = (vec![0; 65_536], vec![0; 65_536], false);
    loop {
        tokio::select! {
            read = client.read(&mut up) => {
                asked = true;
                let sent = &up[..read.ok().filter(|bytes| *bytes > 0)?];
                let operations = sent.windows(5).filter(|it| it == b"\"op\":").count();
                state.operations.fetch_add(operations, SeqCst);
                server.write_all(sent).await.ok()?;
            }
            read = server.read(&mut down) => {
                if state.lose_an_answer.swap(false, SeqCst) {
                    return None;
                }
                state.round_trips.fetch_add(std::mem::take(&mut asked).into(), SeqCst);
                client.write_all(&down[..read.ok().filter(|bytes| *bytes > 0)?]).await.ok()?;
            }
        }
    }
}
