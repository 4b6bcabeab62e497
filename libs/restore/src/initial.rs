//! Parses and validates the `--initial-*` flags, as etcd does at bootstrap.

use std::collections::BTreeSet;

use quorate_format::initial_cluster;

use crate::cluster::{Cluster, missing_local};
use crate::{Error, peer_url};

impl Cluster {
    /// Builds the cluster from flag values. `list` is `--initial-cluster`. `advertise` holds the peer URLs of the
    /// member `name`, which must match its URLs in `list`.
    pub fn from_flags(list: &str, token: &str, advertise: &str, name: &str) -> Result<Self, Error> {
        let advertised = advertise.split(',').filter(|url| !url.trim().is_empty());
        let advertised = peer_url::parse_list(advertised).map_err(Error::Members)?;
        let members = initial_cluster::parse(list, peer_url::parse);
        let members = members.map_err(|error| Error::Members(format!("invalid --initial-cluster: {error}")))?;
        let urls = members.get(name).ok_or_else(|| missing_local(name))?;
        match_advertised(name, &advertised, urls).map_err(Error::Members)?;

        let mut seen = BTreeSet::new();
        if !members.values().flatten().all(|url| seen.insert(url)) {
            let list = initial_cluster::print(&members);
            return Err(Error::Members(format!("initial cluster {list} has duplicate url")));
        }
        Self::new(members, token, name)
    }
}

/// Checks that a member's advertised peer URLs match its URLs in `--initial-cluster`.
fn match_advertised(name: &str, advertised: &[String], urls: &[String]) -> Result<(), String> {
    let Err(cause) = peer_url::same_addresses(advertised, urls) else { return Ok(()) };
    let missing = |from: &[String], of: &[String], prefix: &str| {
        let urls: BTreeSet<&String> = of.iter().filter(|url| !from.contains(url)).collect();
        urls.into_iter().map(|url| format!("{prefix}{url}")).collect::<Vec<_>>().join(",")
    };
    let own = |urls: &[String]| initial_cluster::print([(name, urls)]);

    let unadvertised = missing(advertised, urls, &format!("{name}="));
    if !unadvertised.is_empty() {
        let list = advertised.join(",");
        return Err(format!(
            "--initial-cluster has {unadvertised} but missing from --initial-advertise-peer-urls={list} ({cause})"
        ));
    }
    let unlisted = missing(urls, advertised, "");
    if !unlisted.is_empty() {
        return Err(format!(
            "--initial-advertise-peer-urls has {unlisted} but missing from --initial-cluster={}",
            own(urls)
        ));
    }
    Err(format!("failed to resolve {} to match --initial-cluster={} ({cause})", advertised.join(","), own(urls)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "http://localhost:2380";

    #[test]
    fn inconsistent_flags_are_rejected_with_etcd_messages() {
        let error = |list: &str, advertise: &str, name: &str| {
            Cluster::from_flags(list, "t", advertise, name).unwrap_err().to_string()
        };
        assert_eq!(
            error("default=http://localhost:2380", URL, "zz"),
            "couldn't find local name \"zz\" in the initial cluster configuration"
        );
        assert_eq!(
            error("default=http://localhost:2381", URL, "default"),
            "--initial-cluster has default=http://localhost:2381 but missing from --initial-advertise-peer-urls=\
             http://localhost:2380 (resolved urls: \"http://localhost:2380\" != \"http://localhost:2381\")"
        );
        assert_eq!(
            error("default=http://localhost:2380", "http://localhost:2380,http://localhost:2381", "default"),
            "--initial-advertise-peer-urls has http://localhost:2381 but missing from \
             --initial-cluster=default=http://localhost:2380"
        );
        assert_eq!(
            error("default=http://localhost:2380, localhost:2381", URL, "default"),
            r#"invalid --initial-cluster: "localhost:2381" must have the form NAME=URL"#
        );
        assert_eq!(
            error("default=http://localhost:2380,b=http://localhost:2380", URL, "default"),
            "initial cluster b=http://localhost:2380,default=http://localhost:2380 has duplicate url"
        );
    }
}
