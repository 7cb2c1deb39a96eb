//! Tests of webhooks: timing by a simulated clock, random receivers and leaders, real sockets.

mod absences;
mod posts;
