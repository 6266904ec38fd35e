//! Tests of the log drivers gelf and fluentd, and of sending logs over TLS. The test plays the log server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

use serde_json::Value;
use skep_e2e::{Lab, SOON};

/// Prints its port, and then the content of two connections that show a client certificate, a line for each.
const TLS_SERVER: &str = "
import socket, ssl, sys
socket.setdefaulttimeout(60)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain('cert.pem', 'key.pem')
context.load_verify_locations('cert.pem')
context.verify_mode = ssl.CERT_REQUIRED
server = socket.create_server((sys.argv[1], 0))
print(server.getsockname()[1], flush=True)
served = 0
while served < 2:
    connection = server.accept()[0]
    try:
        with context.wrap_socket(connection, server_side=True) as stream:
            print(stream.recv(4096).decode(), end='', flush=True)
            served += 1
    except OSError:
        pass
";

// conformance: works | docker run --log-opt syslog-address=tcp+tls://…, fluentd-address=tls://…
#[test]
fn lines_go_over_tls_only_to_a_trusted_server() {
    let lab = Lab::host(&[]);
    let (address, folder) = (lab.machine_address().to_string(), tempfile::tempdir().expect("a folder"));
    let request = format!(
        "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=logs \
         -addext subjectAltName=IP:{address} -keyout key.pem -out cert.pem"
    );
    let made = Command::new("openssl").args(request.split(' ')).current_dir(&folder).output().expect("openssl runs");
    assert!(made.status.success(), "{made:?}");
    let mut python = Command::new("python3");
    python.args(["-c", TLS_SERVER, &address]).current_dir(&folder).stdout(Stdio::piped());
    let mut server = python.spawn().expect("python3 runs");
    let mut lines = BufReader::new(server.stdout.take().expect("a pipe")).lines();
    let mut next_line = || lines.next().expect("a line").expect("text");
    let port = next_line();

    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name).display().to_string());
    let syslog = |options: &str| {
        let client = format!("--log-opt syslog-tls-cert={certificate} --log-opt syslog-tls-key={key}");
        let server = format!("--log-opt syslog-address=tcp+tls://{address}:{port}");
        lab.docker(1, &format!("run --log-driver syslog {server} {client} --log-opt {options} busybox echo sealed"))
    };
    syslog("tag=untrusted").fails("certificate");
    let fluentd = format!("run --log-driver fluentd --log-opt fluentd-address=tls://{address}:{port} busybox true");
    lab.docker(1, &fluentd).fails("certificate");

    syslog(&format!("syslog-tls-ca-cert={certificate} --log-opt syslog-format=rfc5424")).ok();
    let line = next_line();
    let (length, message) = line.split_once(' ').expect("a length");
    assert!(message.starts_with("<30>1 ") && message.ends_with(" - sealed"), "{line}");
    assert_eq!(length, (message.len() + 1).to_string());
    syslog("syslog-tls-skip-verify=true").ok();
    let line = next_line();
    assert!(line.starts_with("<30>") && line.ends_with(": sealed"), "{line}");
    assert!(server.wait().expect("it ends").success());
}

// conformance: works | docker run --log-driver gelf
#[test]
fn gelf_sends_lines_by_udp_in_chunks_and_by_tcp() {
    let lab = Lab::host(&[]);
    let server = UdpSocket::bind((lab.machine_address(), 0)).expect("a port");
    server.set_read_timeout(Some(SOON)).expect("a timeout");
    let receive = || {
        let mut packet = [0; 2000];
        let length = server.recv(&mut packet).expect("a datagram");
        packet[..length].to_vec()
    };
    let run = "run --log-driver gelf -l team=bees --log-opt labels=team";
    let udp = format!("{run} --log-opt gelf-address=udp://{}", server.local_addr().expect("an address"));
    lab.docker(1, &format!("{udp} busybox echo short")).ok();
    assert_eq!(receive()[..2], [0x1f, 0x8b], "gzip is the default");
    let long = "x".repeat(3000);
    lab.docker(1, &format!("{udp} --log-opt gelf-compression-type=none --name box busybox echo {long}")).ok();
    let mut body = Vec::new();
    // The text is in the message twice, as the line and in the command.
    for index in 0..5 {
        let chunk = receive();
        assert_eq!([&chunk[..2], &chunk[10..12]], [[0x1e, 0x0f], [index, 5]]);
        body.extend(&chunk[12..]);
    }
    let message: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(
        ["short_message", "_container_name", "_team", "version"].map(|key| &message[key]),
        [long.as_str(), "box", "bees", "1.1"]
    );
    assert_eq!(lab.docker(1, "logs box").ok(), long);

    let server = TcpListener::bind((lab.machine_address(), 0)).expect("a port");
    lab.docker(
        1,
        &format!("{run} --log-opt gelf-address=tcp://{} busybox ls /nosuch", server.local_addr().expect("an address")),
    )
    .fails("nosuch");
    let body =
        BufReader::new(server.accept().expect("a connection").0).split(0).next().expect("a message").expect("bytes");
    assert_eq!(serde_json::from_slice::<Value>(&body).expect("JSON")["level"], 3);
    lab.docker(1, &format!("{run} busybox true")).fails("gelf-address is a required parameter");
}

// conformance: works | docker run --log-driver fluentd
#[test]
fn fluentd_keeps_lines_until_its_server_is_there_and_acknowledges_them() {
    let lab = Lab::host(&[]);
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("fluent.sock");
    let run =
        format!("run -d --log-driver fluentd --log-opt fluentd-address=unix://{} --log-opt tag=app", socket.display());
    lab.docker(1, &format!("{run} busybox true")).fails("failed to initialize logging driver");
    let run = format!("{run} --log-opt fluentd-async=true --log-opt fluentd-request-ack=true busybox sh -c");
    lab.docker_words(1, &run.split(' ').chain(["echo first; echo second; sleep 1000"]).collect::<Vec<_>>()).ok();
    let server = UnixListener::bind(&socket).expect("a socket");
    // The first connection breaks before the acknowledgement, so its line must come again.
    for (lines, acknowledges) in [(&["first"][..], false), (&["first", "second"], true)] {
        let (mut stream, _) = server.accept().expect("a connection");
        stream.set_read_timeout(Some(SOON)).expect("a timeout");
        for line in lines {
            let mut event = [0; 1000];
            let length = stream.read(&mut event).expect("an event");
            let text = String::from_utf8_lossy(&event[..length]);
            assert!(
                event.starts_with(b"\x94\xa3app") && text.contains(line) && text.contains("container_id"),
                "{text}"
            );
            let id = event.windows(5).position(|word| word == b"chunk").expect("an id") + 5;
            if acknowledges {
                stream.write_all(&[b"\x81\xa3ack", &event[id..length]].concat()).expect("it reads");
            }
        }
    }
}
