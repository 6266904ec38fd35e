//! A TCP relay that adds latency, to simulate a distant server in benchmarks. It is used instead of `tc netem`, which
//! not every kernel has.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

const ONE_WAY: Duration = Duration::from_millis(15);
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_IN_FLIGHT: usize = 1024;

/// Relays to a server in a lab until the process ends, and returns its own address there. `observe` gets all that
/// clients send, and can hold it up.
pub(super) fn to(server: SocketAddr, observe: impl Fn(&[u8]) + Clone + Send + 'static) -> anyhow::Result<SocketAddr> {
    let route = UdpSocket::bind("0.0.0.0:0")?;
    route.connect(server)?;
    let listener = TcpListener::bind((route.local_addr()?.ip(), 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let observe = observe.clone();
            thread::spawn(move || {
                // The handshake.
                thread::sleep(2 * ONE_WAY);
                let Ok(server) = TcpStream::connect(server) else { return };
                thread::scope(|scope| {
                    scope.spawn(|| pass(&server, &client, &|_| ()));
                    pass(&client, &server, &observe);
                });
            });
        }
    });
    Ok(address)
}

fn pass(mut from: &TcpStream, mut to: &TcpStream, observe: &dyn Fn(&[u8])) {
    let _ = to.set_nodelay(true);
    let (sender, in_flight) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT);
    thread::scope(move |scope| {
        scope.spawn(move || {
            let _ = in_flight.iter().try_for_each(|(sent, chunk)| {
                thread::sleep(ONE_WAY.saturating_sub(sent.elapsed()));
                to.write_all(&chunk)
            });
            to.shutdown(Shutdown::Write)
        });
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            observe(&buffer[..length]);
            if sender.send((Instant::now(), buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
}
