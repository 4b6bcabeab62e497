//! The filter of the Load and Audit pages.

use bytes::Bytes;

use crate::html::{Html, html};
use crate::link::{Fields, Link};
use crate::text;

/// Empty fields match everything.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub prefix: Bytes,
    pub user: String,
}

impl Filter {
    pub(crate) fn parse(fields: &Fields) -> Self {
        let user = String::from_utf8_lossy(fields.bytes("caller")).into_owned();
        Self { prefix: Bytes::copy_from_slice(fields.bytes("prefix")), user }
    }

    pub(super) fn link(&self, page: &'static str) -> Link {
        Link::to(page).with("prefix", &self.prefix).with("caller", &self.user)
    }

    pub(super) fn form(&self, page: &'static str, other_fields: Html) -> Html {
        html!(
            "<form class=\"search\" role=\"search\" action=\"{}\"><input type=\"search\" name=\"prefix\" value=\"{}\" \
             placeholder=\"key prefix\" aria-label=\"Key prefix\" autocomplete=\"off\" spellcheck=\"false\" \
             data-search><input type=\"search\" name=\"caller\" value=\"{}\" placeholder=\"user or certificate CN\" \
             aria-label=\"User or certificate CN\" autocomplete=\"off\" spellcheck=\"false\">{}<button \
             name=\"escaped\" value=\"1\">Show</button></form>",
            page,
            text::key(&self.prefix),
            text::key(self.user.as_bytes()),
            other_fields
        )
    }
}
