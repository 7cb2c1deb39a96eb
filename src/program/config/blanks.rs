//! Blanks that come with text from web pages and word processors: no-break spaces, spaces of other
//! widths, and characters without a width.

/// Whether a character is a blank outside of ASCII.
pub(crate) fn is_unusual(c: char) -> bool {
    (c.is_whitespace() && !c.is_ascii()) || has_no_width(c)
}

/// Whether a character is a blank of any kind.
pub(super) fn is_blank(c: char) -> bool {
    c.is_whitespace() || has_no_width(c)
}

fn has_no_width(c: char) -> bool {
    matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Text as it looks, with ordinary spaces.
pub(crate) fn plain(text: &str) -> String {
    text.replace(has_no_width, "").replace(is_unusual, " ")
}

/// TOML or JSON with ordinary spaces between its tokens. Strings and comments stay unchanged, and
/// each token keeps its offset in bytes.
pub(crate) fn plain_between_tokens(document: &str) -> String {
    let mut plain = String::with_capacity(document.len());
    let mut rest = document;

    while let Some(first) = rest.chars().next() {
        let length = match first {
            '#' => rest.find('\n').unwrap_or(rest.len()),
            '"' | '\'' => string_length(rest),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);

        if is_unusual(first) {
            plain.push_str(&" ".repeat(length));
        } else {
            plain.push_str(token);
        }
        rest = after;
    }
    plain
}

/// Length of the string at the start of a text, in bytes and with its quotation marks.
fn string_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let quote = bytes[0];
    let marks = if bytes.starts_with(&[quote; 3]) { 3 } else { 1 };

    let mut at = marks;
    while let Some(&byte) = bytes.get(at) {
        // A string of several lines may have quotation marks right before its closing ones.
        let run = bytes[at..]
            .iter()
            .take_while(|byte| **byte == quote)
            .count();
        if run >= marks {
            return at + run;
        }

        let is_escape = quote == b'"' && byte == b'\\';
        at += if is_escape { 2 } else { 1 };
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blanks_between_tokens_change() {
        // `~` is a no-break space that stays, and `_` one that becomes spaces.
        for document in [
            "a_=_'~'_# it's~\n_b = 1",
            r#"a = ["\"~",_"\\",_'\',_"",_"\é~"]"#,
            "a = '''~'\n~''''_\nb_= \"#~\"_",
            "a_= \"~\\",
        ] {
            let pasted = document.replace(['~', '_'], "\u{a0}");
            let expected = document.replace('~', "\u{a0}").replace('_', "  ");
            assert_eq!(plain_between_tokens(&pasted), expected);
        }
    }
}
