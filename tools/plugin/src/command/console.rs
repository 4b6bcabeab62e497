//! `console`: runs `etcdctl console` through port-forwards to the members.

use k8s_openapi::api::core::v1::Pod;
use quorate_client::globals::Globals;
use quorate_console::{self as console, Options};
use quorate_operator::crd::auth::ROOT;

use crate::Error;
use crate::arguments::ConsoleFlags;
use crate::as_root::RootConnection;
use crate::kube_client::KubeClient;
use crate::observe::objects::is_running;

pub async fn run(access: &KubeClient, cluster: &str, flags: ConsoleFlags) -> Result<(), Error> {
    let resource = access.cluster(cluster).await?;
    let pods: Vec<Pod> = access.list_for_cluster::<Pod>(cluster).await?.into_iter().filter(is_running).collect();
    let connection = RootConnection::open(access, &resource, &pods).await?;
    let mut globals = Globals { endpoints: connection.endpoints(), ..Globals::default() };
    if let Some(files) = connection.certificates.clone() {
        [globals.cert, globals.key, globals.cacert] = files.map(Some);
    }
    if let Some(password) = &connection.password {
        (globals.user, globals.password) = (ROOT.to_owned(), password.0.clone());
    }
    let options = Options {
        name: format!("{}/{cluster}", access.namespace),
        port: flags.port,
        is_read_only: flags.read_only,
        opens_browser: !flags.no_browser,
    };
    let result = connection.serve_while(access, console::run(globals, options)).await;
    result.map_err(|failure| Error::Console(failure.message().to_owned()))
}
