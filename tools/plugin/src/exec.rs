//! Runs commands in a member's pod.

use std::io::{Read as _, Write};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::api::{AttachParams, AttachedProcess};
use quorate_operator::desired::pod::CONTAINER;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, Receiver};

use crate::Error;
use crate::kube_client::KubeClient;

/// Maximum bytes captured from each of stdout and stderr.
const OUTPUT_LIMIT: u64 = 1 << 20;
const ETCDCTL: &str = "/usr/local/bin/etcdctl";
/// Buffer size for forwarding stdin and output, in bytes.
const CHUNK_SIZE: usize = 1 << 14;

/// Output and result of a command.
pub struct CommandOutput {
    pub stdout: String,
    pub stderr: String,
    pub is_success: bool,
}

/// Runs etcdctl in a pod, and collects its output.
pub async fn etcdctl(access: &KubeClient, pod: &str, arguments: Vec<String>) -> Result<CommandOutput, Error> {
    let mut process = start(access, pod, arguments, false).await?;
    let (stdout, stderr) = (process.stdout(), process.stderr());
    let (stdout, stderr, status) = tokio::join!(read(stdout), read(stderr), exit_status(&mut process));
    let is_success = status.is_some_and(|status| status.status.as_deref() == Some("Success"));
    Ok(CommandOutput { stdout, stderr, is_success })
}

/// Starts etcdctl in a pod, attaching stdin if `uses_stdin` is true.
async fn start(
    access: &KubeClient,
    pod: &str,
    arguments: Vec<String>,
    uses_stdin: bool,
) -> Result<AttachedProcess, Error> {
    let parameters = AttachParams::default().container(CONTAINER).stdin(uses_stdin).stdout(true).stderr(true);
    let command: Vec<String> = std::iter::once(ETCDCTL.to_owned()).chain(arguments).collect();
    let refused = |error| access.subresource_error("create", "pods/exec", error);
    access.api::<Pod>().exec(pod, command, &parameters).await.map_err(refused)
}

/// Waits for the command to exit. Returns `None` if the connection breaks first.
async fn exit_status(process: &mut AttachedProcess) -> Option<Status> {
    process.take_status()?.await
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        // If the connection breaks, the exit status is missing, and that is reported as a failure.
        let _ = stream.take(OUTPUT_LIMIT).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Runs etcdctl in a pod, forwarding its output, and stdin if `uses_stdin` is true. Returns the exit code.
pub async fn attach(access: &KubeClient, pod: &str, arguments: Vec<String>, uses_stdin: bool) -> Result<u8, Error> {
    let mut process = start(access, pod, arguments, uses_stdin).await?;
    let (input, stdout, stderr) = (process.stdin(), process.stdout(), process.stderr());
    let finished = async {
        let (stdout, stderr) =
            tokio::join!(forward_output(stdout, std::io::stdout()), forward_output(stderr, std::io::stderr()));
        stdout.and(stderr)?;
        Ok::<_, Error>(exit_status(&mut process).await)
    };
    let status = tokio::select! {
        finished = finished => finished?,
        () = forward_stdin(input) => None,
    };
    status.map(|status| exit_code(&status)).ok_or_else(|| Error::Command {
        pod: pod.to_owned(),
        command: "etcdctl".to_owned(),
        message: "the connection closed before the command exited".to_owned(),
    })
}

fn exit_code(status: &Status) -> u8 {
    if status.status.as_deref() == Some("Success") {
        return 0;
    }
    let causes = status.details.iter().flat_map(|details| details.causes.iter().flatten());
    let code =
        causes.filter(|cause| cause.reason.as_deref() == Some("ExitCode")).find_map(|cause| cause.message.as_ref());
    code.and_then(|code| code.parse().ok()).unwrap_or(1)
}

/// Copies the command's output until EOF.
async fn forward_output(from: Option<impl AsyncRead + Unpin>, mut to: impl Write) -> Result<(), Error> {
    let Some(mut from) = from else { return Ok(()) };
    let mut chunk = vec![0; CHUNK_SIZE];
    loop {
        // If the connection breaks, the exit status is missing, and that is reported.
        let length = from.read(&mut chunk).await.unwrap_or_default();
        if length == 0 {
            return Ok(());
        }
        to.write_all(&chunk[..length]).and_then(|()| to.flush()).map_err(Error::Output)?;
    }
}

/// Forwards stdin to the command. Never returns, because the command may keep running after EOF.
async fn forward_stdin(to: Option<impl AsyncWrite + Unpin>) {
    if let Some(mut to) = to {
        let mut chunks = spawn_stdin_reader();
        while let Some(chunk) = chunks.recv().await {
            if to.write_all(&chunk).await.is_err() {
                break;
            }
        }
        // The command may have exited already.
        let _ = to.shutdown().await;
    }
    std::future::pending::<()>().await;
}

/// Reads stdin on a detached thread, because a terminal read can't be cancelled.
fn spawn_stdin_reader() -> Receiver<Vec<u8>> {
    let (sender, chunks) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut chunk = vec![0; CHUNK_SIZE];
        while let Ok(length @ 1..) = std::io::stdin().read(&mut chunk) {
            if sender.blocking_send(chunk[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    chunks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn exit_code_is_parsed_from_exec_status() {
        let causes = json!([{"reason": "ExitCode", "message": "5"}]);
        for (status, code) in [
            (json!({"status": "Success"}), 0),
            (json!({"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": causes}}), 5),
            (json!({"status": "Failure", "reason": "InternalError"}), 1),
        ] {
            assert_eq!(exit_code(&serde_json::from_value(status).unwrap()), code);
        }
    }
}
