//! Pretty-prints JSON without changing its strings and numbers.

/// Indents `json`, which must be valid, with one field or element per line.
pub(super) fn pretty(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let (mut in_string, mut is_escaped) = (false, false);
    let mut chars = json.chars().peekable();
    while let Some(ch) = chars.next() {
        if in_string {
            out.push(ch);
            in_string = is_escaped || ch != '"';
            is_escaped = !is_escaped && ch == '\\';
            continue;
        }
        match ch {
            '{' | '[' => {
                out.push(ch);
                while chars.next_if(char::is_ascii_whitespace).is_some() {}
                if let Some(end) = chars.next_if(|next| matches!(next, '}' | ']')) {
                    out.push(end);
                } else {
                    depth += 1;
                    new_line(&mut out, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                new_line(&mut out, depth);
                out.push(ch);
            }
            ',' => {
                out.push(ch);
                new_line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            _ if ch.is_ascii_whitespace() => {}
            _ => {
                in_string = ch == '"';
                out.push(ch);
            }
        }
    }
    out
}

fn new_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pretty_printing_preserves_strings() {
        let json = r#" { "a\"{,": "x: \\" , "b" : [ ] } "#;
        assert_eq!(pretty(json), "{\n  \"a\\\"{,\": \"x: \\\\\",\n  \"b\": []\n}");
    }
}
