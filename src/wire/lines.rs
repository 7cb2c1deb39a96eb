//! JSON in streams that clients read line by line.

/// Characters that JSON allows in strings, and at which Python's `splitlines` ends a line. JSON
/// forbids its other separators there, which are control characters.
const SEPARATORS: [(&[u8], &[u8]); 3] = [
    ("\u{85}".as_bytes(), br"\u0085"),
    ("\u{2028}".as_bytes(), br"\u2028"),
    ("\u{2029}".as_bytes(), br"\u2029"),
];

/// Appends JSON, with escapes in place of Unicode's line separators. The value stays the same.
pub fn append_json(bytes: &mut Vec<u8>, json: &[u8]) {
    if json.is_ascii() {
        bytes.extend_from_slice(json);
        return;
    }

    let mut copied = 0;
    for (at, first) in json.iter().enumerate() {
        // Each separator begins with one of these bytes.
        if !matches!(first, 0xc2 | 0xe2) {
            continue;
        }

        let separator = SEPARATORS
            .iter()
            .find(|(raw, _)| json[at..].starts_with(raw));
        if let Some((raw, escape)) = separator {
            bytes.extend_from_slice(&json[copied..at]);
            bytes.extend_from_slice(escape);
            copied = at + raw.len();
        }
    }
    bytes.extend_from_slice(&json[copied..]);
}
