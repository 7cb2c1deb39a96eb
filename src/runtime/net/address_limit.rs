//! Limit of connections per address, so that one address can't use up the limit of a listener.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::lock::Lock;

/// Counter of connections by address. An IPv4 address and its IPv6-mapped form are one address.
#[derive(Debug)]
pub struct AddressLimit {
    per_address_max: u32,
    taken: Lock<HashMap<IpAddr, u32>>,
}

/// Permit for one connection. Dropping it releases the permit.
#[derive(Debug)]
pub struct AddressPermit {
    limit: Arc<AddressLimit>,
    address: IpAddr,
}

impl AddressLimit {
    /// Creates a limit that is the same for each address.
    pub fn new(per_address_max: u32) -> Self {
        Self {
            per_address_max,
            taken: Lock::default(),
        }
    }

    /// Takes a permit, unless the address has reached its limit.
    pub fn take(self: &Arc<Self>, address: IpAddr) -> Option<AddressPermit> {
        if !self.add(address) {
            return None;
        }
        Some(AddressPermit {
            limit: Arc::clone(self),
            address,
        })
    }

    /// Counts a connection until [`Self::remove`], for owners whose own permit does both. Returns
    /// `false` if the address has reached its limit.
    pub fn add(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let mut taken = self.taken.lock();
        let count = taken.get(&address).copied().unwrap_or_default();

        let has_room = count < self.per_address_max;
        if has_room {
            taken.insert(address, count + 1);
        }
        has_room
    }

    /// Stops counting a connection that [`Self::add`] has counted.
    pub fn remove(&self, address: IpAddr) {
        let address = address.to_canonical();
        let mut taken = self.taken.lock();
        if let Some(count) = taken.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&address);
            }
        }
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        self.limit.remove(self.address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_an_ipv4_address_share_a_limit() {
        let limit = Arc::new(AddressLimit::new(2));
        let [v4, mapped, other] = ["192.0.2.1", "::ffff:192.0.2.1", "2001:db8::1"]
            .map(|text| text.parse::<IpAddr>().unwrap());
        let first = limit.take(v4).unwrap();
        let second = limit.take(mapped).unwrap();
        assert!(limit.take(v4).is_none() && limit.take(mapped).is_none());
        let third = limit.take(other).unwrap();
        drop(first);
        let fourth = limit.take(mapped).unwrap();
        drop((second, third, fourth));
        assert!(limit.taken.lock().is_empty());
    }
}
