//! Certificates, tokens and kubeconfigs for the users of the test Kubernetes cluster.

use std::path::{Path, PathBuf};

use super::network::{self, IpStack};
use crate::Error;
use crate::certs::{CertSpec, IssuedCert, TestCa};

/// Credentials with which the Kubernetes components authenticate each other.
#[derive(Debug)]
pub struct Credentials {
    dir: PathBuf,
    pub(super) stack: IpStack,
    /// The CA certificate that verifies the API server. Pods get it too.
    pub ca: PathBuf,
    pub api_server: IssuedCert,
    /// Key that signs the tokens of service accounts.
    pub service_account_key: PathBuf,
    /// List of all users with their tokens.
    pub tokens: PathBuf,
}

/// A user of the Kubernetes API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum User {
    /// Member of `system:masters`, with all permissions.
    Admin,
    Controllers,
    Scheduler,
    Kubelet(String),
    Proxy,
}

impl User {
    /// Returns the user's name and group. Kubernetes grants its default roles to these names, and a kubelet gets only
    /// the permissions for its own node.
    fn identity(&self) -> (String, &'static str) {
        match self {
            User::Admin => ("admin".into(), "system:masters"),
            User::Controllers => ("system:kube-controller-manager".into(), ""),
            User::Scheduler => ("system:kube-scheduler".into(), ""),
            User::Kubelet(node) => (format!("system:node:{node}"), "system:nodes"),
            User::Proxy => ("system:kube-proxy".into(), ""),
        }
    }

    fn token(&self) -> String {
        format!("token-of-{}", self.file())
    }

    fn file(&self) -> String {
        self.identity().0.replace(':', "-")
    }
}

impl Credentials {
    /// Writes all files, including a kubeconfig for each user.
    pub fn write(dir: &Path, users: &[User], stack: IpStack) -> Result<Credentials, Error> {
        std::fs::create_dir_all(dir).map_err(Error::io(format!("creating {}", dir.display())))?;
        let mut ca = TestCa::new(dir, "ca")?;
        let versions = stack.versions().iter();
        let addresses = versions.flat_map(|version| [version.control_plane(), version.api_service()]);
        let names = addresses.chain(["127.0.0.1", "localhost", "kubernetes.default.svc"]);
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.push(format!("kubernetes.default.svc.{}", network::DOMAIN));
        let spec = CertSpec { names, ..CertSpec::local("kube-apiserver") };
        let credentials = Credentials {
            dir: dir.to_owned(),
            stack,
            ca: ca.certificate(),
            api_server: ca.sign("api-server", &spec)?,
            service_account_key: dir.join("service-account.key"),
            tokens: dir.join("tokens.csv"),
        };
        super::api_server::generate_key(&credentials.service_account_key)?;
        let mut tokens = String::new();
        for user in users {
            let (name, group) = user.identity();
            tokens += &format!("{},{name},{name},{group}\n", user.token());
            write(&credentials.kubeconfig(user), &credentials.kubeconfig_text(user))?;
        }
        write(&credentials.tokens, &tokens)?;
        Ok(credentials)
    }

    /// Returns the path of the user's kubeconfig.
    pub fn kubeconfig(&self, user: &User) -> PathBuf {
        self.dir.join(format!("{}.kubeconfig", user.file()))
    }

    fn kubeconfig_text(&self, user: &User) -> String {
        let (ca, server, token) = (self.ca.display(), self.stack.primary().api_url(), user.token());
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: e2e\n\
             clusters: [{{name: e2e, cluster: {{server: '{server}', certificate-authority: '{ca}'}}}}]\n\
             users: [{{name: e2e, user: {{token: '{token}'}}}}]\n\
             contexts: [{{name: e2e, context: {{cluster: e2e, user: e2e}}}}]\n"
        )
    }
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(Error::io(format!("writing {}", path.display())))
}
