//! The output formats of `du`.

use quorate_proto::insight::{UsageNode, UsageResponse};
use quorate_usage::Usage;

use super::kubernetes_resource;
use crate::go::format_size;
use crate::output::{Json, Object, OutputLines, Printable, Style, Table, counted, grouped, printable};

const HEADER: &[&str] = &["total", "live", "history", "keys", "prefix"];
/// Longer prefixes are complete only in JSON.
const MAX_SHOWN_BYTES: usize = 400;

/// A tree of prefixes.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    pub revision: i64,
    pub root: UsageNode,
    /// Whether the caller may read only a part of the prefix.
    pub is_partial: bool,
    /// False if the keys were read through etcd's API, which doesn't show the size of the history.
    pub has_history: bool,
}

impl From<UsageResponse> for Report {
    fn from(UsageResponse { revision, root, is_partial }: UsageResponse) -> Self {
        Self { revision, root: root.unwrap_or_default(), is_partial, has_history: true }
    }
}

/// Returns the sum of the children that a node doesn't list.
pub fn omitted(node: &UsageNode) -> Usage {
    node.children.iter().fold(Usage::from(node), |rest, child| Usage {
        keys: rest.keys.saturating_sub(child.keys),
        live_bytes: rest.live_bytes.saturating_sub(child.live_bytes),
        history_bytes: rest.history_bytes.saturating_sub(child.history_bytes),
        ..rest
    })
}

impl Report {
    /// Returns the deepest node below the root that has more than half of all bytes.
    pub fn dominant(&self) -> Option<&UsageNode> {
        let half = Usage::from(&self.root).total_bytes() / 2;
        let largest = std::iter::successors(self.root.children.first(), |node| node.children.first());
        largest.take_while(|node| Usage::from(*node).total_bytes() > half).last()
    }

    /// Returns the lines that follow the rows.
    pub fn summary(&self) -> OutputLines {
        let mut out = OutputLines::new();
        out.line(format_args!("\nBytes of keys and values at revision {}.", self.revision));
        if let Some(node) = self.dominant() {
            let [bytes, total] = [node, &self.root].map(|node| format_size(Usage::from(node).total_bytes()));
            let (prefix, keys) = (shortened(&node.prefix), counted(node.keys, "key"));
            out.line(format_args!("{prefix} uses {bytes} of {total}, with {keys}."));
        }
        if self.root.history_bytes > self.root.live_bytes {
            out.line(format_args!(
                "Most bytes are history: overwritten and deleted versions. `etcdctl compaction {}` discards the \
                 history of all keys.",
                self.revision
            ));
        }
        self.caveats().into_iter().for_each(|caveat| out.line(caveat));
        out
    }

    /// Returns a sentence for each thing that the figures lack.
    pub fn caveats(&self) -> Vec<&'static str> {
        let mut caveats = Vec::new();
        if !self.has_history {
            caveats.push("History is unknown: the server is etcd. `etcdutl du` shows it for a snapshot.");
        }
        if self.is_partial {
            caveats.push("Only the keys that you may read are counted.");
        }
        caveats
    }

    fn rows(&self) -> Table {
        let name = if self.root.prefix.is_empty() { "(all keys)".to_owned() } else { label(&self.root, b"") };
        let mut rows = vec![self.row(Usage::from(&self.root), name)];
        self.push_children(&self.root, "", &mut rows);
        Table { header: HEADER, rows }
    }

    fn push_children(&self, parent: &UsageNode, indent: &str, rows: &mut Vec<Vec<String>>) {
        let has_rest = parent.omitted_children > 0 && !parent.children.is_empty();
        for (index, child) in parent.children.iter().enumerate() {
            let is_last = index + 1 == parent.children.len() && !has_rest;
            let (branch, below) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            rows.push(self.row(Usage::from(child), format!("{indent}{branch}{}", label(child, &parent.prefix))));
            self.push_children(child, &format!("{indent}{below}"), rows);
        }
        if has_rest {
            rows.push(self.row(omitted(parent), format!("{indent}└─ ({} more)", grouped(parent.omitted_children))));
        }
    }

    fn row(&self, usage: Usage, name: String) -> Vec<String> {
        let history = if self.has_history { format_size(usage.history_bytes) } else { "?".to_owned() };
        vec![format_size(usage.total_bytes()), format_size(usage.live_bytes), history, grouped(usage.keys), name]
    }

    fn node_json(&self, node: &UsageNode) -> Json {
        Object::new()
            .always("prefix", printable(&node.prefix))
            .always("prefix_base64", Json::bytes(&node.prefix))
            .always("is_key", node.is_key)
            .nonzero("kubernetes_resource", kubernetes_resource(&node.prefix))
            .always("keys", node.keys)
            .always("live_bytes", node.live_bytes)
            .always("history_bytes", self.has_history.then_some(node.history_bytes))
            .always("children", Json::List(node.children.iter().map(|child| self.node_json(child)).collect()))
            .always("omitted_children", node.omitted_children)
            .into()
    }
}

/// Returns a node's prefix, and its Kubernetes resource unless the parent's row has named it.
fn label(node: &UsageNode, parent_prefix: &[u8]) -> String {
    let (prefix, inherited) = (shortened(&node.prefix), kubernetes_resource(parent_prefix));
    match kubernetes_resource(&node.prefix).filter(|resource| Some(resource) != inherited.as_ref()) {
        Some(resource) => format!("{prefix}  (Kubernetes {resource})"),
        None => prefix,
    }
}

fn shortened(prefix: &[u8]) -> String {
    if prefix.len() > MAX_SHOWN_BYTES {
        format!("{}…", printable(&prefix[..MAX_SHOWN_BYTES]))
    } else {
        printable(prefix)
    }
}

impl Printable for Report {
    fn simple(&self, _style: Style) -> OutputLines {
        self.rows().columns()
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object = Object::new().always("revision", self.revision).always("is_partial", self.is_partial);
        Some(object.always("root", self.node_json(&self.root)).into())
    }

    fn table(&self) -> Option<Table> {
        Some(self.rows().align_left(HEADER.len() - 1))
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::insight::UsageRequest;
    use quorate_usage::TreeBuilder;

    use super::*;

    #[test]
    fn rows_form_tree_with_resources_and_escaped_keys() {
        let mut tree = TreeBuilder::new(&UsageRequest { limit: 2, ..UsageRequest::default() }).unwrap();
        for node in ["a", "b", "c"] {
            let key = format!("/registry/minions/{node}");
            tree.add(key.as_bytes(), Usage { keys: 1, live_bytes: 100, history_bytes: 900, versions: 0 });
        }
        tree.add(b"x\n\xff", Usage { keys: 0, live_bytes: 0, history_bytes: 500, versions: 0 });
        let report = Report { revision: 7, root: tree.finish(), is_partial: false, has_history: true };
        let text = String::from_utf8(report.simple(Style::default()).into_bytes()).unwrap();
        let expected = [
            " TOTAL   LIVE  HISTORY  KEYS  PREFIX",
            "3.5 kB  300 B   3.2 kB     3  (all keys)",
            "3.0 kB  300 B   2.7 kB     3  ├─ /registry/minions/  (Kubernetes nodes)",
            "1.0 kB  100 B    900 B     1  │  ├─ /registry/minions/a",
            "1.0 kB  100 B    900 B     1  │  ├─ /registry/minions/b",
            "1.0 kB  100 B    900 B     1  │  └─ (1 more)",
            " 500 B    0 B    500 B     0  └─ x\\n\\xff",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
        assert_eq!(report.dominant().unwrap().prefix, "/registry/minions/");
    }
}
