// Memberships of users in the topics that a member rule covers. The directory learns only of the
// first subscribed socket of a user, and of the last.

package switchboard

import "container/list"

type memberKey struct{ topic, user string }

type userMembership struct {
	memberKey
	// holders has the subscriptions of the user's granted sockets.
	holders map[*membership]struct{}
	state   joinState
	// unsent is the join or the leave that brings state in line with holders.
	unsent *list.Element
	// wasRefused says that a confirmation shows new room below the limit.
	wasRefused bool
}

func (m *membership) key() memberKey { return memberKey{m.topic.name, m.registration.user} }

// isListed reports whether the directory has the user as a member for this subscription.
func (m *membership) isListed() bool {
	u := m.registration.registry.members.byKey[m.key()]
	return u != nil && u.state == joinConfirmed && m.registration.granted
}

// isConfirmed reports whether the directory has all that a subscription waits for.
func (m *membership) isConfirmed() bool {
	if m.topic.state != joinConfirmed {
		return false
	}

	// Rules that are still unknown may cover the topic.
	s := &m.registration.registry.members
	return m.isActive || (!s.isStale && (!s.covers(m.topic.name) || m.isListed()))
}

func (reg *Registration) followRules() {
	for _, m := range reg.memberships {
		m.followRules()
	}
}

// followRules runs after each change of a subscription, of its grant, or of the rules.
func (m *membership) followRules() {
	r := m.registration.registry
	s := &r.members
	if s.version == 0 {
		return
	}

	isCovered := m.err == nil && s.covers(m.topic.name)
	if isCovered && m.registration.granted {
		r.holdMembership(m)
	} else if u := s.byKey[m.key()]; u != nil {
		delete(u.holders, m)
		u.reconcile(r)
	}

	if isCovered && m.isActive && !m.isListed() {
		s.unlisted[m] = struct{}{}
	} else if _, wasUnlisted := s.unlisted[m]; wasUnlisted {
		delete(s.unlisted, m)
		if len(s.unlisted) == 0 {
			// The report is due.
			r.syncSoon()
		}
	}
}

func (r *Registry) holdMembership(m *membership) {
	s := &r.members
	u := s.byKey[m.key()]
	if u == nil {
		u = &userMembership{memberKey: m.key(), holders: map[*membership]struct{}{}}
		s.byKey[m.key()] = u
	}

	// A new subscription needs an answer now.
	if !m.isActive {
		delete(s.refused, u)
	}
	u.holders[m] = struct{}{}
	u.reconcile(r)
}

// reconcile queues the operation that a membership needs.
func (u *userMembership) reconcile(r *Registry) {
	s := &r.members
	_, isRefused := s.refused[u]
	isWanted := len(u.holders) > 0 && !isRefused
	u.unsent = r.session.queueIf(isWanted == (u.state == notJoined), u, u.unsent)

	if len(u.holders) == 0 && u.state == notJoined {
		delete(s.byKey, u.memberKey)
		delete(s.refused, u)
	}
}

// take turns the queued change of a membership into an operation.
func (u *userMembership) take(r *Registry) operation {
	u.unsent = nil
	if len(u.holders) == 0 {
		u.state = notJoined
		u.reconcile(r)
		return operation{Op: "leave_member", Topic: u.topic, User: u.user}
	}

	u.state = joinSent
	return operation{Op: "join_member", Topic: u.topic, User: u.user, member: u}
}

func (u *userMembership) confirm(r *Registry) {
	u.state = joinConfirmed
	for m := range u.holders {
		delete(r.members.unlisted, m)
	}

	if u.wasRefused {
		r.members.retries = sliceOperations
	}
}

// refuse ends the new subscriptions. Active ones stay, and make the lists incomplete.
func (u *userMembership) refuse(r *Registry, cause apiError) {
	u.state = notJoined
	u.wasRefused = true
	r.members.refused[u] = struct{}{}
	r.members.retries = 0
	u.reconcile(r)

	failure := errorf(cause.Code, "topic %q: %s", u.topic, cause.Message)
	for m := range u.holders {
		if m.isActive {
			r.logRarely("member", "the lists of members are incomplete; trying again: %v", failure)
		} else {
			r.logRarely("join", "a join is refused: %v", failure)
			m.end(failure)
		}
	}
}
