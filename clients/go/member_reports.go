// Member rules of a session, and the report that the directory has all members under them.

package switchboard

import "time"

const (
	// goimClientsTopic serves the cluster itself, so no rule covers it.
	goimClientsTopic = "goim-clients"

	// Work for each sync after a change of the rules: the subscriptions to visit, and the
	// operations to queue. The other half of a batch is for new sockets.
	sliceVisits     = 5000
	sliceOperations = batchMax / 2

	// memberRetryPause is the time between two attempts while the app is at its limit.
	memberRetryPause = 3 * time.Second
)

// memberRulesNotice is a part of the responses to attach and sync. Topics is nil unless the
// response has the patterns.
type memberRulesNotice struct {
	Version uint64   `json:"version"`
	Topics  []string `json:"topics"`
}

// memberState lasts for one session. Its zero value has no rules.
type memberState struct {
	version  uint64
	patterns []pattern
	// isStale says that the latest response has named later rules.
	isStale bool
	// unvisited has the sockets whose subscriptions may still follow earlier rules.
	unvisited []*Registration

	byKey map[memberKey]*userMembership
	// unlisted has the active, covered subscriptions that the directory's lists lack.
	unlisted map[*membership]struct{}
	// refused has the memberships that wait for another attempt. retries of them are due.
	refused    map[*userMembership]struct{}
	retries    int
	retryTimer *timer

	// reported is the version of the latest queued report.
	reported uint64
}

// memberReport is a version of the rules to report.
type memberReport uint64

func (report memberReport) operation() operation {
	return operation{Op: "members_reported", Version: &report}
}

func (s *memberState) covers(topic string) bool {
	for _, one := range s.patterns {
		if one.matches(topic) {
			return topic != goimClientsTopic
		}
	}
	return false
}

// needsSync reports whether the next sync is due even without changes.
func (s *memberState) needsSync() bool { return s.isStale || len(s.unvisited) > 0 }

// noteMemberRules adopts only later rules, because a new carrier may lag.
func (r *Registry) noteMemberRules(rules memberRulesNotice) {
	s := &r.members
	isLater := rules.Version > s.version
	s.isStale = isLater && rules.Topics == nil
	if !isLater || s.isStale {
		return
	}

	if s.version == 0 {
		s.byKey = map[memberKey]*userMembership{}
		s.unlisted = map[*membership]struct{}{}
		s.refused = map[*userMembership]struct{}{}
	}

	s.version = rules.Version
	s.patterns = nil
	for _, text := range rules.Topics {
		s.patterns = append(s.patterns, parsePattern(text))
	}

	s.unvisited = make([]*Registration, 0, len(r.registrations))
	for _, reg := range r.registrations {
		s.unvisited = append(s.unvisited, reg)
	}
}

// advanceMembers queues one slice of the outstanding work.
func (r *Registry) advanceMembers() {
	r.visitSockets()
	r.reportMembers()
	r.retryMembers()
}

func (r *Registry) visitSockets() {
	s := &r.members
	unsent := &r.session.unsent
	unsentMax := unsent.Len() + sliceOperations

	for visits := 0; len(s.unvisited) > 0 && visits < sliceVisits && unsent.Len() < unsentMax; {
		reg := s.unvisited[0]
		s.unvisited = s.unvisited[1:]
		reg.followRules()
		visits += 1 + len(reg.memberships)
	}

	// An empty slice would keep closed sockets in memory.
	if len(s.unvisited) == 0 {
		s.unvisited = nil
	}
}

// reportMembers does not wait for new subscriptions, whose own confirmation waits for the
// directory. So a busy server reports, too.
func (r *Registry) reportMembers() {
	s := &r.members
	version := s.reported
	if len(s.refused) > 0 {
		version = 0
	} else if len(s.unvisited) == 0 && len(s.unlisted) == 0 {
		version = s.version
	}

	if version != s.reported {
		s.reported = version
		r.session.unsent.PushBack(memberReport(version))
	}
}

func (r *Registry) retryMembers() {
	s := &r.members
	for u := range s.refused {
		if s.retries == 0 {
			break
		}
		s.retries--
		delete(s.refused, u)
		u.reconcile(r)
	}
	s.retries = 0

	if len(s.refused) > 0 && !s.retryTimer.isRunning() {
		s.retryTimer = r.after(memberRetryPause, func() {
			s.retries = 1
			r.retryMembers()
			r.syncChanges()
		})
	}
}
