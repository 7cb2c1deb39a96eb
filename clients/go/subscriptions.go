// Subscriptions that a service makes or ends for the sockets.

package switchboard

// statusDone is a result for one connection, besides gone and refused.
const statusDone status = "done"

type subscriptionResults struct {
	Results  []status `json:"results"`
	Revision uint64   `json:"revision"`
}

// subscription is a request of a service for one socket.
type subscription struct {
	registration *Registration
	memberships  []*membership
}

// subscribeForService answers when the directory has confirmed all topics, or at the timeout.
func (r *Registry) subscribeForService(q *query, from origin) {
	results := make([]status, len(q.Connections))
	var waiting []*Registration
	// One open result stands for this function, so that the query does not end before the loop.
	open, isLate := 1, false
	expiry := r.after(orDefault(fromMillis(q.TimeoutMs), defaultWriteTimeout), func() {
		isLate = true
		for _, g := range waiting {
			g.wake()
		}
		r.syncChanges()
	})
	settled := func() {
		if open--; open == 0 {
			expiry.stop()
			from.answer(subscriptionResults{results, r.session.revision})
		}
	}
	for index, id := range q.Connections {
		result, g := &results[index], r.find(id)
		if *result = statusGone; g == nil {
			continue
		}
		s := g.beginSubscription(q.Topics)
		open, waiting = open+1, append(waiting, g)
		g.await(func() bool {
			if *result = s.settle(isLate); *result != "" {
				settled()
			}
			return *result != ""
		})
	}
	settled()
	r.syncChanges()
}

func (g *Registration) beginSubscription(topics []string) subscription {
	s := subscription{registration: g}
	for _, name := range topics {
		m := g.subscribe(name)
		m.requests++
		s.memberships = append(s.memberships, m)
	}
	return s
}

// settle ends the request and returns its result, or returns "" while the request waits.
func (s subscription) settle(isLate bool) status {
	isConfirmed, hasFailed := true, false
	for _, m := range s.memberships {
		isConfirmed = isConfirmed && m.topic.state == joinConfirmed
		hasFailed = hasFailed || m.err != nil
	}
	switch {
	case s.registration.err != nil:
		return statusGone
	case hasFailed || (isLate && !isConfirmed):
		s.withdraw()
		return statusRefused
	case isConfirmed:
		s.activate()
		return statusDone
	}
	return ""
}

// withdraw ends the memberships that nobody else has asked for.
func (s subscription) withdraw() {
	for _, m := range s.memberships {
		if m.requests--; m.requests == 0 && !m.isActive && m.join == nil {
			m.end(ErrLeft)
		}
	}
	s.registration.registry.syncSoon()
}

func (s subscription) activate() {
	var added []string
	for _, m := range s.memberships {
		if m.requests--; !m.isActive {
			m.isActive = true
			added = append(added, m.topic.name)
		}
	}
	s.registration.tellSubscriptions(added, true)
}

func (r *Registry) unsubscribeForService(q *query, from origin) {
	results := make([]status, len(q.Connections))
	for index, id := range q.Connections {
		g := r.find(id)
		if results[index] = statusGone; g == nil {
			continue
		}
		var removed []string
		for _, name := range q.Topics {
			if m := g.memberships[name]; m != nil {
				m.end(ErrLeft)
				removed = append(removed, name)
			}
		}
		g.tellSubscriptions(removed, false)
		g.wake()
		results[index] = statusDone
	}
	from.answer(subscriptionResults{results, r.session.revision})
	r.syncChanges()
}
