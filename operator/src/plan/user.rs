//! Decides which EtcdUsers get access to a cluster, and what they add to its accounts and its policy.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use quorate_proto::policy::GetResponse;

use super::auth::{self, DeclaredAccounts, prefix_range};
use super::readiness::{self, Readiness};
use crate::certificates::user::UserCa;
use crate::crd::auth::AuthStatus;
use crate::crd::label;
use crate::crd::policy::{Quota, Rules, UserLimit};
use crate::crd::tls::Mode;
use crate::crd::v1alpha1::{
    AllowedNamespace, Authentication, EtcdCluster, EtcdUser, EtcdUserStatus, UserLimits, UserQuota,
};
use crate::desired;
use crate::observe::World;
use crate::observe::members::auth::{Accounts, KeyRange, Password, Permissions};

/// The cluster's status and its saved-state annotation list every account.
const CLUSTER_LIMIT: Usage = Usage { users: 500, rule_bytes: 256 << 10 };
/// Applies to each of `allowedNamespaces`, so that one tenant can't displace the others.
const NAMESPACE_LIMIT: Usage = Usage { users: 100, rule_bytes: 32 << 10 };
/// Size of a quota in the policy without its prefix, rounded up. The server accepts a policy of 512 KiB.
const QUOTA_BYTES: usize = 128;
/// Ends the key of a redundant permission, which records in the data that the prefix's quota is an EtcdUser's.
const QUOTA_MARKER: &str = "quorate.io/quota";

#[derive(Clone, Copy, Default)]
struct Usage {
    users: usize,
    rule_bytes: usize,
}

impl Usage {
    fn with(self, user: &EtcdUser) -> Self {
        let quotas = user.spec.prefixes.iter().filter(|one| one.quota.is_some());
        let rule_bytes: usize = quotas.map(|one| one.prefix.len() + QUOTA_BYTES).sum();
        Self { users: self.users + 1, rule_bytes: self.rule_bytes + rule_bytes }
    }

    fn exceeding(self, limit: Self, scope: &str) -> Option<Refusal> {
        (self.users > limit.users || self.rule_bytes > limit.rule_bytes).then(|| Refusal {
            reason: "TooManyUsers",
            message: format!(
                "{scope} has at most {} EtcdUsers, with {} KiB of quotas: delete another EtcdUser, or some quotas",
                limit.users,
                limit.rule_bytes >> 10
            ),
        })
    }
}

/// Why an EtcdUser has no access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: &'static str,
    pub message: String,
}

/// An EtcdUser that gets access.
#[derive(Clone, Debug, PartialEq)]
pub struct Admitted {
    pub user: EtcdUser,
    pub password: Password,
}

/// Returns whether the EtcdUser names this cluster, and its namespace may use it.
pub fn belongs_to(cluster: &EtcdCluster, user: &EtcdUser) -> bool {
    user.spec.cluster_name == cluster.name_any()
        && Some(user.cluster_namespace()) == cluster.namespace()
        && (user.namespace() == cluster.namespace() || allowed(cluster, user).is_some())
}

fn allowed<'a>(cluster: &'a EtcdCluster, user: &EtcdUser) -> Option<&'a AllowedNamespace> {
    cluster.spec.allowed_namespaces.iter().find(|one| Some(&one.name) == user.metadata.namespace.as_ref())
}

/// Describes an EtcdUser that belongs to no cluster. Other namespaces don't learn whether the cluster exists.
pub fn without_cluster(user: &EtcdUser) -> Refusal {
    let (name, namespace) = (&user.spec.cluster_name, user.cluster_namespace());
    let message = match user.namespace().filter(|own| *own != namespace) {
        Some(own) => format!("there is no EtcdCluster {name} in {namespace} whose spec.allowedNamespaces lists {own}"),
        None => format!("there is no EtcdCluster {name} in this namespace"),
    };
    Refusal { reason: "ClusterMissing", message }
}

