//! Syntax highlighting for JSON and YAML. It works line by line, so multi-line strings may be coloured wrongly.

use super::Format;
use crate::html::{Html, html};

/// Wraps tokens in spans with CSS classes: `n` for names, `q` for quoted strings, `v` for numbers, booleans and null.
pub(crate) fn highlight(text: &str, format: Format) -> Html {
    match format {
        Format::Text | Format::Hex => html!("{}", text),
        Format::Json | Format::Yaml => text.split_inclusive('\n').map(line).collect(),
    }
}

fn line(line: &str) -> Html {
    let start = line.len() - line.trim_start_matches([' ', '-']).len();
    let (indent, rest) = line.split_at(start);
    match end_of_name(rest) {
        Some(end) => {
            let (name, tail) = rest.split_at(end);
            html!("{}<span class=\"n\">{}</span>:{}", indent, name, value(&tail[1..]))
        }
        // The line has no field name, so highlight it as a value. A leading `-`, whether a YAML list marker or a minus
        // sign, stays uncoloured.
        None => html!("{}{}", indent, value(rest)),
    }
}

/// Returns the position of the colon after a name, if the line begins with one.
fn end_of_name(line: &str) -> Option<usize> {
    let found = line.find(": ").or_else(|| line.trim_end().strip_suffix(':').map(str::len))?;
    let name = &line[..found];
    let is_quoted = name.len() > 1 && name.starts_with('"') && name.ends_with('"');
    (is_quoted || !name.contains([' ', '"', '{'])).then_some(found)
}

fn value(text: &str) -> Html {
    let trimmed = text.trim().trim_end_matches(',');
    let class = if trimmed.starts_with(['"', '\'']) {
        "q"
    } else if matches!(trimmed, "true" | "false" | "null") || trimmed.parse::<f64>().is_ok() {
        "v"
    } else {
        return html!("{}", text);
    };
    let start = text.len() - text.trim_start().len();
    let (before, rest) = text.split_at(start);
    let (inside, tail) = rest.split_at(trimmed.len());
    html!("{}<span class=\"{}\">{}</span>{}", before, class, inside, tail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_highlighted() {
        for (text, highlighted) in [
            ("  \"a\": 1,\n", "  <span class=\"n\">&quot;a&quot;</span>: <span class=\"v\">1</span>,\n"),
            ("- b: 'x'\n", "- <span class=\"n\">b</span>: <span class=\"q\">&#39;x&#39;</span>\n"),
            ("c:\n", "<span class=\"n\">c</span>:\n"),
            ("<i>plain</i> text: here\n", "&lt;i&gt;plain&lt;/i&gt; text: here\n"),
        ] {
            assert_eq!(highlight(text, Format::Yaml).as_str(), highlighted);
        }
        assert_eq!(highlight("a: 1", Format::Text).as_str(), "a: 1");
    }

    #[test]
    fn highlighting_preserves_every_character() {
        for text in ["", "-", ":", ": ", "\"", "\"\": \"", "- - :\n\n", "é: ,", "a:", "a: ,,", " -5,"] {
            let highlighted = highlight(text, Format::Json).into_string();
            let plain: String =
                highlighted.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect();
            assert_eq!(plain.replace("&quot;", "\""), text);
        }
    }
}
