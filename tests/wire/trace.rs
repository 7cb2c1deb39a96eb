//! Reading the trace context and the id of a request.

use switchboard_wire::trace::Trace;

const IDS: &str = "5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174";

fn parent(values: &[&str]) -> Option<String> {
    Trace::read(None, values.iter().copied(), ["a=1"])?
        .parent()
        .map(str::to_owned)
}

fn state(values: &[&str]) -> Option<String> {
    let parent = format!("00-{IDS}-01");
    Trace::read(None, [&*parent], values.iter().copied())
        .unwrap()
        .state()
        .map(str::to_owned)
}

#[test]
fn version_00_stays_as_it_is_and_later_versions_become_it() {
    for (given, flags) in [
        (format!("00-{IDS}-01"), "01"),
        (format!(" \t00-{IDS}-00 "), "00"),
        (format!("00-{IDS}-03"), "03"),
        (format!("01-{IDS}-09"), "01"),
        (format!("fe-{IDS}-08-more Fields"), "00"),
    ] {
        assert_eq!(
            parent(&[&given]),
            Some(format!("00-{IDS}-{flags}")),
            "{given}"
        );
        let trace = Trace::read(None, [&*given], []).unwrap();
        assert_eq!(
            (trace.trace_id(), trace.is_unsampled()),
            (Some(&IDS[..32]), flags == "00"),
            "{given}"
        );
    }
}

#[test]
fn an_invalid_parent_is_ignored_with_its_state() {
    let good = format!("00-{IDS}-01");
    for bad in [
        String::new(),
        good.to_uppercase(),
        good[1..].to_owned(),
        good.replace('-', "_"),
        format!("{good}-more"),
        format!("{good}, {good}"),
        format!("ff-{IDS}-01"),
        format!("0g-{IDS}-01"),
        format!("00-{IDS}-+1"),
        format!("00-{IDS}-0ä"),
        format!("01-{IDS}-01.more"),
        format!("01-{IDS}-01-more, {good}"),
        format!("01-{IDS}-01-{}", "x".repeat(500)),
        format!("00-{}-{}-01", "0".repeat(32), &IDS[33..]),
        format!("00-{}-{}-01", &IDS[..32], "0".repeat(16)),
    ] {
        assert_eq!(Trace::read(None, [&*bad], ["a=1"]), None, "{bad}");
    }
    assert_eq!(parent(&[&good, &good]), None);
    let trace = Trace::read(Some("r-1"), ["x"], ["a=1"]).unwrap();
    assert_eq!(
        (trace.request_id(), trace.state(), trace.is_unsampled()),
        (Some("r-1"), None, false)
    );
}

#[test]
fn a_state_keeps_its_valid_entries_in_order() {
    assert_eq!(
        state(&["b=1 , 7@x/y= \"2\"", "", ",\ta=3,b=4"]).unwrap(),
        "b=1,7@x/y= \"2\",a=3"
    );
    let long_key = format!("{}=1", "k".repeat(257));
    let long_value = format!("k={}", "v".repeat(257));
    for bad in [
        "",
        "a",
        "a=",
        "=1",
        "A=1",
        "@a=1",
        "a b=1",
        "a=1=2",
        "a=ä",
        "a=1\r\nb: 2",
        &long_key,
        &long_value,
    ] {
        assert_eq!(
            (state(&[bad]), state(&[bad, "z=1"])),
            (None, Some(String::from("z=1"))),
            "{bad}"
        );
    }
}

#[test]
fn a_long_state_loses_whole_entries_and_long_ones_first() {
    let entries = |count: usize, bytes: usize| -> Vec<String> {
        (0..count)
            .map(|n| format!("k{n:02}={}", "v".repeat(bytes - 4)))
            .collect()
    };
    assert_eq!(
        state(&[&entries(40, 5).join(",")]).unwrap(),
        entries(32, 5).join(",")
    );
    let long = format!("long={}", "v".repeat(124));
    let full = entries(9, 56).join(",");
    assert_eq!((full.len(), state(&[&full]).unwrap()), (512, full.clone()));
    assert_eq!(state(&[&long, &entries(10, 56).join(",")]).unwrap(), full);
    assert_eq!(state(&[&long]).unwrap(), long);
}

#[test]
fn a_request_id_is_short_and_visible() {
    for (id, is_valid) in [
        ("r\"1", true),
        ("", false),
        ("a b", false),
        ("ä", false),
        (&"x".repeat(129), false),
    ] {
        assert_eq!(Trace::read(Some(id), [], []).is_some(), is_valid, "{id}");
    }
}
