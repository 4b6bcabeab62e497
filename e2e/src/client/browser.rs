//! Controls a real Chromium by the WebDriver protocol, as a person would: it clicks what has a text, and types.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::Error;
use crate::port::Port;
use crate::process::Process;
use crate::wait::{self, Look};

/// Time limit for a command. A browser starts slowly if the processors are busy.
const LIMIT: Duration = Duration::from_secs(60);
/// What chromedriver logs when it accepts commands.
const STARTED: &str = "successfully on port";
/// The name of the field with the id of an element, from the protocol's definition.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Without these, Chromium looks for updates and for its makers' hosts. It ends when the pipe to its driver is closed.
const ARGUMENTS: [&str; 9] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--hide-scrollbars",
    "--remote-debugging-pipe",
];

/// A browser with one window. Dropping it ends the browser.
pub struct Browser {
    client: Client<HttpConnector, Full<Bytes>>,
    /// The address of the session.
    session: String,
    _driver: Process,
    // Declared after the process, which writes to it.
    _folder: TempDir,
}

impl Browser {
    /// Starts Chromium with a window of this size.
    pub async fn start(width: u32, height: u32) -> Result<Browser, Error> {
        let folder = tempfile::tempdir().map_err(Error::io("making a temporary folder"))?;
        let mut command = Command::new("chromedriver");
        // With port 0, chromedriver takes a free port of IPv6, and ends if the same port of IPv4 is in use.
        let port = Port::reserve()?;
        command.arg(format!("--port={}", port.number()));
        let mut driver = Process::start("chromedriver", command, &folder.path().join("chromedriver.log"))?;
        driver.logs(STARTED).await?;

        let mut arguments: Vec<String> = ARGUMENTS.map(str::to_owned).to_vec();
        arguments.push(format!("--window-size={width},{height}"));
        arguments.push(format!("--user-data-dir={}", folder.path().join("profile").display()));
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let options = json!({ "goog:chromeOptions": { "args": arguments } });
        let client = Client::builder(TokioExecutor::new()).build_http();
        let mut browser =
            Browser { client, session: format!("{}/session", port.url()), _driver: driver, _folder: folder };
        let session = browser.ask("POST", "", &json!({ "capabilities": { "alwaysMatch": options } })).await?;
        browser.session = format!("{}/{}", browser.session, session["sessionId"].as_str().unwrap_or_default());
        Ok(browser)
    }

    /// Loads a page, and waits until it is complete.
    pub async fn open(&self, url: &str) -> Result<(), Error> {
        self.ask("POST", "/url", &json!({ "url": url })).await.map(drop)
    }

    /// Clicks the link or the button with this text. A page that changes may replace it meanwhile, so this tries again.
    pub async fn click(&self, text: &str) -> Result<(), Error> {
        let path = format!("//*[a or button][not(@hidden)][normalize-space()=\"{text}\"]");
        wait::until(&format!("a click on {text:?}"), LIMIT, async || {
            let element = self.find("xpath", &path).await?;
            Ok(match self.ask("POST", &format!("/element/{element}/click"), &json!({})).await {
                Ok(_) => Look::Yes(()),
                Err(error) => Look::NotYet(error.to_string()),
            })
        })
        .await
    }

    /// Replaces the text of a field.
    pub async fn fill(&self, selector: &str, text: &str) -> Result<(), Error> {
        let element = self.find("css selector", selector).await?;
        self.ask("POST", &format!("/element/{element}/clear"), &json!({})).await?;
        self.type_into(&element, text).await
    }

    /// Chooses a file.
    pub async fn choose(&self, selector: &str, file: &Path) -> Result<(), Error> {
        let element = self.find("css selector", selector).await?;
        self.type_into(&element, &file.display().to_string()).await
    }

    async fn type_into(&self, element: &str, text: &str) -> Result<(), Error> {
        self.ask("POST", &format!("/element/{element}/value"), &json!({ "text": text })).await.map(drop)
    }

