//! A mock S3 bucket in memory, for storing backups. A new backup snapshot can be read at once, but appears in listings
//! only after a delay, as in an eventually consistent store.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const LISTING_DELAY: Duration = Duration::from_secs(4);

/// By key: the content, and the time from which the object is listed.
type Objects = BTreeMap<String, (Vec<u8>, Instant)>;

/// Serves until the test's process ends, and returns the bucket's URL. It checks no signature.
pub(crate) fn serve(address: &str) -> String {
    let listener = TcpListener::bind((address, 0)).expect("a free port");
    let url = format!("s3:http://{}/bucket", listener.local_addr().expect("an address"));
    let objects = Arc::new(Mutex::new(Objects::new()));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let objects = objects.clone();
            std::thread::spawn(move || answer(&client, &objects));
        }
    });
    url
}

fn answer(mut client: &TcpStream, objects: &Mutex<Objects>) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").and_then(|text| text.parse().ok()).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let mut words = head.first().into_iter().flat_map(|line| line.split(' '));
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default().replace("%2F", "/"));
    let key = target.strip_prefix("/bucket/").unwrap_or_default();

    let mut objects = objects.lock().expect("no panic holds it");
    let (status, content) = match (method, objects.get(key)) {
        ("PUT", _) => {
            let delay = if key.contains("/snapshots/") { LISTING_DELAY } else { Duration::ZERO };
            objects.insert(key.to_owned(), (body, Instant::now() + delay));
            ("200 OK".to_owned(), Vec::new())
        }
        ("DELETE", _) => {
            objects.remove(key);
            ("204 No Content".to_owned(), Vec::new())
        }
        _ if target.contains("list-type") => ("200 OK".to_owned(), listing(&objects, &target).into_bytes()),
        (_, Some((content, _))) => part(content, header("range: bytes=")),
        (_, None) => ("404 Not Found".to_owned(), Vec::new()),
    };
    drop(objects);
    let length = content.len();
    write!(client, "HTTP/1.1 {status}\r\netag: \"1\"\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n")?;
    client.write_all(&content)
}

/// Returns the status with its headers, and the bytes that `range` asks for.
fn part(content: &[u8], range: Option<&str>) -> (String, Vec<u8>) {
    let Some((first, last)) = range.and_then(|range| range.split_once('-')) else {
        return ("200 OK".to_owned(), content.to_vec());
    };
    let [first, last] = [first, last].map(|text| text.parse::<usize>().expect("a number").min(content.len() - 1));
    let status = format!("206 Partial Content\r\ncontent-range: bytes {first}-{last}/{}", content.len());
    (status, content[first..=last].to_vec())
}

fn listing(objects: &Objects, target: &str) -> String {
    let prefix = target.split(['?', '&']).find_map(|part| part.strip_prefix("prefix=")).unwrap_or_default();
    let listed = objects.iter().filter(|(key, (_, since))| key.starts_with(prefix) && *since <= Instant::now());
    let entries = listed.map(|(key, (content, _))| match key[prefix.len()..].split_once('/') {
        Some((folder, _)) if target.contains("delimiter=") => {
            format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
        }
        _ => format!(
            "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
            content.len()
        ),
    });
    format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(BTreeSet::from_iter(entries)))
}
