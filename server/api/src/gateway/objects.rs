//! Incrementally splits a request body into its top-level JSON objects.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures::{Stream, StreamExt};

use super::json::Error;

/// Body of an HTTP request, or the messages of a WebSocket.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<Bytes, tower::BoxError>> + Send>>;

/// JSON objects of a body. The body is read only as far as necessary for the next object.
pub struct ObjectReader {
    chunks: Chunks,
    /// Bytes that were received but not returned: the start of the next object, and possibly later objects.
    buffered: BytesMut,
    scanner: Scanner,
    limit_bytes: usize,
}

impl ObjectReader {
    /// Creates a reader that rejects objects larger than `limit_bytes`.
    pub fn new(chunks: Chunks, limit_bytes: usize) -> Self {
        Self { chunks, buffered: BytesMut::new(), scanner: Scanner::default(), limit_bytes }
    }

    /// Returns the next object, or `None` at the end of the body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if self.scanner.is_outside() {
                let blank = self.buffered.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
                self.buffered.advance(blank);
            }
            let end = self.scanner.find_end(&self.buffered)?;
            if end.unwrap_or(self.buffered.len()) > self.limit_bytes {
                return Err(Error::TooLarge(self.limit_bytes));
            }
            if let Some(end) = end {
                self.scanner = Scanner::default();
                return Ok(Some(self.buffered.split_to(end).freeze()));
            }
            match self.chunks.next().await {
                Some(chunk) => self.buffered.extend_from_slice(&chunk.map_err(Error::Body)?),
                None if self.scanner.is_outside() => return Ok(None),
                None => return Err(Error::Incomplete),
            }
        }
    }
}

/// Finds the end of a JSON object. It only tracks brackets and strings; the deserializer checks the syntax.
#[derive(Default)]
struct Scanner {
    /// Number of bytes that have already been searched.
    scanned: usize,
    /// Number of open brackets.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    fn is_outside(&self) -> bool {
        self.depth == 0
    }

    /// Returns the end of the object at the start of `bytes`, or `None` if the object is still incomplete.
    fn find_end(&mut self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        for (at, &byte) in bytes.iter().enumerate().skip(self.scanned) {
            if self.in_string {
                self.in_string = byte != b'"' || self.is_escaped;
                self.is_escaped = byte == b'\\' && !self.is_escaped;
                continue;
            }
            match byte {
                b'{' | b'[' => self.depth += 1,
                _ if self.depth == 0 => return Err(Error::NotAnObject(byte)),
                b'}' | b']' => self.depth -= 1,
                b'"' => self.in_string = true,
                _ => {}
            }
            if self.depth == 0 {
                return Ok(Some(at + 1));
            }
        }
        self.scanned = bytes.len();
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT_BYTES: usize = 40;

    /// Splits a body that arrives in chunks of `size` bytes. Returns the objects and the final result.
    async fn split(body: &str, size: usize) -> (Vec<String>, Result<(), String>) {
        let chunks: Vec<_> = body.as_bytes().chunks(size).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let mut objects = ObjectReader::new(Box::pin(futures::stream::iter(chunks)), LIMIT_BYTES);
        let mut found = Vec::new();
        loop {
            match objects.next().await {
                Ok(Some(object)) => found.push(String::from_utf8(object.to_vec()).unwrap()),
                Ok(None) => return (found, Ok(())),
                Err(error) => return (found, Err(error.to_string())),
            }
        }
    }

    async fn check(body: &str, objects: &[&str], end: Result<(), &str>) {
        for size in [1, 2, 7, 1000] {
            let (found, ended) = split(body, size).await;
            assert_eq!(
                (found.as_slice(), ended.as_ref().map_err(String::as_str)),
                (&*owned(objects), end.as_ref().map_err(|text| *text)),
                "{body:?} in {size}s"
            );
        }
    }

    fn owned(objects: &[&str]) -> Vec<String> {
        objects.iter().map(|&object| object.to_owned()).collect()
    }

    #[tokio::test]
    async fn objects_are_split_with_or_without_whitespace() {
        check(r#"{"a":1}{"b":{}}"#, &[r#"{"a":1}"#, r#"{"b":{}}"#], Ok(())).await;
        check("\n {\"a\":[{},{}]}\r\n\t{}\n", &[r#"{"a":[{},{}]}"#, "{}"], Ok(())).await;
        check(" \n", &[], Ok(())).await;
    }

    #[tokio::test]
    async fn brackets_inside_strings_are_ignored() {
        check(r#"{"a":"}{\"}\\"}{}"#, &[r#"{"a":"}{\"}\\"}"#, "{}"], Ok(())).await;
    }

    #[tokio::test]
    async fn truncated_object_is_unexpected_eof() {
        check(r#"{}{"a":"}"#, &["{}"], Err("unexpected EOF")).await;
    }

    #[tokio::test]
    async fn non_object_input_is_rejected() {
        check("{} x", &["{}"], Err("invalid character 'x' looking for beginning of value")).await;
        check("}", &[], Err("invalid character '}' looking for beginning of value")).await;
    }

    #[tokio::test]
    async fn object_size_limit_excludes_leading_whitespace() {
        let long = format!("{{\"a\":\"{}\"}}", "x".repeat(LIMIT_BYTES));
        check(&format!("{{}}{long}"), &["{}"], Err("request body with a JSON object larger than max (40 bytes)")).await;
        check(&format!("{}{{}}", " ".repeat(10 * LIMIT_BYTES)), &["{}"], Ok(())).await;
    }
}
