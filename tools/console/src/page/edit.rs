//! The form that creates or changes a key.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

use super::parts::{crumbs, note};
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::listing::folder;
use crate::text;

/// A value that isn't saved yet.
pub(crate) struct Draft<'a> {
    /// The key, or its beginning if `is_new`.
    pub key: &'a Bytes,
    /// Whether the user still has to type the key.
    pub is_new: bool,
    pub value: &'a str,
    /// The revision that the draft replaces, or 0 for a new key.
    pub expected: i64,
    /// Why the draft wasn't saved.
    pub refusal: Option<Refusal<'a>>,
}

pub(crate) enum Refusal<'a> {
    /// The key was changed after the user had opened the form, or deleted.
    Changed(Option<&'a KeyValue>),
    /// There is a key with the name of the new one.
    Exists(&'a KeyValue),
    Error(&'a str),
    /// There was no reply, so the value may have been saved.
    Uncertain(&'a str),
}

pub(crate) fn edit(draft: &Draft<'_>) -> Html {
    let title = if draft.is_new { html!("<h1>New key</h1>") } else { crumbs(draft.key) };
    let back = match (draft.is_new, draft.expected) {
        (false, 1..) => Link::to("key").with("key", draft.key),
        _ => Link::to("keys").with("prefix", folder(draft.key)),
    };
    let name = draft.is_new.then(|| {
        html!(
            "<label>Key<input class=\"mono\" name=\"key\" value=\"{}\" required autocomplete=\"off\" \
             spellcheck=\"false\" data-first></label>",
            text::typed(draft.key)
        )
    });
    let mut target = Link::to("edit").with("expected", draft.expected.to_string());
    if !draft.is_new {
        target = target.with("key", draft.key);
    }
    // The browser ignores the first line break in the text area.
    html!(
        "<div class=\"head\"><div>{}</div></div>{}<form class=\"form\" method=\"post\" action=\"{}\">{}<label>\
         Value<textarea name=\"value\" spellcheck=\"false\" data-first>\n{}</textarea></label><p class=\"muted\">{}</p>\
         <div class=\"row\"><button class=\"primary\">Save</button><a class=\"button\" href=\"{}\">Cancel</a></div>\
         </form>",
        title,
        draft.refusal.as_ref().map(|refusal| explain(refusal, draft)),
        target,
        name,
        draft.value,
        promise(draft),
        back
    )
}

fn promise(draft: &Draft<'_>) -> String {
    match draft.expected {
        0 => "It is saved only if the key doesn't exist.".to_owned(),
        revision => format!(
            "It is saved only if the key is still that of revision {}. A lease stays attached.",
            text::grouped(revision)
        ),
    }
}

/// Says that a value can't be changed here, because a form would damage it.
pub(crate) fn locked(key: &Bytes) -> Html {
    html!(
        "<div class=\"head\"><div>{}</div></div>{}<div class=\"row\"><a class=\"button\" href=\"{}\">Show the key</a>\
         </div>",
        crumbs(key),
        note("warn", "This value isn't plain text", "Write it with etcdctl put, which takes any bytes."),
        Link::to("key").with("key", key)
    )
}

fn explain(refusal: &Refusal<'_>, draft: &Draft<'_>) -> Html {
    let other = |title: &str, current: &KeyValue| {
        html!(
            "<section class=\"note bad\" role=\"status\"><h2>{}</h2><p>Revision {} has another value. Put what you need \
             of it into yours, and save again to replace it.</p><p><a href=\"{}\" target=\"_blank\">Show the other \
             value</a></p></section>",
            title,
            text::grouped(current.mod_revision),
            Link::to("key").with("key", draft.key)
        )
    };
    match refusal {
        Refusal::Error(error) => note("bad", "It wasn't saved", error),
        Refusal::Uncertain(error) => {
            let explanation = format!("{error}. If you save again, you see whether the key has changed.");
            note("bad", "It isn't certain that it was saved", &explanation)
        }
        Refusal::Exists(current) => other("It wasn't saved: this key exists already", current),
        Refusal::Changed(None) => {
            note("bad", "It wasn't saved: the key was deleted meanwhile", "Save again to create it with your value.")
        }
        Refusal::Changed(Some(current)) => other("It wasn't saved: the key was changed meanwhile", current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(is_new: bool, value: &str, expected: i64, refusal: Option<Refusal<'_>>) -> String {
        edit(&Draft { key: &"/a/b".into(), is_new, value, expected, refusal }).into_string()
    }

    #[test]
    fn the_value_is_text_and_keeps_its_first_line_break() {
        let page = page(false, "\n</textarea><b>", 7, None);
        assert!(page.contains("data-first>\n\n&lt;/textarea&gt;&lt;b&gt;</textarea>"), "{page}");
        assert!(page.contains("action=\"edit?expected=7&amp;key=/a/b\""));
    }

    #[test]
    fn a_new_key_is_typed_and_a_conflict_explained() {
        let new = page(true, "", 0, None);
        assert!(new.contains("name=\"key\" value=\"/a/b\"") && new.contains("href=\"keys?prefix=/a/\""));
        let current = KeyValue { mod_revision: 1234, ..Default::default() };
        let conflict = page(false, "mine", 1234, Some(Refusal::Changed(Some(&current))));
        assert!(conflict.contains("Revision 1,234 has another value") && conflict.contains("\nmine</textarea>"));
        let taken = page(false, "mine", 1234, Some(Refusal::Exists(&current)));
        assert!(taken.contains("this key exists already") && !taken.contains("meanwhile"));
        // The key can be corrected.
        let refused = page(true, "mine", 0, Some(Refusal::Error("permission denied")));
        assert!(refused.contains("permission denied") && refused.contains("name=\"key\""));
    }
}
