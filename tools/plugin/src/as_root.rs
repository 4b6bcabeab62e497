//! Connects to a cluster from this machine, by port-forward and as `root`: with the cluster's client certificate, or
//! without client TLS by password.
//!
//! Running etcdctl in a pod wouldn't do: member pods have no user certificate, and a password in an exec command would
//! appear in the API server's audit log.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Output, Stdio};

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use quorate_operator::crd::auth::{PASSWORD, ROOT};
use quorate_operator::crd::v1alpha1::EtcdCluster;
use quorate_operator::desired::auth::{self, RootAccess};
use quorate_operator::desired::name;
use quorate_operator::observe::members::auth::{Plaintext, read_password};
use quorate_operator::observe::named;
use tempfile::TempDir;
use tokio::process::Command;

use crate::Error;
use crate::kube_client::KubeClient;
use crate::tunnel::Tunnel;

/// This binary acts as etcdctl when started with this `argv[0]`.
pub const ETCDCTL: &str = "etcdctl";

/// Returns whether authentication is enabled by the operator, or may have been by hand with a known password.
pub fn is_needed(cluster: &EtcdCluster) -> bool {
    auth::is_managed(cluster) || matches!(RootAccess::of(cluster), RootAccess::Password { .. })
}

/// Port-forwards to the members, and the credentials for connecting as `root`.
pub struct RootConnection {
    tunnels: Vec<Tunnel>,
    /// Paths of the client certificate, its key and the CA. `None` without client TLS.
    pub certificates: Option<[String; 3]>,
    /// The password of `root`. `None` if all members have client TLS.
    pub password: Option<Plaintext>,
    /// The files at those paths.
    _files: Option<[File; 3]>,
    _dir: TempDir,
}

impl RootConnection {
    /// Prepares the tunnels to the members in these pods.
    pub async fn open(access: &KubeClient, resource: &EtcdCluster, pods: &[Pod]) -> Result<Self, Error> {
        let cluster = &resource.name_any();
        let dir = private_dir().map_err(temp_dir_error)?;
        let host = format!("{}.{}.svc", name::client(cluster), access.namespace);
        let mut tunnels = Vec::new();
        for pod in pods {
            tunnels.extend(Tunnel::open(&dir.path().join(tunnels.len().to_string()), &host, pod)?);
        }
        if tunnels.is_empty() {
            let hint = format!("`kubectl quorate status {cluster}` shows the state of its members");
            return Err(Error::precondition(format!("{cluster} has no running member"), hint));
        }
        let files = match tunnels.iter().any(Tunnel::is_tls) {
            true => Some(certificates(access, cluster, dir.path()).await?),
            false => None,
        };
        let password = if tunnels.iter().all(Tunnel::is_tls) { None } else { password(access, resource).await? };
        let certificates = files.as_ref().map(|files| files.each_ref().map(path_of));
        Ok(Self { tunnels, certificates, password, _files: files, _dir: dir })
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.tunnels.iter().map(Tunnel::endpoint).collect()
    }

    /// Returns the endpoint of the member in this pod, if it has a tunnel.
    pub fn endpoint(&self, pod: &str) -> Option<String> {
        self.tunnels.iter().find(|tunnel| tunnel.pod() == pod).map(Tunnel::endpoint)
    }

    /// Returns etcdctl's flags for these endpoints and the certificates.
    pub fn flags(&self, endpoints: &[String]) -> Vec<String> {
        let files = ["cert", "key", "cacert"].into_iter().zip(self.certificates.iter().flatten());
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        files.map(|(flag, file)| format!("--{flag}={file}")).chain([endpoints]).collect()
    }

    /// Serves the tunnels until `client` completes.
    pub async fn serve_while<T>(&self, access: &KubeClient, client: impl Future<Output = T>) -> T {
        let pods = access.api::<Pod>();
        let serving = async {
            join_all(self.tunnels.iter().map(|tunnel| tunnel.serve(&pods))).await;
            std::future::pending().await
        };
        tokio::select! {
            result = client => result,
            never = serving => never,
        }
    }

    /// Runs etcdctl locally. `output` configures its stdout and stderr.
    pub async fn etcdctl(
        &self,
        access: &KubeClient,
        arguments: Vec<String>,
        output: fn() -> Stdio,
    ) -> Result<Output, Error> {
        let failed = |source| Error::Preparation { what: ETCDCTL.to_owned(), source };
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg0(ETCDCTL).args(arguments).stdout(output()).stderr(output()).kill_on_drop(true);
        // The user's `ETCDCTL_*` variables may be meant for another cluster. etcdctl in a pod wouldn't see them either.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCDCTL_")) {
            command.env_remove(name);
        }
        if let Some(password) = &self.password {
            command.env("ETCDCTL_USER", format!("{ROOT}:{}", password.0));
        }
        let running = command.spawn().map_err(failed)?.wait_with_output();
        tokio::select! {
            result = self.serve_while(access, running) => result.map_err(failed),
            // Catch Ctrl-C, so that the temporary directory with the sockets is removed.
            _ = tokio::signal::ctrl_c() => Err(Error::Exit(130)),
        }
    }
}

fn temp_dir_error(source: io::Error) -> Error {
    Error::Preparation { what: "a directory for certificates and sockets".to_owned(), source }
}

async fn password(access: &KubeClient, cluster: &EtcdCluster) -> Result<Option<Plaintext>, Error> {
    let Some(name) = auth::password_secret_name(cluster) else { return Ok(None) };
    let secret = named::get(&access.api(), &name).await.map_err(|error| access.api_error::<Secret>("get", error))?;
    Ok(read_password(secret.as_slice(), &name, PASSWORD).into_text())
}

/// Writes the client certificate, its key and the CA to files without a name, which not even a killed plugin leaves
/// behind.
async fn certificates(access: &KubeClient, cluster: &str, dir: &Path) -> Result<[File; 3], Error> {
    let secret = access.api::<Secret>().get(&name::client_secret(cluster)).await;
    let data = secret.map_err(|error| access.api_error::<Secret>("get", error))?.data.unwrap_or_default();
    let write = |key: &str| {
        let content = data.get(key).map(|content| content.0.as_slice()).unwrap_or_default();
        unnamed_file(dir, content).map_err(temp_dir_error)
    };
    Ok([write("tls.crt")?, write("tls.key")?, write("ca.crt")?])
}

/// Only this user may reach the sockets in the directory.
fn private_dir() -> io::Result<TempDir> {
    tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()
}

fn unnamed_file(dir: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = tempfile::tempfile_in(dir)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(content)?;
    Ok(file)
}

/// Returns a path by which this user's other processes can read the file while it is open.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_key_has_no_name_but_child_process_can_read_it() {
        let dir = private_dir().unwrap();
        let key = unnamed_file(dir.path(), b"secret").unwrap();
        assert_eq!(dir.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        assert_eq!(std::process::Command::new("cat").arg(path_of(&key)).output().unwrap().stdout, b"secret");
    }
}
