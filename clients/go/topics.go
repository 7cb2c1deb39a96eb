// Topics of the sockets. The directory learns only of the first member of each, and of the last.

package switchboard

import (
	"container/list"
	"context"
	"strings"
)

type topicState struct {
	byName map[string]*topic
	// hasWarnedOfPattern says that the log has its line about a topic with a star.
	hasWarnedOfPattern bool
	// lastVersion counts the changes of all members, so no topic has the same version twice.
	lastVersion uint64
	// watchers wait for the next change of the members of a topic.
	watchers map[string]map[*watcher]struct{}
}

type topic struct {
	name    string
	members map[*membership]struct{}
	version uint64
	state   joinState
	// unsent is the join or the leave that brings state in line with members.
	unsent *list.Element
}

// joinState is what the batches so far have told the directory about a topic or a member.
type joinState int

const (
	notJoined joinState = iota
	joinSent
	joinConfirmed
)

type membership struct {
	registration *Registration
	topic        *topic
	// beganMs is the time of the first request for the membership, by clockNow.
	beganMs uint64
	// join is that of the application, and nil if only a service has subscribed the socket.
	join *PendingJoin
	// requests counts the requests of services that wait for the confirmation.
	requests int
	// isActive says that the application or a service was told of the membership.
	isActive bool
	// isEarly says that it was told in an outage, so the client gets Missed after the confirmation.
	isEarly bool
	// watch is nil unless the application has asked for the members of the topic.
	watch *roomWatch
	// err is the cause of the end, and nil until then.
	err error
}

// PendingJoin is a join that has begun.
type PendingJoin struct {
	done chan struct{}
	err  error
}

// Wait returns the result, as [Registration.Join] does.
func (p *PendingJoin) Wait(ctx context.Context) error {
	if err := waitFor(ctx, p.done); err != nil {
		return err
	}
	return p.err
}

func (p *PendingJoin) finish(err error) *PendingJoin {
	if !isClosed(p.done) {
		p.err = err
		close(p.done)
	}
	return p
}

// Join subscribes the socket to a topic, and waits until every later push to the topic finds the
// socket. Under a [MemberRule] it also waits until the user is a member. In an outage it follows
// the rule of [Registration.MayServe].
//
// The error is [ErrClosed], [ErrLeft], an [*Error] for an invalid or refused topic, or that of the
// context. After the last one the join goes on.
func (reg *Registration) Join(ctx context.Context, topic string) error {
	defer reg.awaitClose(ctx)
	return reg.StartJoin(topic).Wait(ctx)
}

// StartJoin is Join without the wait. Joins that begin together share a request.
func (reg *Registration) StartJoin(topic string) *PendingJoin {
	r := reg.registry
	r.mu.Lock()
	defer r.mu.Unlock()

	join := &PendingJoin{done: make(chan struct{})}
	if failure := checkName("topic", topic, r.topicBytesMax()); failure != nil {
		r.logRarely("join", "a join is refused: %v", failure)
		return join.finish(failure)
	}
	if reg.err != nil {
		return join.finish(ErrClosed)
	}

	if !r.topics.hasWarnedOfPattern && strings.Contains(topic, "*") {
		r.topics.hasWarnedOfPattern = true
		r.logf(Logger.Warn, "the topic %q is no pattern: its subscribers get only the pushes to exactly this name", topic)
	}

	m := reg.subscribe(topic)
	if m.join == nil {
		m.join = join
		reg.await(m.settleJoin)
	}
	r.syncChanges()
	return m.join
}

// Leave ends a subscription at once. It ignores a topic that the socket does not have.
func (reg *Registration) Leave(topic string) {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	if m := reg.memberships[topic]; m != nil {
		m.end(ErrLeft)
		reg.wake()
		reg.registry.syncChanges()
	}
}

// topicBytesMax is that of an app unless there can be none. The cluster knows the app of a key.
func (r *Registry) topicBytesMax() int {
	if r.settings.App == "" && r.settings.Key == "" {
		return nameBytesMax
	}
	return appTopicBytesMax
}

