//! Concise messages for object store errors.

use std::error::Error;
use std::fmt;

use super::diagnosis::diagnose;

/// Gives an `object_store` error a concise message. The crate's own messages repeat their causes and include whole
/// response bodies.
#[derive(Debug)]
pub struct ClientError(pub object_store::Error);

/// Maximum length of an error message from the store. Some services respond with an HTML page.
const CHARS_MAX: usize = 300;

impl From<object_store::Error> for ClientError {
    fn from(error: object_store::Error) -> Self {
        Self(error)
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut innermost: &dyn Error = &self.0;
        while let Some(cause) = innermost.source() {
            innermost = cause;
        }
        let innermost = innermost.to_string();
        if innermost.contains("URL scheme is not allowed") {
            return f.write_str(
                "the store's endpoint uses plain HTTP: use https, or set --store-option aws_allow_http=true",
            );
        }
        if innermost.contains("InvalidContentType") {
            return f.write_str("the store's endpoint doesn't use TLS: begin its URL with http://");
        }
        let message = innermost.strip_prefix("Server returned non-2xx status code: ").unwrap_or(&innermost);
        let (status, body) =
            message.split_once("<?xml").or_else(|| message.split_once("<Error>")).unwrap_or((message, ""));
        write!(f, "{}", one_line(status.trim_end_matches([' ', ':'])))?;
        if let Some(code) = xml_element(body, "Code") {
            write!(f, ", {}", one_line(code))?;
        }
        if let Some(message) = xml_element(body, "Message") {
            write!(f, ": {}", one_line(message.trim_end_matches('.')))?;
        }
        diagnose(&self.0).1.map_or(Ok(()), |advice| write!(f, " ({advice})"))
    }
}

/// Has no `source`, because the message already includes the causes.
impl Error for ClientError {}

fn xml_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once("</").map(|(text, _)| text)
}

fn one_line(text: &str) -> String {
    text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s3_error_is_shortened_to_status_code_and_message() {
        let raw = "Server returned non-2xx status code: 404 Not Found: <?xml version=\"1.0\"?>\n<Error>\
            <Code>NoSuchBucket</Code><Message>The specified bucket does not exist.</Message><HostId>x</HostId></Error>";
        let cause = ClientError(object_store::Error::Generic { store: "S3", source: raw.into() });
        assert_eq!(
            cause.to_string(),
            "404 Not Found, NoSuchBucket: The specified bucket does not exist (create the bucket, or correct its name)"
        );
    }

    #[test]
    fn other_store_errors_are_truncated_to_one_line() {
        let raw = format!("Connection refused\n{}", "x".repeat(1000));
        let message = ClientError(object_store::Error::Generic { store: "S3", source: raw.into() }).to_string();
        assert!(message.starts_with("Connection refused x") && message.chars().count() == CHARS_MAX);
    }
}
