//! Auto-escaping HTML templates, which prevent cross-site scripting (XSS).
//!
//! [`html!`] takes a literal template and escapes every argument that isn't already [`Html`]. Unlike with `maud`,
//! templates are plain HTML, and apostrophes are escaped too.

use std::fmt::{self, Display, Formatter};

/// Builds [`Html`] from a template with `{}` for each argument. `concat!` makes the compiler reject implicit captures
/// such as `{name}`, which would bypass escaping.
macro_rules! html {
    ($template:literal $(, $value:expr)* $(,)?) => {
        $crate::html::Html::from_template(format_args!(
            concat!($template, "") $(, $crate::html::Escaped(&$value))*
        ))
    };
}
pub(crate) use html;

/// An HTML fragment in which all data is escaped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Html(String);

impl Html {
    /// Fills in a template of [`html!`], which wraps each value in [`Escaped`].
    pub(crate) fn from_template(template: fmt::Arguments<'_>) -> Self {
        Self(fmt::format(template))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn into_string(self) -> String {
        self.0
    }

    /// Wraps the fragment in a `<div>` with this CSS class.
    pub(crate) fn wrap_in_div(self, class: &'static str) -> Self {
        html!("<div class=\"{}\">{}</div>", class, self)
    }
}

impl FromIterator<Html> for Html {
    fn from_iter<I: IntoIterator<Item = Html>>(pieces: I) -> Self {
        Self(pieces.into_iter().map(|piece| piece.0).collect())
    }
}

/// A value that can be interpolated into a template.
pub(crate) trait ToHtml {
    /// Writes the value as HTML.
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result;
}

/// Displays a value as HTML.
pub(crate) struct Escaped<'a, P: ?Sized>(pub &'a P);

impl<P: ToHtml + ?Sized> Display for Escaped<'_, P> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.write(f)
    }
}

impl ToHtml for Html {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The output is also safe in a quoted attribute.
impl ToHtml for str {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut rest = self;
        while let Some(at) = rest.find(['&', '<', '>', '"', '\'']) {
            let (before, special) = rest.split_at(at);
            f.write_str(before)?;
            f.write_str(match special.as_bytes().first() {
                Some(b'&') => "&amp;",
                Some(b'<') => "&lt;",
                Some(b'>') => "&gt;",
                Some(b'"') => "&quot;",
                _ => "&#39;",
            })?;
            rest = &special[1..];
        }
        f.write_str(rest)
    }
}

impl ToHtml for String {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.as_str().write(f)
    }
}

impl<P: ToHtml + ?Sized> ToHtml for &P {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        (**self).write(f)
    }
}

/// `None` renders as an empty string.
impl<P: ToHtml> ToHtml for Option<P> {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.as_ref().map_or(Ok(()), |piece| piece.write(f))
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {
        $(impl ToHtml for $number {
            fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
                Display::fmt(self, f)
            }
        })*
    };
}

numbers!(i64, u64, usize);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_escapes_strings_but_not_html() {
        let name = "</td><script>alert('1 & \"2\"')</script>";
        let cell = html!("<td title=\"{}\">{}</td>", name, name);
        let text = "&lt;/td&gt;&lt;script&gt;alert(&#39;1 &amp; &quot;2&quot;&#39;)&lt;/script&gt;";
        assert_eq!(cell.as_str(), format!("<td title=\"{text}\">{text}</td>"));
        assert_eq!(html!("<tr>{}{}</tr>", cell, None::<Html>).into_string(), format!("<tr>{}</tr>", cell.as_str()));
    }

    #[test]
    fn template_preserves_non_ascii_characters() {
        assert_eq!(html!("{}{}", "é<日本", 7_i64).as_str(), "é&lt;日本7");
    }
}