    /// Presses keys one after the other, wherever the focus is.
    pub async fn press(&self, keys: &str) -> Result<(), Error> {
        let key = |key: char| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let actions: Vec<Value> = keys.chars().flat_map(key).collect();
        let actions = json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] });
        self.ask("POST", "/actions", &actions).await.map(drop)
    }

    /// Runs the body of a function, and returns its result.
    pub async fn run(&self, script: &str) -> Result<Value, Error> {
        self.ask("POST", "/execute/sync", &json!({ "script": script, "args": [] })).await
    }

    /// Sends a command of Chromium's own protocol, which can for example imitate another screen.
    pub async fn command(&self, name: &str, parameters: &Value) -> Result<(), Error> {
        self.ask("POST", "/goog/cdp/execute", &json!({ "cmd": name, "params": parameters })).await.map(drop)
    }

    /// Returns what a reader sees of the page. Returns an empty text until its script has run, because keys and some buttons need that.
    pub async fn text(&self) -> Result<String, Error> {
        let text = self.run("return document.readyState === 'complete' ? document.body.innerText : ''").await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the page shows a text, and returns all that it shows.
    pub async fn shows(&self, wanted: &str) -> Result<String, Error> {
        wait::until(&format!("{wanted:?} on the page"), LIMIT, async || {
            // While another page is loaded, there is no text.
            let text = self.text().await.unwrap_or_default();
            Ok(if text.contains(wanted) { Look::Yes(text) } else { Look::NotYet(text) })
        })
        .await
    }

    /// Writes a picture of the window to a PNG file.
    pub async fn photograph(&self, file: &Path) -> Result<(), Error> {
        let picture = self.ask("GET", "/screenshot", &Value::Null).await?;
        let picture = STANDARD.decode(picture.as_str().unwrap_or_default());
        let picture = picture.map_err(|error| refused("the picture", &error))?;
        std::fs::write(file, picture).map_err(Error::io(format!("writing {}", file.display())))
    }

    async fn find(&self, using: &str, value: &str) -> Result<String, Error> {
        let mut found = wait::until(&format!("the element {value}"), LIMIT, async || {
            Ok(match self.ask("POST", "/element", &json!({ "using": using, "value": value })).await {
                Ok(found) => Look::Yes(found[ELEMENT].as_str().unwrap_or_default().to_owned()),
                Err(error) => Look::NotYet(error.to_string()),
            })
        })
        .await;
        if let Err(Error::TooLate { last, .. }) = &mut found {
            let page = self.text().await.unwrap_or_else(|error| error.to_string());
            *last = format!("{last}; the page shows: {page}");
        }
        found
    }

    async fn ask(&self, method: &str, path: &str, command: &Value) -> Result<Value, Error> {
        let what = format!("{method} {path} {command}");
        let content = if command.is_null() { String::new() } else { command.to_string() };
        let request = Request::builder().method(method).uri(format!("{}{path}", self.session));
        let request = request.body(Full::new(Bytes::from(content))).map_err(|error| refused(&what, &error))?;
        let answer = async {
            let answer = self.client.request(request).await.map_err(|error| refused(&what, &error))?;
            let content = answer.into_body().collect().await.map_err(|error| refused(&what, &error))?;
            serde_json::from_slice(&content.to_bytes()).map_err(|error| refused(&what, &error))
        };
        let answer: Result<Value, Error> =
            tokio::time::timeout(LIMIT, answer).await.map_err(|late| refused(&what, &late))?;
        let mut answer = answer?;
        match answer["value"]["error"].as_str() {
            Some(_) => Err(refused(&what, &answer["value"]["message"])),
            None => Ok(answer["value"].take()),
        }
    }
}

fn refused(what: &str, reason: &dyn std::fmt::Display) -> Error {
    Error::Answer { what: what.to_owned(), answer: reason.to_string() }
}
