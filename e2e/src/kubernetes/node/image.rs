//! Container images for pods. `cargo xtask images` builds their archives. Pods must use `imagePullPolicy: Never`.

use std::path::PathBuf;

use crate::Error;
use crate::binaries::{self, Flavour};
use crate::kubernetes::kubeadm::{EtcdImage, KUBERNETES_VERSION};

const ETCD_VERSION_TAG: &str = "v3.7.3";

/// An image for the tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Image {
    /// Our server with its tools.
    Server,
    /// Our server with its tools and a shell.
    Debug,
    /// Our operator.
    Operator,
    /// The operator of the previous release. Only a checkout with history has that release's images.
    PreviousOperator,
    /// The server of the previous release.
    PreviousServer,
    /// All images of a release, in one archive. [`Image::name`] returns the name of the server image.
    Released,
    /// Upstream's etcd and etcdctl, at the same paths as in our image.
    UpstreamEtcd,
    /// Upstream's etcd 3.6, without tools.
    Etcd36,
    /// The image of kubeadm's API server, controller manager and scheduler. Their pods mount the binaries.
    ControlPlane,
    /// The pod sandbox container, which holds the pod's namespaces.
    Pause,
    /// The DNS server.
    Coredns,
    /// An S3 store.
    Versitygw,
}

impl Image {
    /// Returns the image with the server of this flavour.
    pub fn server(flavour: Flavour) -> Image {
        match flavour {
            Flavour::Quorate => Image::Server,
            Flavour::Upstream => Image::UpstreamEtcd,
        }
    }

    fn stem(self) -> &'static str {
        match self {
            Image::Server => "server",
            Image::Debug => "debug",
            Image::Operator => "operator",
            Image::PreviousOperator => "previous-operator",
            Image::PreviousServer => "previous-server",
            Image::Released => "quorate",
            Image::UpstreamEtcd => "upstream-etcd",
            Image::Etcd36 => "etcd-3.6",
            Image::ControlPlane => "control-plane",
            Image::Pause => "pause",
            Image::Coredns => "coredns",
            Image::Versitygw => "versitygw",
        }
    }

    /// Returns the image's name for use in pods.
    pub fn name(self) -> String {
        match self {
            Image::Released => concat!("ghcr.io/quorate/quorate:v", env!("CARGO_PKG_VERSION")).to_owned(),
            _ => format!("quorate.test/{}:e2e", self.stem()),
        }
    }

    /// Returns the image's other names, which the charts, the operator or kubeadm use by default.
    pub fn aliases(self) -> Vec<String> {
        let release = concat!("v", env!("CARGO_PKG_VERSION"));
        match self {
            Image::Server => {
                [release, ETCD_VERSION_TAG].map(|tag| format!("ghcr.io/quorate/quorate:{tag}")).into_iter().collect()
            }
            Image::Operator => vec![format!("ghcr.io/quorate/quorate-operator:{release}")],
            Image::UpstreamEtcd => vec![format!("quorate.test/{}:{ETCD_VERSION_TAG}", self.stem())],
            Image::Etcd36 => vec![EtcdImage::UPSTREAM.name()],
            Image::ControlPlane => ["apiserver", "controller-manager", "scheduler"]
                .map(|component| format!("quorate.test/kube-{component}:{KUBERNETES_VERSION}"))
                .into(),
            // The release archive already contains all tags.
            Image::Released => Vec::new(),
            Image::PreviousOperator => vec!["ghcr.io/quorate/quorate-operator:v0.2.0".to_owned()],
            Image::PreviousServer => vec!["ghcr.io/quorate/quorate:v0.2.0".to_owned()],
            Image::Debug | Image::Pause | Image::Coredns | Image::Versitygw => Vec::new(),
        }
    }

    /// Returns the path of the image's archive.
    pub fn archive(self) -> Result<PathBuf, Error> {
        match self {
            Image::Released => binaries::release_artifact("quorate-images-v", ".tar"),
            _ => binaries::image(self.stem()),
        }
    }
}
