//! `console`: runs `etcdctl console` through port-forwards to the members.

use k8s_openapi::api::core::v1::Pod;
use quorate_client::globals::Globals;
use quorate_console::{self as console, Options};

use crate::Error;
use crate::access::Access;
use crate::arguments::Viewing;
use crate::as_root::Connection;
use crate::observe::found::is_running;

pub async fn run(access: &Access, cluster: &str, viewing: Viewing) -> Result<(), Error> {
    access.cluster(cluster).await?;
    let pods: Vec<Pod> = access.list_of::<Pod>(cluster).await?.into_iter().filter(is_running).collect();
    let connection = Connection::open(access, cluster, &pods).await?;
    let mut globals = Globals { endpoints: connection.endpoints(), ..Globals::default() };
    if let Some(files) = connection.certificates.clone() {
        [globals.cert, globals.key, globals.cacert] = files.map(Some);
    }
    let options = Options {
        name: format!("{}/{cluster}", access.namespace),
        port: viewing.port,
        is_read_only: viewing.read_only,
        opens_browser: !viewing.no_browser,
    };
    let ended = connection.during(access, console::run(globals, options)).await;
    ended.map_err(|failure| Error::Console(failure.message().to_owned()))
}
