//! Positions of stored messages as text.

use switchboard_wire::stored::{Link, NotAPosition, Position};

#[test]
fn a_link_survives_the_id_of_its_message() {
    let link = Link {
        position: Position {
            offset: 1_798_000_000_000_000,
            tag: 7,
        },
        previous_tag: u32::MAX,
    };
    assert_eq!(
        Link::of_message_id(&link.message_id("m-k-00ff")),
        Some(link)
    );
    assert_eq!(Link::of_message_id("m-k-00ff"), None);
    assert_eq!(Link::of_message_id(&link.message_id("m-1@user")), None);
    assert_eq!(
        format!(" {}\r\n", link.position).to_uppercase().parse(),
        Ok(link.position)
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
