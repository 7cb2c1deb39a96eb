//! Golden files of the frames between a process and the embedded store.

use std::path::Path;

use switchboard_test_support::golden::check_messages;
use switchboard_wire::store_copy::{CopyPiece, CopyRequest, CopyState};
use switchboard_wire::store_link::{
    Checkpoint, FirstAppend, StoreOperation, StoreOutcome, StoreRequest, StoreResponse,
};
use switchboard_wire::stored::{Append, Entry, Link, Page, Position, ReadFrom, StoreError, Usage};
use switchboard_wire::survey::{StreamSize, Survey, SurveyQuery};

use crate::suite::{keyed, message, request, stream};

#[test]
fn golden_frames_of_reads_and_deletions() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let room = stream("room");
    let checkpoint = Checkpoint {
        incarnation: u64::MAX,
        commit: 300,
    };
    let operations = [
        StoreOperation::Check,
        StoreOperation::Read(request(&room, ReadFrom::After(5))),
        StoreOperation::Read(request(&room, ReadFrom::Last(6))),
        StoreOperation::Delete(room),
    ];
    let requests = operations.map(|operation| StoreRequest {
        id: 1,
        seen: Some(checkpoint),
        operation,
    });
    check_messages(&golden.join("store-request-13.hex"), &requests);

    let link = Link {
        position: Position {
            offset: 1 << 50,
            tag: 7,
        },
        previous_tag: 8,
    };
    let entries = vec![Entry {
        link,
        at_ms: 1 << 40,
        body: "a".into(),
    }];
    let results = [
        Ok(StoreOutcome::Checked),
        Ok(StoreOutcome::Appended(vec![
            Ok(link),
            Err(StoreError::KeyReused),
            Err(StoreError::Full("f".into())),
        ])),
        Ok(StoreOutcome::Read(Ok(Page {
            oldest: link.previous(),
            head: link.position,
            entries,
        }))),
        Ok(StoreOutcome::Deleted(3)),
        Err(StoreError::Unavailable("a".into())),
        Err(StoreError::Unknown("b".into())),
    ];
    let responses = results.map(|result| StoreResponse {
        id: 1,
        result: result.map(|outcome| (outcome, checkpoint)),
    });
    check_messages(&golden.join("store-response-13.hex"), &responses);
}

#[test]
fn golden_frames_of_appends_and_surveys() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let append = StoreOperation::Append(vec![Append {
        account: 7,
        ..message(&stream("room"), "a")
    }]);
    let query = StoreOperation::Survey(SurveyQuery {
        prefix: "a:".into(),
        count_max: 3,
        cursor: Some("a:b".into()),
    });
    let sent = [append.clone(), query];
    check_messages(&golden.join("store-shares-14.hex"), &sent);
    let arrived: StoreOperation =
        postcard::from_bytes(&postcard::to_allocvec(&sent[0]).unwrap()).unwrap();
    assert_eq!(arrived, append);

    let with_key = StoreOperation::Append(vec![keyed(&stream("room"), "b", "k", 9)]);
    check_messages(&golden.join("store-keyed-append-14.hex"), &[with_key]);

    let mut survey = Survey {
        next: Some("a:c".into()),
        ..Survey::default()
    };
    survey.add(
        StreamSize {
            key: "a:b".into(),
            messages: 2,
            bytes: 300,
        },
        3,
    );
    check_messages(
        &golden.join("store-survey-14.hex"),
        &[StoreOutcome::Surveyed(survey)],
    );
}

#[test]
fn golden_frames_of_the_usage() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let usage = Usage {
        bytes: 300,
        bytes_max: Some(1 << 30),
        refusal: Some("f".into()),
        full_apps: vec!["a".into()],
    };
    check_messages(
        &golden.join("store-usage-14.hex"),
        &[(StoreOperation::Usage, StoreOutcome::Usage(usage))],
    );
}

#[test]
fn golden_frames_of_moves_and_pauses() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let records = vec![("a".into(), Some("b".into())), ("c".into(), None)];
    let copies = [
        CopyRequest::Report,
        CopyRequest::Begin { id: 7, to: Some(2) },
        CopyRequest::TakeBack { from: 2 },
        CopyRequest::Offer {
            id: 7,
            from: 1,
            bytes: 300,
        },
        CopyRequest::Piece(CopyPiece {
            id: 7,
            number: 3,
            records,
            is_last: true,
        }),
    ];
    let first = StoreOperation::FirstAppend {
        key: "room".into(),
        after: 9,
    };
    let operations = copies.map(StoreOperation::Copy).into_iter().chain([first]);
    let requests: Vec<_> = operations
        .map(|operation| StoreRequest {
            id: 1,
            seen: None,
            operation,
        })
        .collect();
    check_messages(&golden.join("store-move-request-14.hex"), &requests);

    let states = [
        CopyState::Idle,
        CopyState::Running {
            id: 7,
            to: None,
            bytes: 300,
        },
        CopyState::Failed {
            id: 7,
            why: "w".into(),
            is_of_target: true,
        },
        CopyState::Compacted {
            id: 7,
            bytes_before: 5,
            bytes_after: 4,
        },
        CopyState::HandedOver {
            to: 2,
            generation: 3,
        },
    ];
    let firsts = [
        FirstAppend::None,
        FirstAppend::After(Position { offset: 5, tag: 6 }),
        FirstAppend::Unknown,
    ];
    let outcomes = states
        .map(StoreOutcome::Copy)
        .into_iter()
        .chain(firsts.map(StoreOutcome::FirstAppend));
    let results = outcomes.map(|outcome| {
        Ok((
            outcome,
            Checkpoint {
                incarnation: 0,
                commit: 0,
            },
        ))
    });
    let results = results.chain([Err(StoreError::Paused("p".into()))]);
    let responses: Vec<_> = results
        .map(|result| StoreResponse { id: 1, result })
        .collect();
    check_messages(&golden.join("store-move-response-14.hex"), &responses);
}
