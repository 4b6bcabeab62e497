//! Certificates, tokens and kubeconfigs for the users of the test Kubernetes cluster.

use std::path::{Path, PathBuf};

use super::network::{self, Stack};
use crate::Error;
use crate::certs::{Authority, Signed, Wanted};

/// Credentials with which the Kubernetes components authenticate each other.
#[derive(Debug)]
pub struct Access {
    folder: PathBuf,
    pub(super) stack: Stack,
    /// The CA certificate that verifies the API server. Pods get it too.
    pub authority: PathBuf,
    pub api_server: Signed,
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

impl Access {
    /// Writes all files, including a kubeconfig for each user.
    pub fn write(folder: &Path, users: &[User], stack: Stack) -> Result<Access, Error> {
        std::fs::create_dir_all(folder).map_err(Error::io(format!("creating {}", folder.display())))?;
        let mut authority = Authority::new(folder, "ca")?;
        let versions = stack.versions().iter();
        let addresses = versions.flat_map(|version| [version.control_plane(), version.api_service()]);
        let names = addresses.chain(["127.0.0.1", "localhost", "kubernetes.default.svc"]);
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.push(format!("kubernetes.default.svc.{}", network::DOMAIN));
        let wanted = Wanted { names, ..Wanted::local("kube-apiserver") };
        let access = Access {
            folder: folder.to_owned(),
            stack,
            authority: authority.certificate(),
            api_server: authority.sign("api-server", &wanted)?,
            service_account_key: folder.join("service-account.key"),
            tokens: folder.join("tokens.csv"),
        };
        super::api_server::make_key(&access.service_account_key)?;
        let mut tokens = String::new();
        for user in users {
            let (name, group) = user.identity();
            tokens += &format!("{},{name},{name},{group}\n", user.token());
            write(&access.kubeconfig(user), &access.kubeconfig_text(user))?;
        }
        write(&access.tokens, &tokens)?;
        Ok(access)
    }

    /// Returns the path of the user's kubeconfig.
    pub fn kubeconfig(&self, user: &User) -> PathBuf {
        self.folder.join(format!("{}.kubeconfig", user.file()))
    }

    fn kubeconfig_text(&self, user: &User) -> String {
        let (authority, server, token) = (self.authority.display(), self.stack.first().api_url(), user.token());
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: e2e\n\
             clusters: [{{name: e2e, cluster: {{server: '{server}', certificate-authority: '{authority}'}}}}]\n\
             users: [{{name: e2e, user: {{token: '{token}'}}}}]\n\
             contexts: [{{name: e2e, context: {{cluster: e2e, user: e2e}}}}]\n"
        )
    }
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(Error::io(format!("writing {}", path.display())))
}
