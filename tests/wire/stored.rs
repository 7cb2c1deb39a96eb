//! Positions of stored messages as text.

use switchboard_wire::stored::{NotAPosition, Position};

#[test]
fn a_position_is_read_in_any_case_and_between_blanks() {
    let position = Position {
        offset: 1_798_000_000_000_000,
        tag: 7,
    };
    assert_eq!(
        format!(" {position}\r\n").to_uppercase().parse(),
        Ok(position)
    );
}

#[test]
fn a_cut_or_foreign_position_is_refused() {
    for text in [
        "",
        "0",
        "12",
        "6-",
        "-00000007",
        "6-0000007",
        "é-00000007",
        "20000000000000-00000007",
    ] {
        assert_eq!(text.parse::<Position>(), Err(NotAPosition), "{text}");
    }
}
