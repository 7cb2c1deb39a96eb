//! Bodies of the HTTP API, and its streams of lines.

use switchboard_wire::http::{StateHash, cluster_id, hex};
use switchboard_wire::lines::append_json;

#[test]
fn a_metric_shows_as_much_of_a_hash_as_it_can_exactly() {
    let sha256 = hex(&[0xff; 32]);
    let hash = StateHash {
        revision: 1,
        sha256,
        connections: 0,
        sessions: 0,
        invariants: None,
    };
    assert_eq!(hash.metric(), (1 << 52) - 1);
    assert_eq!(cluster_id(0xab), "00000000000000ab");
}

#[test]
fn only_line_separators_become_escapes() {
    let text = "\u{2028}\u{2029}Å…\\\u{85}\u{2027}¨\u{2028}";
    let mut bytes = Vec::new();
    append_json(&mut bytes, &serde_json::to_vec(text).unwrap());
    assert_eq!(
        String::from_utf8_lossy(&bytes),
        "\"\\u2028\\u2029Å…\\\\\\u0085\u{2027}¨\\u2028\""
    );
    assert_eq!(serde_json::from_slice::<String>(&bytes).unwrap(), text);
}
