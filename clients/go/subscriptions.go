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
func (r *Registry) subscribeForService(q *query, from responder) {
	results := make([]status, len(q.Connections))
	var waiting []*Registration
	// One open result stands for this function, so that the query does not end before the loop.
	open := 1
	isLate := false

	expiry := r.after(orDefault(fromMillis(q.TimeoutMs), defaultWriteTimeout), func() {
		isLate = true
		for _, reg := range waiting {
			reg.wake()
		}
		r.syncChanges()
	})

	settled := func() {
		open--
		if open == 0 {
			expiry.stop()
			from.answer(subscriptionResults{results, r.session.revision})
		}
	}

	for index, id := range q.Connections {
		result := &results[index]
		reg := r.find(id)
		if reg == nil {
			*result = statusGone
			continue
		}

		s := reg.beginSubscription(q.Topics)
		open++
		waiting = append(waiting, reg)
		reg.await(func() bool {
			*result = s.settle(isLate)
			if *result != "" {
				settled()
			}
			return *result != ""
		})
	}

	settled()
	r.syncChanges()
}

func (reg *Registration) beginSubscription(topics []string) subscription {
	s := subscription{registration: reg}
	for _, name := range topics {
		m := reg.subscribe(name)
		m.requests++
		s.memberships = append(s.memberships, m)
	}
	return s
}

// settle ends the request and returns its result, or returns "" while the request waits.
func (s subscription) settle(isLate bool) status {
	isConfirmed := true
	hasFailed := false
	for _, m := range s.memberships {
		isConfirmed = isConfirmed && m.isConfirmed()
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
		m.requests--
		if m.requests == 0 && !m.isActive && m.join == nil {
			m.end(ErrLeft)
		}
	}
	s.registration.registry.syncSoon()
}

func (s subscription) activate() {
	var added []string
	for _, m := range s.memberships {
		m.requests--
		if !m.isActive {
			m.isActive = true
			m.followRules()
			added = append(added, m.topic.name)
		}
	}
	s.registration.tellSubscriptions(added, true)
}

func (r *Registry) unsubscribeForService(q *query, from responder) {
	results := make([]status, len(q.Connections))
	for index, id := range q.Connections {
		reg := r.find(id)
		if reg == nil {
			results[index] = statusGone
			continue
		}

		var removed []string
		for _, name := range q.Topics {
			if m := reg.memberships[name]; m != nil {
				m.end(ErrLeft)
				removed = append(removed, name)
			}
		}

		reg.tellSubscriptions(removed, false)
		reg.wake()
		results[index] = statusDone
	}

	from.answer(subscriptionResults{results, r.session.revision})
	r.syncChanges()
}