// subscribe returns the membership, which may exist already.
func (reg *Registration) subscribe(name string) *membership {
	if m := reg.memberships[name]; m != nil {
		return m
	}

	r := reg.registry
	t := r.topics.byName[name]
	if t == nil {
		t = &topic{name: name, members: map[*membership]struct{}{}}
		r.topics.byName[name] = t
	}

	if reg.memberships == nil {
		reg.memberships = map[string]*membership{}
	}
	m := &membership{registration: reg, topic: t, beganMs: clockNow()}
	reg.memberships[name] = m
	t.members[m] = struct{}{}
	r.membersChanged(t)
	m.followRules()
	return m
}

// settleJoin is the waiter of a join.
func (m *membership) settleJoin() bool {
	reg := m.registration
	if m.err != nil {
		return true
	}
	if !(m.isConfirmed() || reg.registry.session.isOutage) || !reg.beginServing() {
		return false
	}

	m.isActive = true
	m.isEarly = m.topic.state != joinConfirmed
	m.followRules()
	m.join.finish(nil)
	return true
}

func (m *membership) end(cause error) {
	if m.err != nil {
		return
	}

	m.err = cause
	delete(m.registration.memberships, m.topic.name)
	delete(m.topic.members, m)
	if m.join != nil {
		m.join.finish(cause)
	}
	m.unwatch(cause)
	m.followRules()
	m.registration.registry.membersChanged(m.topic)
}

func (r *Registry) membersChanged(t *topic) {
	r.topics.lastVersion++
	t.version = r.topics.lastVersion
	r.reconcile(t)

	for w := range r.topics.watchers[t.name] {
		r.answerWatcher(w)
	}
}

// reconcile queues the operation that a topic needs. A join and a leave that no batch has taken
// cancel each other.
func (r *Registry) reconcile(t *topic) {
	needsOperation := (len(t.members) > 0) == (t.state == notJoined)
	t.unsent = r.session.queueIf(needsOperation, t, t.unsent)

	if len(t.members) == 0 && t.state == notJoined {
		delete(r.topics.byName, t.name)
	}
}

// take turns the queued change of a topic into an operation.
func (t *topic) take(r *Registry) operation {
	t.unsent = nil
	if len(t.members) == 0 {
		t.state = notJoined
		r.reconcile(t)
		return operation{Op: "leave", Topics: []string{t.name}}
	}

	t.state = joinSent
	return operation{Op: "join", Topics: []string{t.name}, topic: t}
}

// confirmJoin adds the members that may have missed pushes to a set.
func (t *topic) confirmJoin(missed map[*Registration]struct{}) {
	t.state = joinConfirmed
	for m := range t.members {
		if m.isEarly {
			m.isEarly = false
			missed[m.registration] = struct{}{}
		}
	}
}

func (r *Registry) refuseJoin(t *topic, cause apiError) {
	failure := errorf(cause.Code, "topic %q: %s", t.name, cause.Message)
	r.logRarely("join", "a join is refused: %v", failure)

	t.state = notJoined
	r.reconcile(t)
	for m := range t.members {
		m.end(failure)
		if m.isActive {
			m.registration.tellSubscriptions([]string{t.name}, false)
			m.registration.tellMissed()
		}
	}
}

// rejoinTopics queues the joins of a new session. Its registrations follow, and their results tell
// the clients of missed pushes.
func (r *Registry) rejoinTopics() {
	for _, t := range r.topics.byName {
		t.state = notJoined
		t.unsent = nil
		for m := range t.members {
			m.isEarly = false
		}
		r.reconcile(t)
	}
}

// subscriptionNotice is the job that calls SubscriptionListener.SubscriptionsChanged.
type subscriptionNotice struct {
	notice
	registration *Registration
}

func (n subscriptionNotice) begin() bool { return n.registration.err == nil }

func (reg *Registration) tellSubscriptions(topics []string, begins bool) {
	if listener, ok := reg.client.(SubscriptionListener); ok && len(topics) > 0 {
		reg.enqueue(subscriptionNotice{func() { listener.SubscriptionsChanged(topics, begins) }, reg})
	}
}
