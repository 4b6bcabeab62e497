//! etcd's protocol definitions and our peer protocol. The crate contains generated types, clients and servers.
//!
//! There are two views of etcd's API, generated from the same files in `proto/`:
//! - The modules of the crate's root have decoded types and clients, for the tools, the tests and the file formats.
//! - [`served`] is for the server. There, key-value pairs stay encoded, as in the store ([`EncodedKeyValue`]).
//!
//! [`go_status`] has grpc-go's status messages, which etcd clients expect.
//!
//! All `bytes` fields have the type [`bytes::Bytes`].

mod codec;
mod encoded_key_value;
pub mod go_status;
mod membership;

pub use encoded_key_value::EncodedKeyValue;

/// Includes a generated package, and disables lints for it.
macro_rules! package {
    ($(#[$doc:meta])* $name:ident, $pass:literal, $file:literal) => {
        $(#[$doc])*
        #[allow(clippy::all, clippy::pedantic, clippy::restriction, rustdoc::all, reason = "generated")]
        pub mod $name {
            include!(concat!(env!("OUT_DIR"), "/", $pass, "/", $file, ".rs"));
        }
    };
}

package!(/** Users, roles and permissions. */ authpb, "plain", "authpb");
package!(/** etcd's API, the requests in the log, the WAL's metadata record. */ etcdserverpb, "plain", "etcdserverpb");
package!(/** Leases as stored. */ leasepb, "plain", "leasepb");
package!(/** Members, and log entries about members and versions. */ membershippb, "plain", "membershippb");
package!(/** Key-value pairs and events. */ mvccpb, "plain", "mvccpb");
package!(/** Raft's log entries, state and snapshots, as in etcd's files. */ raftpb, "plain", "raftpb");
package!(/** Content of `.snap` files. */ snappb, "plain", "snappb");
package!(/** Elections as a service. */ v3electionpb, "plain", "v3electionpb");
package!(/** Locks as a service. */ v3lockpb, "plain", "v3lockpb");
package!(/** Records of the WAL. */ walpb, "plain", "walpb");
package!(/** The standard health service. */ health, "both_sides", "grpc.health.v1");
package!(/** The protocol between members. */ peer, "both_sides", "quorate.peer");
package!(/** Usage by prefix, load by client, the audit log. */ insight, "both_sides", "quorate.insight");
package!(/** Prefix quotas, user limits, leader priorities. */ policy, "both_sides", "quorate.policy");
package!(/** The takeover of a running etcd cluster. */ takeover, "both_sides", "quorate.takeover");
package!(/** Quotas and limits with all their maxima. */ tenants, "both_sides", "quorate.tenants");
package!(/** Which history a cluster has, and which one that continues. */ timeline, "both_sides", "quorate.timeline");

impl timeline::Timeline {
    /// Its key in the bucket `cluster` of a snapshot. etcd keeps this row, but never reads it.
    pub const KEY: &[u8] = b"quorateTimeline";
    /// Its header in a response to `Status`.
    pub const HEADER: &str = "quorate-timeline-bin";
    /// How far a recovery raises the revision by default. No cluster loses that many.
    pub const BUMP: i64 = 1_000_000_000;
}

/// `FileDescriptorSet` of etcd's services. It contains the methods with their HTTP paths, the messages, and the
/// comments.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/described.bin"));

/// Server-side view of etcd's API, in which `mvccpb.KeyValue` is replaced by [`EncodedKeyValue`].
pub mod served {
    package!(/** etcd's API and the requests in the log. */ etcdserverpb, "served", "etcdserverpb");
    package!(/** Events with encoded key-value pairs. */ mvccpb, "served", "mvccpb");
    package!(/** Elections as a service. */ v3electionpb, "served", "v3electionpb");
    package!(/** Locks as a service. */ v3lockpb, "served", "v3lockpb");
}
