//! The confirmation and result pages of destructive actions.

use bytes::Bytes;

use super::components::{button, command, hidden_field};
use crate::html::{Html, html};
use crate::link::Link;
use crate::text;

/// The preview of an action that awaits confirmation.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub title: String,
    pub effects: Vec<String>,
    /// A form that changes the plan.
    pub options: Option<Html>,
    /// The first keys that the action affects. `key_count` is the total.
    pub keys: Vec<Bytes>,
    pub key_count: i64,
    /// The equivalent etcdctl command, if any.
    pub command: Option<String>,
    /// The label of the confirm button, or `None` if the action isn't possible.
    pub button: Option<&'static str>,
    /// The URL that executes the action.
    pub target: Link,
    /// The target of the Cancel button.
    pub back: Link,
}

/// The result of an action.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub is_success: bool,
    pub title: String,
    pub explanation: String,
    /// The target and label of the link to the next page.
    pub next: (Link, &'static str),
}

pub(crate) fn plan(plan: &Plan) -> Html {
    let effects = plan.effects.iter().map(|effect| html!("<li>{}</li>", effect));
    let more = plan.key_count - i64::try_from(plan.keys.len()).unwrap_or(i64::MAX);
    let more = (more > 0).then(|| html!("<li class=\"muted\">and {} more</li>", text::grouped(more)));
    let keys = plan.keys.iter().map(|key| html!("<li class=\"key\">{}</li>", text::short_key(key)));
    let keys = (!plan.keys.is_empty()).then(|| {
        html!(
            "<section class=\"card\"><header><h2>Affected keys</h2><span class=\"muted\">{}</span></header><ul>\
             {}{}</ul></section>",
            text::grouped(plan.key_count),
            keys.collect::<Html>(),
            more
        )
    });
    let confirm = plan.button.map(|name| html!("<button class=\"primary danger\">{}</button>", name));
    html!(
        "<div class=\"head\"><h1>{}</h1></div><section class=\"note warn\"><h2>What will happen</h2><ul>{}</ul>\
         </section>{}{}{}<form class=\"row\" method=\"post\" action=\"{}\">{}<a class=\"button\" href=\"{}\" data-first>\
         Cancel</a></form>",
        plan.title,
        effects.collect::<Html>(),
        plan.options,
        keys,
        plan.command.as_deref().map(command),
        plan.target,
        confirm,
        plan.back
    )
}

/// Renders the choice of the revision to restore from. `earlier` is the one before the previous deletion.
pub(crate) fn restore_options(prefix: &[u8], from: i64, earlier: Option<i64>) -> Html {
    html!(
        "<form class=\"row\" action=\"act\">{}{}<label class=\"check\">As of revision <input type=\"number\" \
         name=\"from\" min=\"1\" value=\"{}\"></label><button name=\"escaped\" value=\"1\">Preview</button>{}{}</form>",
        hidden_field("do", "restore"),
        hidden_field("prefix", &text::key(prefix)),
        (from > 0).then_some(from),
        earlier.map(|earlier| button(Link::restore(prefix, earlier), "Include the previous deletion")),
        button(Link::deletions(prefix), "Who deleted keys?")
    )
}

pub(crate) fn outcome(outcome: &Outcome) -> Html {
    let (link, name) = &outcome.next;
    html!(
        "<div class=\"head\"><h1>{}</h1></div><section class=\"note {}\" role=\"status\"><p>{}</p><div class=\"row\">\
         <a class=\"button\" href=\"{}\" data-first>{}</a></div></section>",
        outcome.title,
        if outcome.is_success { "good" } else { "bad" },
        outcome.explanation,
        link,
        name
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_lists_effects_and_first_keys() {
        let planned = Plan {
            title: "Delete /a/".to_owned(),
            effects: vec!["Two keys are deleted.".to_owned()],
            options: None,
            keys: vec!["/a/<1>".into()],
            key_count: 2000,
            command: Some("etcdctl del --prefix /a/".to_owned()),
            button: Some("Delete"),
            target: Link::to("act").with("do", "remove"),
            back: Link::to("keys"),
        };
        let page = plan(&planned).into_string();
        for text in ["/a/&lt;1&gt;", "and 1,999 more", "method=\"post\" action=\"act?do=remove\"", ">Delete</button>"] {
            assert!(page.contains(text), "{text}: {page}");
        }
        let impossible = plan(&Plan { button: None, ..planned }).into_string();
        assert!(!impossible.contains("primary"));
    }
}
