//! Output formats for a transaction and its nested responses.

use prost::Message;
use quorate_proto::etcdserverpb::{ResponseOp, TxnResponse, response_op::Response};

use super::{Json, Object, OutputLines, Printable, Style, header};

impl Printable for TxnResponse {
    fn simple(&self, style: Style) -> OutputLines {
        let mut out = OutputLines::from_line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for operation in &self.responses {
            out.line("");
            match &operation.response {
                Some(Response::ResponseRange(response)) => out.append(response.simple(style)),
                Some(Response::ResponsePut(response)) => out.append(response.simple(style)),
                Some(Response::ResponseDeleteRange(response)) => out.append(response.simple(style)),
                Some(Response::ResponseTxn(response)) => out.append(response.simple(style)),
                None => out.line("unexpected response without content"),
            }
        }
        out
    }

    fn fields(&self, style: Style) -> Option<OutputLines> {
        let mut out = header::fields(self.header.as_ref(), style.hex);
        out.field("Succeeded", self.succeeded);
        for operation in &self.responses {
            let fields = match &operation.response {
                Some(Response::ResponseRange(response)) => response.fields(style),
                Some(Response::ResponsePut(response)) => response.fields(style),
                Some(Response::ResponseDeleteRange(response)) => response.fields(style),
                Some(Response::ResponseTxn(response)) => response.fields(style),
                None => None,
            };
            match fields {
                Some(fields) => out.append(fields),
                None => out.quoted_field("Unknown", b"response without content"),
            }
        }
        Some(out)
    }

    fn json(&self, style: Style) -> Option<Json> {
        let operations: Vec<Object> = self
            .responses
            .iter()
            .map(|operation| Object::new().always("Response", operation_object(operation, style)))
            .collect();
        let object = header::object_with(self.header.as_ref())
            .nonzero("succeeded", self.succeeded)
            .nonzero("responses", operations);
        Some(object.into())
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

fn operation_object(operation: &ResponseOp, style: Style) -> Object {
    let object = Object::new();
    match &operation.response {
        Some(Response::ResponseRange(response)) => object.always("response_range", response.json(style)),
        Some(Response::ResponsePut(response)) => object.always("response_put", response.json(style)),
        Some(Response::ResponseDeleteRange(response)) => object.always("response_delete_range", response.json(style)),
        Some(Response::ResponseTxn(response)) => object.always("response_txn", response.json(style)),
        None => object,
    }
}
