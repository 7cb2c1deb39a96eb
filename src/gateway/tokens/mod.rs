//! Client tokens (JWT): the identity and the rights of a client, signed by the owner of a key.
//!
//! - [`Verifier`] checks a token and reads its claims into a [`Grant`]; [`TokenError`] is the
//!   reason for a refusal
//! - [`KeySet`] has the keys that check tokens; [`JwksSource`] is the source of a set that changes
//! - [`Minter`] creates tokens
//!
//! Invariants:
//! - A key is used only with the algorithms of its own kind, so a public key is never accepted as a
//!   secret.
//! - No error, log line or metric contains a token or a part of one.
//! - A missing key set is reported differently from an invalid token.

mod claims;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod fuzz;
mod jwks;
mod keys;
mod mint;
mod signatures;
#[cfg(test)]
pub(crate) mod tests;
mod verifier;

pub use claims::{Grant, TokenRights};
pub use jwks::{JwksError, JwksLocation, JwksSource};
pub use keys::{KeyError, KeySet, Secret};
pub use mint::{MintError, Minter};
pub use verifier::{
    ANY_AUDIENCE, Settings, TOKEN_BYTES_MAX, TOKEN_LIFE_MS_MAX, TokenError, Verifier,
};
