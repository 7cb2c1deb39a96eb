//! Answers of a client to calls.

use serde::Deserialize;
use serde_json::value::RawValue;
use switchboard_wire::call::CallAnswer;
use switchboard_wire::client::ServerFrame;

use super::json_frames;
use crate::driver::Connection;
use crate::metrics::GatewayMetrics;
use crate::settings::ClientLimits;

/// Size up to which a socket reads an answer that is too large, as a multiple of the limit. A still
/// larger frame closes the socket.
const OVERSIZE_FACTOR: usize = 16;

/// The same in bytes, for high limits.
const OVERSIZE_BYTES_MAX: usize = 32 << 20;

/// Longest id of a call, in bytes. A longer text is not repeated in the refusal.
const ID_BYTES_MAX: usize = 128;

/// Frame `answer`.
#[derive(Debug, Deserialize)]
pub(super) struct AnswerFrame<'a> {
    #[serde(rename = "type", borrow)]
    kind: std::borrow::Cow<'a, str>,
    #[serde(borrow)]
    re: Option<&'a RawValue>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
}

/// Limits of the socket of a known client that takes calls. One large answer then ends only its
/// own call.
pub(super) fn socket_limits(limits: &ClientLimits) -> ClientLimits {
    let frame_bytes_max = limits
        .frame_bytes_max
        .saturating_mul(OVERSIZE_FACTOR)
        .min(OVERSIZE_BYTES_MAX);
    ClientLimits {
        frame_bytes_max,
        ..limits.clone()
    }
}

impl<'a> AnswerFrame<'a> {
    /// Parses a frame; `None` if it is no answer.
    pub(super) fn read(text: &'a str) -> Option<Self> {
        // Every frame passes here, and most need not be parsed twice.
        let may_be_one = text.contains("answer") && text.trim_ascii_start().starts_with('{');
        if !may_be_one {
            return None;
        }

        let frame: Self = serde_json::from_str(text).ok()?;
        (frame.kind == "answer").then_some(frame)
    }

    pub(super) fn answer(&self) -> CallAnswer {
        CallAnswer::of(self.data, self.error)
    }

    /// Ends the call of a frame with this size. Returns the refusal of the frame, if any.
    pub(super) fn take<T>(
        self,
        bytes: usize,
        connection: &mut Connection<'_, T>,
        limits: &ClientLimits,
        metrics: &GatewayMetrics,
    ) -> Option<ServerFrame> {
        let re = self.re.filter(|re| re.get().len() <= ID_BYTES_MAX);
        let Some(id) = re.and_then(|re| serde_json::from_str::<String>(re.get()).ok()) else {
            return Some(json_frames::error(
                None,
                "bad_request",
                "an answer has the \"id\" of its call as \"re\"",
            ));
        };

        let bytes_max = limits.frame_bytes_max;
        let excess = (bytes > bytes_max)
            .then(|| format!("the answer has {bytes} bytes; at most {bytes_max}"));
        // An answer that is too large still ends its call, so that the caller need not wait.
        let answer = match &excess {
            Some(why) => CallAnswer::error("too_large", why, None),
            None => self.answer(),
        };

        let receipt = connection.handle.answer_call(&id, answer);
        if receipt.was_due {
            connection.refund_frame();
        }
        if !receipt.is_taken {
            metrics.stray_answer();
            let why = "no open call has this id: it is answered, cancelled or timed out, or is of another connection";
            return Some(json_frames::error(re, "unknown_call", why));
        }

        let why = excess?;
        metrics.limit_exceeded("frame_bytes_max");
        Some(json_frames::error(re, "too_large", why))
    }
}
