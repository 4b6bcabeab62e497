//! Drives a headless Chromium through WebDriver.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use fantoccini::actions::{InputSource, KeyAction, KeyActions};
use fantoccini::elements::Element;
use fantoccini::error::CmdError;
use fantoccini::wd::WebDriverCompatibleCommand;
use fantoccini::{Client, ClientBuilder, Locator};
use hyper::Method;
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Value, json};
use tempfile::TempDir;
use url::Url;

use crate::Error;
use crate::port::Port;
use crate::process::Process;
use crate::wait::{self, Check};

/// Timeout for a command. A browser starts slowly if the CPUs are busy.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// What chromedriver logs when it accepts commands.
const DRIVER_READY_MESSAGE: &str = "successfully on port";
/// Keeps Chromium from checking for updates or making background requests. With `--remote-debugging-pipe`, it exits
/// when chromedriver does.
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

/// A browser with one window. Dropping it kills the browser.
pub struct Browser {
    client: Client,
    _driver: Process,
    // Declared after `_driver`, so that the directory outlives the process that writes to it.
    _dir: TempDir,
}

impl Browser {
    /// Starts Chromium with a window of this size.
    pub async fn start(width: u32, height: u32) -> Result<Browser, Error> {
        let dir = tempfile::tempdir().map_err(Error::io("creating a temporary directory"))?;
        let mut command = Command::new("chromedriver");
        // With port 0, chromedriver picks a free IPv6 port and exits if the same IPv4 port is in use.
        let port = Port::reserve()?;
        command.arg(format!("--port={}", port.number()));
        let mut driver = Process::start("chromedriver", command, &dir.path().join("chromedriver.log"))?;
        driver.wait_for_log(DRIVER_READY_MESSAGE).await?;

        let mut arguments: Vec<String> = ARGUMENTS.map(str::to_owned).to_vec();
        arguments.push(format!("--window-size={width},{height}"));
        arguments.push(format!("--user-data-dir={}", dir.path().join("profile").display()));
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let mut builder = ClientBuilder::new(HttpConnector::new());
        builder.capabilities([("goog:chromeOptions".to_owned(), json!({ "args": arguments }))].into_iter().collect());
        let client = with_timeout("starting Chromium", builder.connect(&port.url())).await?;
        Ok(Browser { client, _driver: driver, _dir: dir })
    }

    /// Loads a page, and waits until it is complete.
    pub async fn open(&self, url: &str) -> Result<(), Error> {
        with_timeout(url, self.client.goto(url)).await
    }

    /// Clicks the link or button with this label. Retries, because a live page may replace the element.
    pub async fn click(&self, text: &str) -> Result<(), Error> {
        let path = format!("//*[self::a or self::button][not(@hidden)][normalize-space()=\"{text}\"]");
        self.retry_on_element(Locator::XPath(&path), async |element| element.click().await).await
    }

    /// Replaces the text of a field.
    pub async fn fill(&self, selector: &str, text: &str) -> Result<(), Error> {
        self.retry_on_element(Locator::Css(selector), async |field| {
            field.clear().await?;
            field.send_keys(text).await
        })
        .await
    }

    /// Selects a file in a file input.
    pub async fn select_file(&self, selector: &str, file: &Path) -> Result<(), Error> {
        self.retry_on_element(Locator::Css(selector), async |field| field.send_keys(&file.to_string_lossy()).await)
            .await
    }

    /// Presses keys one after the other, wherever the focus is.
    pub async fn press(&self, keys: &str) -> Result<(), Error> {
        let strokes = keys.chars().flat_map(|value| [KeyAction::Down { value }, KeyAction::Up { value }]);
        let actions = strokes.fold(KeyActions::new("keyboard".to_owned()), KeyActions::then);
        with_timeout(keys, self.client.perform_actions(actions)).await
    }

    /// Runs a JavaScript function body and returns its result.
    pub async fn run(&self, script: &str) -> Result<Value, Error> {
        with_timeout(script, self.client.execute(script, Vec::new())).await
    }

    /// Sends a Chrome DevTools Protocol command, for example to emulate another screen size.
    pub async fn command(&self, name: &str, parameters: &Value) -> Result<(), Error> {
        with_timeout(name, self.client.issue_cmd(DevTools(json!({ "cmd": name, "params": parameters }))))
            .await
            .map(drop)
    }

    /// Returns the page's visible text, or an empty string while it is loading: keyboard shortcuts and some buttons
    /// work only after its script has run.
    pub async fn text(&self) -> Result<String, Error> {
        let text = self.run("return document.readyState === 'complete' ? document.body.innerText : ''").await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the page's visible text contains `expected`, and returns that text.
    pub async fn wait_for_text(&self, expected: &str) -> Result<String, Error> {
        wait::until(&format!("{expected:?} on the page"), COMMAND_TIMEOUT, async || {
            // The script fails during navigation.
            let text = self.text().await.unwrap_or_default();
            Ok(if text.contains(expected) { Check::Ready(text) } else { Check::Pending(text) })
        })
        .await
    }

    /// Saves a screenshot as a PNG file.
    pub async fn screenshot(&self, file: &Path) -> Result<(), Error> {
        let picture = with_timeout("a screenshot", self.client.screenshot()).await?;
        std::fs::write(file, picture).map_err(Error::io(format!("writing {}", file.display())))
    }

    /// Repeats an action until the element exists and accepts it.
    async fn retry_on_element(
        &self,
        locator: Locator<'_>,
        action: impl AsyncFn(Element) -> Result<(), CmdError>,
    ) -> Result<(), Error> {
        wait::until(&format!("an action on {locator:?}"), COMMAND_TIMEOUT, async || {
            Ok(match with_timeout("the browser", async { action(self.client.find(locator).await?).await }).await {
                Ok(()) => Check::Ready(()),
                Err(error) => Check::Pending(format!("{error}; the page shows: {:?}", self.text().await)),
            })
        })
        .await
    }
}

/// A command of the Chrome DevTools Protocol, which WebDriver doesn't cover.
#[derive(Debug)]
struct DevTools(Value);

impl WebDriverCompatibleCommand for DevTools {
    fn endpoint(&self, driver: &Url, session: Option<&str>) -> Result<Url, url::ParseError> {
        driver.join(&format!("session/{}/goog/cdp/execute", session.unwrap_or_default()))
    }

    fn method_and_body(&self, _: &Url) -> (Method, Option<String>) {
        (Method::POST, Some(self.0.to_string()))
    }
}

/// Applies a timeout to a WebDriver command, because the fantoccini crate has none.
async fn with_timeout<T, E: ToString>(what: &str, command: impl Future<Output = Result<T, E>>) -> Result<T, Error> {
    let failed = |response: String| Error::Unexpected { what: what.to_owned(), detail: response };
    let done = tokio::time::timeout(COMMAND_TIMEOUT, command).await.map_err(|late| failed(late.to_string()))?;
    done.map_err(|error| failed(error.to_string()))
}
