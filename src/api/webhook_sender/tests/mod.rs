//! Tests of the retry queues.

mod model;
mod pauses;