/// Returns for each of `users` why it is refused. They belong to the cluster, and the oldest is first.
pub fn refusals(cluster: &EtcdCluster, users: &[EtcdUser]) -> Vec<Option<Refusal>> {
    let (mut total, mut by_namespace) = (Usage::default(), BTreeMap::<_, Usage>::new());
    let check = |user: &EtcdUser| {
        let own = by_namespace.entry(user.namespace()).or_default();
        let is_tenant = user.namespace() != cluster.namespace();
        let found = refusal(cluster, users, user)
            .or_else(|| own.with(user).exceeding(NAMESPACE_LIMIT, "another namespace").filter(|_| is_tenant))
            .or_else(|| total.with(user).exceeding(CLUSTER_LIMIT, "a cluster"));
        if found.is_none() {
            (total, *own) = (total.with(user), own.with(user));
        }
        found
    };
    users.iter().map(check).collect()
}

fn refusal(cluster: &EtcdCluster, users: &[EtcdUser], user: &EtcdUser) -> Option<Refusal> {
    let tls = &cluster.spec.tls;
    let refuse = |reason, message: &str| Some(Refusal { reason, message: message.to_owned() });
    if !desired::auth::is_managed(cluster) {
        return refuse("AuthOff", "set spec.auth.enabled in the EtcdCluster: without it, any client has full access");
    }
    // Each site would delete the accounts of the others' EtcdUsers.
    if cluster.spec.spanning().is_some() {
        return refuse("Spanning", "a spanning cluster has no EtcdUsers: declare the user in its spec.auth.users");
    }
    match (tls.client.mode, user.spec.authentication) {
        (Mode::Disabled, Authentication::Certificate) => {
            refuse("TLSUnsupported", "the cluster has no client TLS: set spec.authentication to Password")
        }
        (Mode::Secret | Mode::CertManager, _) => refuse(
            "TLSUnsupported",
            "the operator issues certificates only with tls.client.mode Auto: declare the user in the EtcdCluster's \
             spec.auth.users, and issue its certificate yourself",
        ),
        (Mode::Auto | Mode::Disabled, _) => {
            let message = user.spec.prefixes.iter().find_map(|one| forbidden(cluster, users, user, &one.prefix))?;
            Some(Refusal { reason: "PrefixNotAllowed", message })
        }
    }
}

/// Returns why authentication stays on although the spec switches it off: without it, the certificate of any present or
/// former EtcdUser gives full access. `users` are the cluster's EtcdUsers.
pub fn why_auth_stays_on(world: &World, users: &[&EtcdUser], known: &AuthStatus) -> Option<String> {
    if let Some(first) = users.first() {
        let first = format!("{}/{}", first.namespace().unwrap_or_default(), first.name_any());
        return Some(format!("EtcdUsers such as {first} would get full access; delete them, or set the field to true"));
    }
    if known.users.iter().any(|user| user.name.starts_with(desired::user::ACCOUNT_PREFIX)) {
        return Some("the accounts of deleted EtcdUsers are being removed".to_owned());
    }
    let is_outdated = |pod: &Pod| pod.annotations().get(label::TRUST) != world.certificates.restart_hash.as_ref();
    match world.certificates.user_ca {
        UserCa::None => None,
        UserCa::Trusted => Some(format!(
            "the certificates of deleted EtcdUsers would get full access until the members no longer trust their CA; \
             rotate it once with `kubectl quorate certs rotate {}`",
            world.cluster.name_any()
        )),
        UserCa::Replaced(_) => (world.members.iter().filter_map(|member| member.pod.as_ref()).any(is_outdated))
            .then(|| "the members first restart, which closes the connections of deleted EtcdUsers".to_owned()),
    }
}

