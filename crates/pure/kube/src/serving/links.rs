//! Rewrites the redirects and links in a response from the Kubernetes API's subresource `proxy`, so that a client that
//! follows them goes through that subresource again.

/// A longer tag passes unchanged.
const MAX_TAG_BYTES: usize = 16 << 10;
const URL_ATTRIBUTES: [&str; 11] =
    ["action", "background", "cite", "codebase", "data", "formaction", "href", "longdesc", "manifest", "poster", "src"];
const COMMENT: &str = "<!--";
/// The beginnings and ends of the parts of a page that have no tags inside.
const PLAIN_PARTS: [(&str, &str); 4] =
    [(COMMENT, "-->"), ("<script", "</script"), ("<style", "</style"), ("<textarea", "</textarea")];

pub struct Links {
    /// The path up to `/proxy`, as the client wrote it.
    pub prefix: String,
    /// The server takes each of these `HOST:PORT` for its own.
    pub hosts: Vec<String>,
}

impl Links {
    /// Leaves relative URLs and those of other hosts as they are.
    pub fn rewrite(&self, url: &str) -> String {
        let path = match ["http://", "https://", "//"].iter().find_map(|scheme| url.strip_prefix(scheme)) {
            Some(rest) => {
                self.hosts.iter().find_map(|host| rest.strip_prefix(host).filter(|path| path.starts_with('/')))
            }
            None => url.starts_with('/').then_some(url),
        };
        match path {
            None => url.to_owned(),
            Some(path) if self.has_prefix(path) => path.to_owned(),
            Some(path) => format!("{}{path}", self.prefix),
        }
    }

    /// Whether a rewritten URL surely leads to the same server through the proxy.
    pub fn stays_inside(&self, url: &str) -> bool {
        let path = url.split(['?', '#']).next().unwrap_or_default();
        let climbs = path.to_ascii_lowercase().replace("%2e", ".").split('/').any(|segment| segment == "..");
        let is_relative = !path.starts_with('/') && !path.contains(':');
        (is_relative || self.has_prefix(path)) && !climbs && !path.contains(['\\', '\t'])
    }

    fn has_prefix(&self, path: &str) -> bool {
        path.strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
    }

    /// Rewrites the tag that `html` begins with, and returns it with its old length. `None` means that it has no end.
    fn rewrite_tag(&self, html: &[u8]) -> Option<(Vec<u8>, usize)> {
        let (mut tag, mut rest) = (Vec::new(), html);
        loop {
            let mark = rest.iter().position(|byte| b"=>".contains(byte))?;
            let is_end = rest[mark] == b'>';
            let name = rest[..mark].trim_ascii_end().rsplit(u8::is_ascii_whitespace).next()?;
            tag.extend(rest.split_off(..=mark)?);
            if is_end {
                return Some((tag, html.len() - rest.len()));
            }
            let start = rest.iter().position(|byte| !byte.is_ascii_whitespace())?;
            let (start, ends): (_, &[u8]) = match rest[start] {
                b'"' => (start + 1, b"\""),
                b'\'' => (start + 1, b"'"),
                _ => (start, b"> \t\r\n"),
            };
            tag.extend(rest.split_off(..start)?);
            let length = rest.iter().position(|byte| ends.contains(byte))?;
            let value = rest.split_off(..length)?;
            let is_url = URL_ATTRIBUTES.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
            match str::from_utf8(value) {
                Ok(url) if is_url => tag.extend(self.rewrite(url).bytes()),
                _ => tag.extend(value),
            }
        }
    }
}

/// A page of HTML on its way to the client. It holds back at most one unfinished tag.
pub struct Page {
    links: Links,
    held: Vec<u8>,
    /// The text that ends the present one of [`PLAIN_PARTS`].
    awaited: Option<&'static str>,
}

impl Page {
    pub fn new(links: Links) -> Self {
        Self { links, held: Vec::new(), awaited: None }
    }

    /// Takes bytes that may end anywhere, and returns those that can be sent.
    pub fn rewrite(&mut self, piece: &[u8]) -> Vec<u8> {
        let html = [&self.held[..], piece].concat();
        let (mut ready, mut rest) = (Vec::new(), &html[..]);
        while let Some(length) = self.step(rest, &mut ready) {
            rest = &rest[length..];
        }
        self.held = rest.to_vec();
        ready
    }

    /// Returns the last bytes of the page.
    pub fn finish(self) -> Vec<u8> {
        self.held
    }

    /// Adds the next tag or text to `ready`, and returns its length in `html`. Returns `None` if it needs more bytes.
    fn step(&mut self, html: &[u8], ready: &mut Vec<u8>) -> Option<usize> {
        let length = if let Some(end) = self.awaited {
            match html.windows(end.len()).position(|text| begins_with(text, end)) {
                Some(position) => {
                    self.awaited = None;
                    position
                }
                None => html.len().checked_sub(end.len())? + 1,
            }
        } else if *html.first()? != b'<' {
            html.iter().position(|byte| *byte == b'<').unwrap_or(html.len())
        } else if html.len() < COMMENT.len() {
            return None;
        } else if !html[1].is_ascii_alphabetic() {
            self.awaited = end_of_plain_part(html);
            1
        } else if let Some((tag, length)) = self.links.rewrite_tag(html) {
            self.awaited = end_of_plain_part(html);
            ready.extend(tag);
            return Some(length);
        } else if html.len() > MAX_TAG_BYTES {
            html.len()
        } else {
            return None;
        };
        ready.extend(&html[..length]);
        Some(length)
    }
}

fn end_of_plain_part(html: &[u8]) -> Option<&'static str> {
    PLAIN_PARTS.into_iter().find(|(start, _)| begins_with(html, start)).map(|(_, end)| end)
}

fn begins_with(html: &[u8], text: &str) -> bool {
    html.get(..text.len()).is_some_and(|start| start.eq_ignore_ascii_case(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links() -> Links {
        Links { prefix: "/proxy".into(), hosts: vec!["pod:80".into()] }
    }

    #[test]
    fn links_are_rewritten_wherever_the_page_is_cut() {
        let marked = r#"1 < 2 <a title="a>b href=/c" HREF = '@/d'>href="/e"</a><!-- <a href="/f"> -->
            <img src=@/g alt="/h">
            <script src="@/i">"<a href='/j'>"</script><a href="//other.example/"><a href=k><form action="@/"><b"#;
        let html = marked.replace('@', "");
        for size in 1..=html.len() {
            let mut page = Page::new(links());
            let mut sent = Vec::from_iter(html.as_bytes().chunks(size).flat_map(|piece| page.rewrite(piece)));
            sent.extend(page.finish());
            assert_eq!(String::from_utf8(sent).unwrap(), marked.replace('@', "/proxy"), "{size}");
        }
    }

    #[test]
    fn a_redirect_stays_inside_or_is_known_to_leave() {
        let links = links();
        for (url, rewritten) in
            [("/a?b=..", "/proxy/a?b=.."), ("http://pod:80/a", "/proxy/a"), ("/proxy/a", "/proxy/a"), ("a", "a")]
        {
            assert_eq!(links.rewrite(url), rewritten);
            assert!(links.stays_inside(rewritten), "{url}");
        }
        for url in
            ["http://pod:8080/", "HTTP://other.example", "//other.example", "/../a", "%2E./a", r"\\other.example"]
        {
            assert!(!links.stays_inside(&links.rewrite(url)), "{url}");
        }
    }
}
