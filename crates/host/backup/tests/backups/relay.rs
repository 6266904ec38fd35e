//! Proxies in front of the real storage servers. They refuse requests and break connections, as distant backup targets
//! do.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;

/// Serves each connection on a thread of its own, until the test's process ends. Returns the port.
pub(crate) fn listen(serve: impl Fn(TcpStream) + Send + Sync + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let serve = Arc::new(serve);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(client));
        }
    });
    port
}

/// Passes bytes both ways, until one side closes or the client has sent `limit` bytes.
pub(crate) fn forward(client: &TcpStream, port: u16, limit: u64) {
    let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let pass = |from: &TcpStream, mut to: &TcpStream, limit| {
        let _ = to.set_nodelay(true);
        let _ = io::copy(&mut from.take(limit), &mut to);
        let _ = to.shutdown(Shutdown::Both);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| pass(&server, client, u64::MAX));
        pass(client, &server, limit);
    });
}

/// Relays HTTP. `judge` gets each request's head, and may answer it with a status line, headers and a body.
pub(crate) fn http(port: u16, judge: impl Fn(&str) -> Option<&'static str> + Send + Sync + 'static) -> u16 {
    listen(move |mut client| {
        let mut reader = BufReader::new(&client);
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let head = Vec::from_iter(lines).join("\r\n");
        if head.is_empty() {
            return;
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        if let Some(answer) = judge(&head) {
            let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((answer, ""));
            let _ = write!(client, "HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{body}");
            return;
        }
        let mut server = TcpStream::connect(("127.0.0.1", port)).unwrap();
        server.write_all(&[head.as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat()).unwrap();
        let _ = io::copy(&mut server, &mut client);
    })
}