/// Checks a prefix of another namespace. Only what the cluster's own namespace declares counts, so no tenant can
/// displace another.
fn forbidden(cluster: &EtcdCluster, users: &[EtcdUser], user: &EtcdUser, prefix: &str) -> Option<String> {
    let own = allowed(cluster, user).filter(|_| user.namespace() != cluster.namespace())?;
    if !own.prefixes.iter().any(|allowed| prefix.starts_with(allowed)) {
        return Some(format!(
            "the prefixes of this namespace must begin with one of {:?}, unlike {prefix:?}",
            own.prefixes
        ));
    }
    let others = cluster.spec.allowed_namespaces.iter().filter(|other| other.name != own.name);
    let local = users.iter().filter(|other| other.namespace() == cluster.namespace());
    let local = local.flat_map(|other| &other.spec.prefixes).map(|one| &one.prefix);
    let roles = cluster.spec.auth.roles.iter().flat_map(|role| &role.permissions);
    // A permission for all keys is that of an administrator.
    let roles = roles.map(auth::range).filter(|(key, end)| key != b"\0" || end != b"\0");
    let mut taken = others.flat_map(|other| &other.prefixes).chain(local).map(|other| prefix_range(other)).chain(roles);
    let wanted = prefix_range(prefix);
    taken.any(|other| contains(&other, &wanted.0) || contains(&wanted, &other.0)).then(|| {
        format!("{prefix:?} overlaps the keys of another namespace or role: choose another prefix, or ask the cluster's owner")
    })
}

fn contains((start, end): &KeyRange, key: &[u8]) -> bool {
    key == start || key > &start[..] && (key < &end[..] || end == b"\0")
}

/// Adds a user and a role for each EtcdUser.
pub fn add_accounts(accounts: &mut DeclaredAccounts, admitted: &[Admitted]) {
    for Admitted { user, password } in admitted {
        let name = desired::user::account(user);
        let prefixes = user.spec.prefixes.iter().map(|one| (prefix_range(&one.prefix), one.access));
        let markers = user.spec.prefixes.iter().filter(|one| one.quota.is_some());
        let markers = markers.map(|one| ((format!("{}{QUOTA_MARKER}", one.prefix).into(), Vec::new()), one.access));
        accounts.roles.insert(name.clone(), prefixes.chain(markers).collect());
        accounts.users.insert(name.clone(), auth::User { password: password.clone(), roles: BTreeSet::from([name]) });
    }
    accounts.has_user_resources = true;
}

/// Adds the quotas and limits of the EtcdUsers. Of several rules for one prefix or user, the first one stays.
pub fn add_rules<'a>(rules: &mut Rules, users: impl IntoIterator<Item = &'a EtcdUser>) {
    let mut prefixes: BTreeSet<String> = rules.quotas.iter().map(|rule| rule.prefix.clone()).collect();
    for user in users {
        for one in &user.spec.prefixes {
            if let Some(UserQuota { max_keys, max_bytes, max_history_bytes }) = one.quota.clone()
                && prefixes.insert(one.prefix.clone())
            {
                rules.quotas.push(Quota { prefix: one.prefix.clone(), max_keys, max_bytes, max_history_bytes });
            }
        }
        let name = desired::user::account(user);
        if let Some(UserLimits { reads_per_second, writes_per_second, max_expensive_ranges }) = user.spec.limits
            && rules.user_limits.iter().all(|rule| rule.user != name)
        {
            rules.user_limits.push(UserLimit { user: name, reads_per_second, writes_per_second, max_expensive_ranges });
        }
    }
}

/// Returns the users in the policy whose EtcdUser is gone. A restore brings back their limits.
pub fn stale_limits(admitted: &[Admitted], found: &GetResponse) -> BTreeSet<String> {
    let accounts = BTreeSet::from_iter(admitted.iter().map(|one| desired::user::account(&one.user)));
    let users = found.user_limits.iter().map(|rule| &rule.user);
    users.filter(|user| user.starts_with(desired::user::ACCOUNT_PREFIX) && !accounts.contains(*user)).cloned().collect()
}

/// Returns the prefixes whose quotas were set for EtcdUsers that no longer declare them. A restore brings those back.
pub fn abandoned_quotas(wanted: &DeclaredAccounts, found: &Accounts) -> BTreeSet<String> {
    let marked = |roles: &BTreeMap<String, Permissions>| -> BTreeSet<String> {
        let own = roles.iter().filter(|(role, _)| role.starts_with(desired::user::ACCOUNT_PREFIX));
        let keys = own.flat_map(|(_, permissions)| permissions.keys()).filter(|(_, end)| end.is_empty());
        keys.filter_map(|(key, _)| Some(str::from_utf8(key).ok()?.strip_suffix(QUOTA_MARKER)?.to_owned())).collect()
    };
    &marked(&found.roles) - &marked(&wanted.roles)
}

