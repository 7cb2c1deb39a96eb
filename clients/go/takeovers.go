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
func (g *Registration) isTakeover() bool { return g.options.Policy == NewestWins && g.since == 0 }

func (g *Registration) isLateTakeover() bool {
	return g.isTakeover() && time.Since(g.arrived) > takeoverTime
}

// awaitsAnswer reports whether the registration has to wait for the next response.
func (g *Registration) awaitsAnswer() bool {
	return g.isTakeover() && g.arrived.After(g.registry.session.answered)
}

// withoutLateTakeovers returns a copy of a batch, in which late takeovers displace nobody.
func withoutLateTakeovers(batch []operation) []operation {
	operations := append([]operation{}, batch...)
	for index, op := range operations {
		if g := op.registration; g != nil && g.isLateTakeover() {
			options := g.options
			options.Policy = OldestWins
			operations[index].RegisterOptions = &options
		}
	}
	return operations
}

// rivals has the sockets of this process by user. Their order is certain, however late they are.
type rivals map[string][]*Registration

func (r *Registry) rivals() rivals {
	byUser := rivals{}
	for _, g := range r.registrations {
		byUser[g.user] = append(byUser[g.user], g)
	}
	return byUser
}

// supersede closes the earlier sockets whose place a socket takes, and returns the operations that
// unregister them.
func (byUser rivals) supersede(g *Registration) (operations []operation) {
	for _, other := range byUser[g.user] {
		isSamePlace := g.options.Per != PerDevice || other.options.Device == g.options.Device
		if other.err != nil || other.serial >= g.serial || !isSamePlace {
			continue
		}

		// The place has to be free before the registration, so the departure leaves the queue's end.
		other.evict(ErrClosed, closeSuperseded, "")
		unsent := &g.registry.session.unsent
		unsent.Remove(unsent.Back())
		operations = append(operations, departure(other.serial).operation())
	}
	return operations
}
