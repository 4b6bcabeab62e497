//! Output formats for downgrade responses.

use prost::Message;
use quorate_proto::etcdserverpb::DowngradeResponse;

use super::{Json, OutputLines, Printable, Style, header};

/// The response to a subcommand of `downgrade`.
#[derive(Clone, Debug)]
pub struct DowngradeOutput {
    /// Name of the subcommand.
    pub action: &'static str,
    pub response: DowngradeResponse,
}

impl Printable for DowngradeOutput {
    fn simple(&self, _style: Style) -> OutputLines {
        OutputLines::from_line(format_args!(
            "Downgrade {} success, cluster version {}",
            self.action, self.response.version
        ))
    }

    fn json(&self, _style: Style) -> Option<Json> {
        let object =
            header::object_with(self.response.header.as_ref()).nonzero("version", self.response.version.as_str());
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}
