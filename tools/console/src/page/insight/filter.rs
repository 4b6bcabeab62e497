//! The filter of the Load and Audit pages.

use bytes::Bytes;

use crate::html::{Html, html};
use crate::link::{Fields, Link};
use crate::page::components::prefix_search;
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
        let fields = html!(
            "<input type=\"search\" name=\"caller\" value=\"{}\" placeholder=\"user or certificate CN\" \
             aria-label=\"User or certificate CN\" autocomplete=\"off\" spellcheck=\"false\">{}",
            text::key(self.user.as_bytes()),
            other_fields
        );
        prefix_search(page, &self.prefix, Some(fields))
    }
}
