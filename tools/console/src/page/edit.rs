//! The form that creates or changes a key.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

use super::components::{breadcrumbs, note};
use crate::html::{Html, html};
use crate::link::Link;
use crate::read::listing::parent_dir;
use crate::text;

/// A value that isn't saved yet.
pub(crate) struct Draft<'a> {
    /// The key, or a prefilled prefix if `is_new`.
    pub key: &'a Bytes,
    /// Whether the user still has to type the key.
    pub is_new: bool,
    pub value: &'a str,
    /// The key's expected mod revision, or 0 for a new key.
    pub expected: i64,
    /// Why the draft wasn't saved.
    pub save_error: Option<SaveError<'a>>,
}

pub(crate) enum SaveError<'a> {
    /// The key was modified or deleted after the user opened the form.
    Changed(Option<&'a KeyValue>),
    /// The key to create already exists.
    Exists(&'a KeyValue),
    Error(&'a str),
    /// There was no response, so the value may have been saved.
    Uncertain(&'a str),
}

pub(crate) fn edit(draft: &Draft<'_>) -> Html {
    let title = if draft.is_new { html!("<h1>New key</h1>") } else { breadcrumbs(draft.key) };
    let back = match (draft.is_new, draft.expected) {
        (false, 1..) => Link::to("key").with("key", draft.key),
        _ => Link::to("keys").with("prefix", parent_dir(draft.key)),
    };
    let name = draft.is_new.then(|| {
        html!(
            "<label>Key<input class=\"mono\" name=\"key\" value=\"{}\" required autocomplete=\"off\" \
             spellcheck=\"false\" data-first></label>",
            text::as_input(draft.key)
        )
    });
    let mut target = Link::to("edit").with("expected", draft.expected.to_string());
    if !draft.is_new {
        target = target.with("key", draft.key);
    }
    // Browsers drop a newline directly after `<textarea>`, so add one to preserve the value's own leading newline.
    html!(
        "<div class=\"head\"><div>{}</div></div>{}<form class=\"form\" method=\"post\" action=\"{}\">{}<label>\
         Value<textarea name=\"value\" spellcheck=\"false\" data-first>\n{}</textarea></label><p class=\"muted\">{}</p>\
         <div class=\"row\"><button class=\"primary\">Save</button><a class=\"button\" href=\"{}\">Cancel</a></div>\
         </form>",
        title,
        draft.save_error.as_ref().map(|save_error| explain(save_error, draft)),
        target,
        name,
        draft.value,
        precondition_hint(draft),
        back
    )
}

fn precondition_hint(draft: &Draft<'_>) -> String {
    match draft.expected {
        0 => "It is saved only if the key doesn't exist.".to_owned(),
        revision => format!(
            "It is saved only if the key's mod revision is still {}. A lease stays attached.",
            text::grouped(revision)
        ),
    }
}

/// Renders the notice for a value that can't be edited, because a text area would corrupt it.
pub(crate) fn not_editable(key: &Bytes) -> Html {
    html!(
        "<div class=\"head\"><div>{}</div></div>{}<div class=\"row\"><a class=\"button\" href=\"{}\">Show the key</a>\
         </div>",
        breadcrumbs(key),
        note("warn", "This value isn't plain text", "Write it with etcdctl put, which takes any bytes."),
        Link::to("key").with("key", key)
    )
}

fn explain(save_error: &SaveError<'_>, draft: &Draft<'_>) -> Html {
    let other = |title: &str, current: &KeyValue| {
        html!(
            "<section class=\"note bad\" role=\"status\"><h2>{}</h2><p>Revision {} has a different value. Merge it \
             into yours, then save again to overwrite it.</p><p><a href=\"{}\" target=\"_blank\">Show the other \
             value</a></p></section>",
            title,
            text::grouped(current.mod_revision),
            Link::to("key").with("key", draft.key)
        )
    };
    match save_error {
        SaveError::Error(error) => note("bad", "Not saved", error),
        SaveError::Uncertain(error) => {
            let explanation = format!("{error}. Save again to see whether the key has changed.");
            note("bad", "The value may or may not have been saved", &explanation)
        }
        SaveError::Exists(current) => other("Not saved: this key already exists", current),
        SaveError::Changed(None) => {
            note("bad", "Not saved: the key was deleted concurrently", "Save again to create it with your value.")
        }
        SaveError::Changed(Some(current)) => other("Not saved: the key was modified concurrently", current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(is_new: bool, value: &str, expected: i64, save_error: Option<SaveError<'_>>) -> String {
        edit(&Draft { key: &"/a/b".into(), is_new, value, expected, save_error }).into_string()
    }

    #[test]
    fn editor_escapes_value_and_keeps_leading_newline() {
        let page = page(false, "\n</textarea><b>", 7, None);
        assert!(page.contains("data-first>\n\n&lt;/textarea&gt;&lt;b&gt;</textarea>"), "{page}");
        assert!(page.contains("action=\"edit?expected=7&amp;key=/a/b\""));
    }

    #[test]
    fn editor_prompts_for_new_key_and_explains_conflicts() {
        let new = page(true, "", 0, None);
        assert!(new.contains("name=\"key\" value=\"/a/b\"") && new.contains("href=\"keys?prefix=/a/\""));
        let current = KeyValue { mod_revision: 1234, ..Default::default() };
        let conflict = page(false, "mine", 1234, Some(SaveError::Changed(Some(&current))));
        assert!(conflict.contains("Revision 1,234 has a different value") && conflict.contains("\nmine</textarea>"));
        let taken = page(false, "mine", 1234, Some(SaveError::Exists(&current)));
        assert!(taken.contains("this key already exists") && !taken.contains("concurrently"));
        // After an error, the form still has the key field, so the user can correct the key.
        let refused = page(true, "mine", 0, Some(SaveError::Error("permission denied")));
        assert!(refused.contains("permission denied") && refused.contains("name=\"key\""));
    }
}
