//! Tests of the relay (the userland proxy): a port forwards to its current backends, and survives restarts of the
//! daemon and of the relay.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketType};
use skep_model::routing::proxy_protocol::header;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Starts a server on 127.0.0.`last` that answers with its number and the header that it has received.
async fn serve(last: u8) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, last), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut head = [0; 28];
                stream.read_exact(&mut head).await.unwrap();
                stream.write_all(&[&[last], &head[..]].concat()).await.unwrap();
                let (mut reader, mut writer) = stream.split();
                let _ = tokio::io::copy(&mut reader, &mut writer).await;
            });
        }
    });
    address
}

/// Connects, checks the header that the server has received, and returns the server's number.
async fn ask(port: u16) -> io::Result<(TcpStream, u8)> {
    let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let mut answer = [0; 29];
    client.read_exact(&mut answer).await?;
    let told = header(client.local_addr()?, client.peer_addr()?);
    assert_eq!(answer[1..], told, "the client's address, and the one it came to");
    Ok((client, answer[0]))
}

/// Binds by number, as published ports are bound. A port chosen by the kernel would change at the next `listen`.
fn bound() -> (Sockets, u16) {
    let port = std::net::TcpListener::bind("[::]:0").unwrap().local_addr().unwrap().port();
    let socket = rustix::net::socket(AddressFamily::INET6, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))).unwrap();
    ([("port".to_owned(), Arc::new(socket))].into(), port)
}

fn routes(backends: &[SocketAddr]) -> Routes {
    let route = Route { proxy_protocol: true, ..Route::new(Owner::Mesh, Protocol::Tcp, backends.to_vec()) };
    [("port".to_owned(), route)].into()
}

#[tokio::test]
async fn a_port_follows_its_backends_and_refuses_without_them() {
    let (sockets, port) = bound();
    let (one, two) = (serve(2).await, serve(3).await);
    let mut relay = RelayService::default();
    // A new service has its port before it has tasks.
    relay.follow(&routes(&[]), &sockets).unwrap();
    relay.follow(&routes(&[one, two]), &sockets).unwrap();
    let (mut kept, first) = ask(port).await.unwrap();
    assert_ne!(ask(port).await.unwrap().1, first, "the next one");
    let other = if first == 2 { two } else { one };

    relay.follow(&routes(&[other]), &sockets).unwrap();
    for _ in 0..3 {
        assert_ne!(ask(port).await.unwrap().1, first);
    }
    for _ in 0..2 {
        relay.follow(&routes(&[]), &sockets).unwrap();
        assert_eq!(ask(port).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        relay.follow(&routes(&[SocketAddr::new(one.ip(), 1), other]), &sockets).unwrap();
        assert_ne!(ask(port).await.unwrap().1, first, "where one does not answer, the next is tried");
        assert_ne!(ask(port).await.unwrap().1, first);
    }

    // An open connection goes on until its backend is dead.
    let mut byte = [0];
    kept.write_all(b"x").await.unwrap();
    kept.read_exact(&mut byte).await.unwrap();
    relay.cut(&[Ipv4Addr::new(127, 0, 0, first).into()]);
    let told = tokio::time::timeout(Duration::from_secs(5), kept.read(&mut byte)).await.unwrap();
    assert_eq!(told.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    let retired = tokio::task::spawn_blocking(move || relay.finish(&|| true));
    tokio::time::timeout(Duration::from_secs(10), retired).await.expect("no connection is left").unwrap();
}

#[tokio::test]
async fn a_port_keeps_its_route_for_a_new_daemon_and_its_queue_for_a_new_relay() {
    let (sockets, port) = bound();
    let routes = routes(&[serve(2).await]);
    let mut old = RelayService::default();
    old.follow(&routes, &sockets).unwrap();
    old.follow(&Routes::new(), &sockets).unwrap();
    assert_eq!(ask(port).await.unwrap().1, 2);

    drop(old);
    let mut waiting = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
    let mut new = RelayService::default();
    new.follow(&routes, &sockets).unwrap();
    assert_eq!(waiting.read_u8().await.unwrap(), 2);

    drop(sockets);
    new.follow(&Routes::new(), &Sockets::new()).unwrap();
    std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).expect("a removed port is free at once");
}

#[tokio::test]
async fn a_route_is_changed_alone_and_a_restarted_relay_gets_the_last_one() {
    let (sockets, port) = bound();
    let request = |backend| serde_json::to_vec(&Request::Reroute(routes(&[backend]))).unwrap();
    let requests = [serve(2).await, serve(3).await].map(request);
    let mut relay = RelayService::default();
    relay.set(&requests[0], sockets.clone()).unwrap();
    relay.ask(&requests[1]).unwrap();
    assert_eq!(ask(port).await.unwrap().1, 3);

    relay = RelayService::default();
    relay.set(&requests.concat(), sockets).unwrap();
    assert_eq!(ask(port).await.unwrap().1, 3);
}

#[test]
fn the_names_that_other_builds_read_stay_the_same() {
    let address = "[::]:80".parse().unwrap();
    assert_eq!(socket_name(Owner::Mesh, Protocol::Tcp, address), "mesh tcp [::]:80");
    assert_eq!(socket_name(Owner::Container, Protocol::Udp, address), "container udp [::]:80");
}
