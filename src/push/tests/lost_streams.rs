//! Pushes that wait for the next stream of a session.

use switchboard_directory::{Attachment, AttachmentCommand};

use super::*;

/// Opens a session whose carrier can't be reached.
fn open_without_carrier(view: &LaggingView) -> Epoch {
    let epoch = view.open("server", None);
    let attachment = Attachment {
        number: 1,
        carrier: "carrier".into(),
        peer: "no address".into(),
        app: None,
        url: None,
    };

    view.apply(Command::Attachment(AttachmentCommand::Attach {
        epoch,
        gateway: "server".into(),
        nonce: "n".into(),
        attachment: Arc::new(attachment),
    }));
    epoch
}

// The clock is real, because a busy loop would keep a paused one from advancing.
#[tokio::test]
async fn a_push_waits_for_a_stream_without_polling_a_stopped_view() {
    let bench = Bench::new();
    let epoch = open_without_carrier(&bench.view);
    bench.view.register(epoch, 1, "a", "web");
    bench.view.catch_up();
    *bench.view.is_stopped.lock().unwrap() = true;

    let pushed = bench.push(to_user("a", "m")).await.unwrap();

    assert_eq!(*bench.view.refused_waits.lock().unwrap(), 1);
    assert_eq!(statuses(&pushed), [(1, TargetStatus::Unreachable)]);
}
