//! A proxy that adds network latency. The tests' `Relay` would distort the results, because it
//! inspects each request and sleeps in both directions.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// Starts a proxy that delays the responses of the server on this local port, and returns its
/// address.
pub(crate) fn start_proxy(port: u16, delay: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || listener.incoming().try_for_each(|client| serve(client?, port, delay)));
    Ok(address)
}

fn serve(mut client: TcpStream, port: u16, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let mut from_client = client.try_clone()?;
    let mut to_server = server.try_clone()?;
    thread::spawn(move || {
        let _closed_or_broken = io::copy(&mut from_client, &mut to_server);
        // The server must learn that its client is gone. This also ends the other two threads.
        to_server.shutdown(Shutdown::Both)
    });

    let (responses, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok(length @ 1..) = server.read(&mut buffer)
            && responses.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        in_flight.iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            client.write_all(&bytes)
        })
    });
    Ok(())
}
