//! Frame of every page, and the only function that escapes text.

use std::fmt::Write;

use crate::verdict::Verdict;

/// Common style of all pages, embedded because they must work without a network.
const STYLE: &str = include_str!("page.css");

/// Escapes text for HTML and SVG, between tags and in attributes. Control characters are not
/// allowed in either format, so the replacement character takes their place.
pub(super) fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            '\'' => safe.push_str("&#39;"),
            '\n' | '\t' => safe.push(c),
            c if c.is_control() => safe.push('\u{fffd}'),
            c => safe.push(c),
        }
    }
    safe
}

/// Cuts a text after `most` characters, and marks the cut.
pub(super) fn cut(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Renders a page around an HTML body.
pub(super) fn page(title: &str, body: &str) -> String {
    let title = escape(title);
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n<body>\n{body}</body>\n</html>\n"
    )
}

/// Renders a table of HTML cells.
pub(super) fn table(heads: &[&str], rows: &[Vec<String>]) -> String {
    let mut html = String::from("<table>\n<tr>");
    let mut put = |text: std::fmt::Arguments<'_>| {
        html.write_fmt(text)
            .expect("writing to a string can't fail")
    };
    for head in heads.iter() {
        put(format_args!("<th>{}</th>", escape(head)));
    }
    for row in rows {
        put(format_args!("</tr>\n<tr>"));
        for cell in row.iter() {
            put(format_args!("<td>{cell}</td>"));
        }
    }
    put(format_args!("</tr>\n</table>\n"));
    html
}

/// Name of a verdict.
pub(super) fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Unknown => "unknown",
        Verdict::Invalid => "invalid",
    }
}

/// Renders a verdict in its colour.
pub(super) fn badge(verdict: Verdict) -> String {
    let word = word(verdict);
    format!("<span class=\"badge {word}\">{word}</span>")
}

/// Formats a number with commas between thousands.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut grouped = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_of_a_text_is_taken_for_markup() {
        assert_eq!(
            escape("<a href='x' title=\"&\">\u{1b}"),
            "&lt;a href=&#39;x&#39; title=&quot;&amp;&quot;&gt;\u{fffd}"
        );
        assert_eq!(cut("größe", 3), "grö…");
        assert_eq!(cut("größe", 5), "größe");
        assert_eq!(
            [grouped(7), grouped(1_234), grouped(1_234_567)],
            ["7", "1,234", "1,234,567"]
        );
    }
}