/// A refusal is never `Stalled`, because another resource in the same `kubectl apply` may end it.
pub fn status(user: &EtcdUser, refusal: Option<Refusal>, now: Timestamp) -> EtcdUserStatus {
    let (readiness, reason, message) = match refusal {
        Some(Refusal { reason, message }) => (Readiness::InProgress, reason, message),
        None => (Readiness::Ready, "AsWanted", format!("Secret {} gives access", user.secret_name())),
    };
    let (before, generation) = (user.status.clone().unwrap_or_default().conditions, user.metadata.generation);
    EtcdUserStatus {
        observed_generation: generation,
        conditions: readiness::conditions(&before, readiness, (reason, &message), generation, now),
        message: Some(message),
        user_name: Some(desired::user::account(user)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn cluster(more: Value) -> EtcdCluster {
        let role = json!({"name": "r", "permissions": [{"access": "Read", "prefix": ""}, {"access": "Read", "key": "a/role/k"}]});
        let allowed = json!([{"name": "a", "prefixes": ["a/", "both/"]}, {"name": "b", "prefixes": ["both/b/"]}]);
        let mut spec = json!({"auth": {"enabled": true, "roles": [role]}, "allowedNamespaces": allowed});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        from_value(json!({"metadata": {"name": "c", "namespace": "home"}, "spec": spec})).unwrap()
    }

    fn user(namespace: &str, prefix: &str) -> EtcdUser {
        let prefixes = json!([{"prefix": prefix, "quota": {"maxKeys": 5}}]);
        let spec = json!({"clusterName": "c", "clusterNamespace": "home", "prefixes": prefixes});
        from_value(json!({"metadata": {"name": "u", "namespace": namespace, "uid": "12345678-9"}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn other_namespace_gets_only_its_own_allowed_prefixes() {
        let cluster = cluster(json!({}));
        assert_eq!(["home", "a", "other"].map(|name| belongs_to(&cluster, &user(name, "a/"))), [true, true, false]);
        for case @ (namespace, prefix, is_admitted) in [
            ("a", "a/app/", true),
            ("a", "both/a/", true),
            ("a", "a", false),
            ("a", "both/", false),
            ("a", "both/b/c", false),
            ("a", "a/local/x", false),
            ("a", "a/role/", false),
            ("home", "both/", true),
        ] {
            let found = refusals(&cluster, &[user(namespace, prefix), user("home", "a/local/")]).remove(0);
            assert_eq!(found.map(|one| one.reason), (!is_admitted).then_some("PrefixNotAllowed"), "{case:?}");
        }
    }

    #[test]
    fn prefix_must_not_overlap_key_or_range_of_role() {
        for case @ (key, range_end, is_admitted) in [
            ("a/a", Some("a/c"), false),
            ("a/a", Some("\0"), false),
            ("a/b/key", None, false),
            ("a/a", Some("a/b/"), true),
            ("a/b0", Some("\0"), true),
            ("a/", None, true),
            ("\0", Some("\0"), true),
        ] {
            let role = json!({"name": "r", "permissions": [{"access": "Read", "key": key, "rangeEnd": range_end}]});
            let cluster = cluster(json!({"auth": {"enabled": true, "roles": [role]}}));
            assert_eq!(refusal(&cluster, &[], &user("a", "a/b/")).is_none(), is_admitted, "{case:?}");
        }
    }

    #[test]
    fn no_certificate_is_issued_if_it_would_give_more_access() {
        let spanning = json!({"spanning": {"peerUrl": "p", "clientUrl": "c"}});
        for (spec, expected) in [(json!({"auth": {}}), "AuthOff"), (json!({"bootstrap": spanning}), "Spanning")] {
            assert_eq!(refusal(&cluster(spec), &[], &user("home", "a/")).unwrap().reason, expected);
        }
    }

    #[test]
    fn auth_stays_on_while_a_certificate_or_connection_of_an_etcduser_could_be_left() {
        let mut world = crate::plan::fixture::Sim::converged(3).world();
        let why = |world: &World, users: &[&EtcdUser], accounts: Value| {
            why_auth_stays_on(world, users, &from_value(json!({"users": accounts})).unwrap()).unwrap_or_default()
        };
        assert_eq!(why(&world, &[], json!([{"name": "root"}])), "");
        assert!(why(&world, &[&user("a", "a/")], json!([])).contains("a/u"));
        assert!(why(&world, &[], json!([{"name": "etcduser/a/u/1"}])).contains("being removed"));
        world.certificates.user_ca = UserCa::Trusted;
        assert!(why(&world, &[], json!([])).contains("certs rotate"));
        world.certificates.user_ca = UserCa::Replaced("old".to_owned());
        world.certificates.restart_hash = Some("new".to_owned());
        for index in 0..3 {
            assert!(why(&world, &[], json!([])).contains("restart"));
            world.members[index].pod.as_mut().unwrap().annotations_mut().insert(label::TRUST.into(), "new".into());
        }
        assert_eq!(why(&world, &[], json!([])), "");
    }

    #[test]
    fn one_namespace_does_not_use_up_the_limits_of_the_cluster() {
        for (prefix, admitted) in
            [("a/x".to_owned(), 100), (format!("a/{}", "x".repeat(894)), 32), ("no".to_owned(), 0)]
        {
            let mut users = vec![user("a", &prefix); 600];
            users.push(user("home", "home/"));
            let found = refusals(&cluster(json!({})), &users);
            assert_eq!((found.iter().filter(|one| one.is_none()).count(), &found[600]), (admitted + 1, &None));
        }
    }

    #[test]
    fn quota_of_the_cluster_takes_precedence() {
        let mut rules: Rules = from_value(json!({"quotas": [{"prefix": "a/", "maxKeys": 1}]})).unwrap();
        add_rules(&mut rules, &[user("a", "a/"), user("a", "a/b/")]);
        assert_eq!(json!(rules.quotas), json!([{"prefix": "a/", "maxKeys": 1}, {"prefix": "a/b/", "maxKeys": 5}]));
    }

    #[test]
    fn change_to_password_ends_the_account_of_the_certificate() {
        let (certificate, mut password) = (user("a", "a/"), user("a", "a/"));
        password.spec.authentication = Authentication::Password;
        assert_ne!(desired::user::account(&certificate), desired::user::account(&password));
    }

    #[test]
    fn account_fits_common_name_and_keeps_its_uid() {
        assert_eq!(desired::user::account(&user("a", "a/")), "etcduser/a/u/12345678");
        let long = desired::user::account(&user(&"n".repeat(63), "a/"));
        assert!(long.len() == 64 && long.ends_with("/12345678"), "{long}");
    }

    #[test]
    fn only_limits_of_deleted_etcdusers_are_stale() {
        let limit = |user: &str| quorate_proto::policy::UserLimit { user: user.into(), ..Default::default() };
        let user_limits = ["etcduser/a/u/12345678", "etcduser/a/u/earlier", "other"].map(limit).into();
        let admitted = [Admitted { user: user("a", "a/"), password: Password::None }];
        let stale = stale_limits(&admitted, &GetResponse { user_limits, ..Default::default() });
        assert_eq!(Vec::from_iter(stale), ["etcduser/a/u/earlier"]);
    }

    #[test]
    fn only_quotas_that_an_etcduser_has_declared_are_abandoned() {
        let accounts = |prefixes: &[(&str, bool)], uid: &str| {
            let mut accounts = auth::declared_accounts(&cluster(json!({})).spec.auth, "", |_, _| Password::None);
            for (prefix, has_quota) in prefixes {
                let mut user = user(&prefix.replace('/', ""), prefix);
                user.metadata.uid = Some(uid.to_owned());
                user.spec.prefixes[0].quota.take_if(|_| !has_quota);
                add_accounts(&mut accounts, &[Admitted { user, password: Password::None }]);
            }
            accounts
        };
        let restored = accounts(&[("gone/", true), ("edited/", true), ("same/", true), ("manual/", false)], "old");
        let wanted = accounts(&[("edited/", false), ("same/", true), ("manual/", false)], "new");
        let abandoned = abandoned_quotas(&wanted, &Accounts { roles: restored.roles, ..Accounts::default() });
        assert_eq!(Vec::from_iter(abandoned), ["edited/", "gone/"]);
    }
}
