//! The header of a response. All formats except the simple one show it.

use quorate_proto::etcdserverpb::ResponseHeader;

use super::{Object, OutputLines};

/// Returns the header as fields. Omits a revision of 0, which the server sends in membership responses.
pub(super) fn fields(header: Option<&ResponseHeader>, hex: bool) -> OutputLines {
    let mut out = OutputLines::new();
    let header = header.copied().unwrap_or_default();
    out.id_field("ClusterID", header.cluster_id, hex);
    out.id_field("MemberID", header.member_id, hex);
    if header.revision > 0 {
        out.field("Revision", header.revision);
    }
    out.field("RaftTerm", header.raft_term);
    out
}

/// Returns the header's fields as an object.
pub(super) fn object(header: &ResponseHeader) -> Object {
    Object::new()
        .nonzero("cluster_id", header.cluster_id)
        .nonzero("member_id", header.member_id)
        .nonzero("revision", header.revision)
        .nonzero("raft_term", header.raft_term)
}

/// Returns an object that starts with the field `header`, if there is a header.
pub(super) fn object_with(header: Option<&ResponseHeader>) -> Object {
    Object::new().nonzero("header", header.map(object))
}

/// Like [`object_with`], but with hexadecimal IDs. The field is present even without a header.
pub(super) fn hex_object_with(header: Option<&ResponseHeader>) -> Object {
    let header = header.map(|header| {
        Object::new()
            .always("cluster_id", format!("{:x}", header.cluster_id))
            .always("member_id", format!("{:x}", header.member_id))
            .nonzero("revision", header.revision)
            .nonzero("raft_term", header.raft_term)
    });
    Object::new().always("header", header)
}
