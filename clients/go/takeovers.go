// First registrations with NewestWins, which the directory takes for the newest socket of a user.
//
// A client that gets no answer connects elsewhere, and may leave its first socket open. So a
// registration that is late asks only for a free place. A request can't be recalled from a network
// that holds it up, so a takeover leaves only after the cluster has answered since its arrival.

package switchboard

import "time"

// takeoverTime is the age of a socket up to which its registration may take the place of another
// connection.
const takeoverTime = 2 * time.Second

// isTakeover reports whether the registration would displace other connections.
func (reg *Registration) isTakeover() bool { return reg.options.Policy == NewestWins && reg.since == 0 }

func (reg *Registration) isLateTakeover() bool {
	return reg.isTakeover() && time.Since(reg.arrived) > takeoverTime
}

// awaitsAnswer reports whether the registration has to wait for the next response.
func (reg *Registration) awaitsAnswer() bool {
	return reg.isTakeover() && reg.arrived.After(reg.registry.session.answered)
}

// withoutLateTakeovers returns a copy of a batch, in which late takeovers displace nobody.
func withoutLateTakeovers(batch []operation) []operation {
	operations := append([]operation{}, batch...)
	for index, op := range operations {
		if reg := op.registration; reg != nil && reg.isLateTakeover() {
			options := reg.options
			options.Policy = OldestWins
			operations[index].RegisterOptions = &options
		}
	}
	return operations
}

// socketsByUser has the sockets of this process by user. Their order is certain, however late they
// are.
type socketsByUser map[string][]*Registration

func (r *Registry) socketsByUser() socketsByUser {
	byUser := socketsByUser{}
	for _, reg := range r.registrations {
		byUser[reg.user] = append(byUser[reg.user], reg)
	}
	return byUser
}

// supersede closes the earlier sockets whose place a socket takes, and returns the operations that
// unregister them.
func (byUser socketsByUser) supersede(reg *Registration) (operations []operation) {
	for _, other := range byUser[reg.user] {
		isSamePlace := reg.options.Per != PerDevice || other.options.Device == reg.options.Device
		if other.err != nil || other.serial >= reg.serial || !isSamePlace {
			continue
		}

		// The place has to be free before the registration, so the unregistration moves from the
		// queue into this batch. Only the leaves of the socket are behind it.
		other.evict(ErrClosed, endSuperseded, closeSuperseded, "")
		unsent := &reg.registry.session.unsent
		change := unregistration{other.serial, endSuperseded}
		for place := unsent.Back(); place != nil; place = place.Prev() {
			if place.Value == change {
				unsent.Remove(place)
				break
			}
		}
		operations = append(operations, change.operation())
	}
	return operations
}
