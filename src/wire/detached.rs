//! Queries about the detached clients of a gateway. A sender needs them when it has not seen every
//! connection end, or could not reach the gateway with a push.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Revision};

use super::peer::{FRAME_BYTES_MAX, Who};

/// Size of a [`UserFilter`] for each user. With [`PROBES`], one in 1,700 other users passes it.
const BYTES_PER_USER: usize = 2;

/// Bits that each user sets in a filter.
const PROBES: u64 = 8;

/// Query about detached clients, which includes those that have resumed within the resume window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetachedAsk {
    /// Asks for the filter of their users.
    Users,
    /// Asks for those of one user, or for that of one connection.
    Of(Who),
    /// Reports pushes that did not reach the gateway.
    Missed(Vec<MissedPush>),
    /// Reports ends that take the memberships of detached clients along.
    Ended(Vec<ExplicitEnd>),
}

/// Answer to a [`DetachedAsk`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DetachedAnswer {
    /// To `Users`.
    Users(UserFilter),
    /// To `Of`: the user and the former connections, if there are any.
    Of(Option<(Arc<str>, Vec<ConnectionId>)>),
    /// To `Missed` and `Ended`.
    Noted,
}

/// Push that detached clients may have missed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedPush {
    /// User or connection that the push was for.
    pub who: Who,
    /// Devices that the push was for; empty: all.
    pub devices: Vec<Arc<str>>,
    /// Revision at which the push was resolved. It has not reached later connections.
    pub resolved: Revision,
}

/// End that a client or a service has asked for. Clients that only wait for their resume stay no
/// members beyond it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplicitEnd {
    /// User or connection that has ended.
    pub who: Who,
    /// Devices that have ended; empty: all.
    pub devices: Vec<Arc<str>>,
    /// Connections that stay.
    pub except: Vec<ConnectionId>,
    /// Stored names of the topics that were left; empty: all.
    pub topics: Vec<Arc<str>>,
    /// Revision that the directory had reached at the end. Clients with a later grant stay members,
    /// however late the report arrives.
    pub revision: Revision,
}

impl ExplicitEnd {
    /// End of all devices in all topics.
    pub fn of(who: Who, revision: Revision) -> Self {
        Self {
            who,
            devices: Vec::new(),
            except: Vec::new(),
            topics: Vec::new(),
            revision,
        }
    }
}

/// Bloom filter of users: it contains all that it was made of, and few others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserFilter(Vec<u8>);

impl UserFilter {
    /// Hash of a user: FNV-1a with the finalizer of SplitMix64. It is part of the protocol.
    pub fn hash(user: &str) -> u64 {
        let fnv = user.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });

        let mixed = (fnv ^ (fnv >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Makes the filter of the users with these hashes. It fits into a frame.
    pub fn of(hashes: &[u64]) -> Self {
        let bytes = (hashes.len() * BYTES_PER_USER)
            .next_multiple_of(64)
            .min(FRAME_BYTES_MAX / 2);

        let mut filter = vec![0; bytes];
        for (byte, mask) in hashes.iter().flat_map(|hash| bits(*hash, bytes)) {
            filter[byte] |= mask;
        }
        Self(filter)
    }

    /// Size of the filter, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Whether the filter contains no user.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the filter may contain the user with this hash.
    pub fn may_contain(&self, hash: u64) -> bool {
        !self.is_empty() && bits(hash, self.0.len()).all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}

/// Bytes and masks of a user's bits in a filter of this size.
fn bits(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..PROBES).map(move |probe| {
        // Double hashing: the low half is the start, and the high half the step, which is never 0.
        let bit = ((hash & 0xffff_ffff) + probe * (hash >> 32 | 1)) % (bytes as u64 * 8);
        ((bit / 8) as usize, 1 << (bit % 8))
    })
}
