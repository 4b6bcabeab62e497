//! Runs a console process and loads its pages.

use std::process::Command;
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response, header};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_e2e::Error;
use quorate_e2e::binaries::Flavour;
use quorate_e2e::client::browser::Browser;
use quorate_e2e::cluster::Cluster;
use quorate_e2e::process::Process;
use quorate_e2e::wait::{self, Check};

/// Interval for polling a starting console's output.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A script that returns the time to first contentful paint, in milliseconds.
const FIRST_PAINT_SCRIPT: &str = "return performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? null";

/// Starts etcdctl against the cluster, with its output in a new log file.
pub fn etcdctl(cluster: &Cluster, arguments: &[&str]) -> Result<Process, Error> {
    let mut command = Command::new(Flavour::Quorate.etcdctl()?);
    command.env_clear().arg(format!("--endpoints={}", cluster.endpoints().join(","))).args(arguments);
    let log = cluster.dir().join(format!("etcdctl-{:016x}.log", rand::random::<u64>()));
    Process::start("etcdctl", command, &log)
}

/// A running console.
pub struct Console {
    pub process: Process,
    /// The one-time login URL.
    address: String,
    /// Time from process start until the URL was printed.
    pub started_ms: f64,
}

impl Console {
    pub async fn start(cluster: &Cluster) -> Result<Console, Error> {
        let started = Instant::now();
        let mut process = etcdctl(cluster, &["console", "--no-browser"])?;
        loop {
            if let Some(address) = parse_url(&process.log()) {
                return Ok(Console { process, address, started_ms: 1000.0 * started.elapsed().as_secs_f64() });
            }
            process.check_running()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Opens `pages` in a new browser and returns the last one's time to first paint in milliseconds. Works only once,
    /// because it uses up the login URL.
    pub async fn paint(&self, pages: &[&str]) -> Result<f64, Error> {
        let browser = Browser::start(1280, 1040).await?;
        browser.open(&self.address).await?;
        browser.wait_for_text(" reachable").await?;
        let overview = browser.run("return location.href").await?;
        let mut painted_ms = f64::NAN;
        for page in pages {
            browser.open(&format!("{}{page}", overview.as_str().unwrap_or_default())).await?;
            painted_ms = wait::until(&format!("the page {page}"), PAGE_TIMEOUT, async || {
                let painted = browser.run(FIRST_PAINT_SCRIPT).await?;
                Ok(painted.as_f64().map_or_else(|| Check::Pending("nothing was painted".into()), Check::Ready))
            })
            .await?;
        }
        Ok(painted_ms)
    }

    /// Logs in to the console and requests its Overview page, as a browser would. With `stays_visible`, simulates a tab
    /// in the foreground: a task keeps reading the page's live updates until the console exits.
    pub async fn visit(&self, stays_visible: bool) -> Result<(), Error> {
        let login = get(&self.address, "text/html", "").await?;
        let cookie = login.headers().get(header::SET_COOKIE).and_then(|cookie| cookie.to_str().ok());
        let cookie = cookie.unwrap_or_default().to_owned();
        let base_path = cookie.split("; ").find_map(|attribute| attribute.strip_prefix("Path=")).unwrap_or_default();
        let host = self.address.split("/?").next().unwrap_or_default();
        let accepted = if stays_visible { "text/event-stream" } else { "text/html" };
        let value = cookie.split(';').next().unwrap_or_default();
        let mut changes = get(&format!("{host}{base_path}overview"), accepted, value).await?.into_body();
        if stays_visible {
            tokio::spawn(async move { while let Some(Ok(_)) = changes.frame().await {} });
        }
        Ok(())
    }
}

/// Extracts the URL from the console's output, once its line is complete.
fn parse_url(output: &str) -> Option<String> {
    let (line, _) = output.split_once("\nCtrl-C")?;
    line.split_whitespace().find(|word| word.starts_with("http://")).map(str::to_owned)
}

async fn get(url: &str, accepted: &str, cookie: &str) -> Result<Response<Incoming>, Error> {
    let failed =
        |reason: &dyn std::fmt::Display| Error::Unexpected { what: url.to_owned(), detail: reason.to_string() };
    let request = Request::get(url).header(header::ACCEPT, accepted).header(header::COOKIE, cookie);
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| failed(&error))?;
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(request).await.map_err(|error| failed(&error))?;
    if response.status().is_success() { Ok(response) } else { Err(failed(&response.status())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_parsed_only_from_complete_line() {
        let output = "The console is at http://127.0.0.1:4000/?token=ab\nCtrl-C stops it.\n";
        assert_eq!(parse_url(output).as_deref(), Some("http://127.0.0.1:4000/?token=ab"));
        assert_eq!(parse_url(&output[..40]), None);
    }
}
