//! Scenarios about the timing of leases and loads. Each is a script of faults and requests in a
//! simulated cluster without other users, and the invariants are checked after every step.

mod clients;
mod loads;
mod ownership;
mod resumes;
mod rooms;
mod script;
mod stalls;
mod twins;
