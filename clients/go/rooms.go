// Watches on the members of rooms. The carrier decides what a watch gets. This process keeps only
// the latest mark of each, with which the next carrier continues.

package switchboard

import (
	"context"
	"encoding/json"
)

// MemberEvent is an arrival or a departure in a room.
type MemberEvent struct {
	// Type is [EventMemberJoined] or [EventMemberLeft].
	Type  EventType `json:"type"`
	Topic string    `json:"topic"`
	User  string    `json:"user"`

	_ namedFields
}

// MemberListener is a [Client] that joins rooms with [Registration.JoinWithMembers].
type MemberListener interface {
	// Member tells the client of an arrival or a departure.
	Member(event MemberEvent)
}

type roomState struct {
	byNumber   map[uint64]*roomWatch
	lastNumber uint64
}

type roomWatch struct {
	membership *membership
	earlier    func(users []string)
	listed     *PendingJoin
	// number is that of its latest request. mark is empty until its list.
	number uint64
	mark   string
}

type watchRequest struct {
	Watch uint64 `json:"watch"`
	Topic string `json:"topic"`
	User  string `json:"user"`
	Mark  string `json:"mark,omitempty"`
}

// memberNotice is the body of a member frame.
type memberNotice struct {
	Watches []uint64  `json:"watches"`
	Users   []string  `json:"users"`
	Later   []string  `json:"later"`
	Type    EventType `json:"type"`
	User    string    `json:"user"`
	UpTo    uint64    `json:"up_to"`
	Mark    string    `json:"mark"`
	Error   *apiError `json:"error"`
}

// roomNotice is a job that counts only while its watch is that of the subscription.
type roomNotice struct {
	notice
	watch *roomWatch
}

func (n roomNotice) begin() bool { return n.watch.membership.watch == n.watch }

// JoinWithMembers is like [Registration.Join], for a topic with a [MemberRule]. It calls earlier
// with the members that came before this user, the oldest first. That call runs in the write queue
// of the socket, before the events of a [MemberListener] that continue the list, and perhaps after
// JoinWithMembers has returned. After [Client.Missed], join again.
//
// The cluster refuses a room without a member rule, or with more than 1,000 members. The error is
// [ErrLeft] also if a later call for this topic replaces this one.
func (reg *Registration) JoinWithMembers(ctx context.Context, topic string, earlier func(users []string)) error {
	r := reg.registry
	r.mu.Lock()
	wasSubscribed := reg.memberships[topic] != nil
	r.mu.Unlock()

	if err := reg.Join(ctx, topic); err != nil {
		return err
	}

	err := reg.watchRoom(topic, earlier).Wait(ctx)
	if _, isRefused := err.(*Error); isRefused && ctx.Err() == nil && !wasSubscribed {
		reg.Leave(topic)
	}
	return err
}

// watchRoom begins a watch for a subscription, in place of its former one.
func (reg *Registration) watchRoom(topic string, earlier func(users []string)) *PendingJoin {
	r := reg.registry
	r.mu.Lock()
	defer r.mu.Unlock()

	listed := &PendingJoin{done: make(chan struct{})}
	m := reg.memberships[topic]
	if reg.err != nil {
		return listed.finish(ErrClosed)
	}
	if m == nil {
		return listed.finish(ErrLeft)
	}

	m.unwatch(ErrLeft)
	m.watch = &roomWatch{membership: m, earlier: earlier, listed: listed}
	r.sendWatch(m.watch)
	return listed
}

func (m *membership) unwatch(cause error) {
	w := m.watch
	if w == nil {
		return
	}

	m.watch = nil
	w.listed.finish(cause)
	r := m.registration.registry
	delete(r.rooms.byNumber, w.number)
	if s := r.carrier.current; s.holdsSession() {
		s.send(outgoing{kind: "unwatch", numberName: "watch", number: w.number})
	}
}

// renewWatches continues all watches on a new stream. With their new numbers, no frame of an
// earlier stream finds them.
func (r *Registry) renewWatches() {
	watches := r.rooms.byNumber
	r.rooms.byNumber = nil
	for _, w := range watches {
		r.sendWatch(w)
	}
}

func (r *Registry) sendWatch(w *roomWatch) {
	if r.rooms.byNumber == nil {
		r.rooms.byNumber = map[uint64]*roomWatch{}
	}
	r.rooms.lastNumber++
	number := r.rooms.lastNumber
	w.number = number
	r.rooms.byNumber[number] = w

	s := r.carrier.current
	if !s.holdsSession() {
		return
	}
	m := w.membership
	body := watchRequest{Watch: number, Topic: m.topic.name, User: m.registration.user, Mark: w.mark}
	s.request(outgoing{kind: "watch", body: body}, func(answer response) {
		if answer.status >= 300 {
			r.failWatch(number, answer.failure(false))
		}
	})
}

func (r *Registry) takeMembers(body json.RawMessage) {
	var news memberNotice
	if json.Unmarshal(body, &news) != nil {
		r.logRarely("unreadable", "dropping a member frame whose JSON Go can't read")
		return
	}

	if news.UpTo > 0 {
		for number, w := range r.rooms.byNumber {
			if number <= news.UpTo && w.mark != "" {
				w.mark = news.Mark
			}
		}
	}

	for _, number := range news.Watches {
		if news.Error != nil {
			r.failWatch(number, errorf(news.Error.Code, "%s", news.Error.Message))
		} else if w := r.rooms.byNumber[number]; w != nil {
			w.advance(&news)
		}
	}
}

func (w *roomWatch) advance(news *memberNotice) {
	w.mark = news.Mark
	if users := news.Users; users != nil {
		w.membership.registration.enqueue(roomNotice{func() { w.earlier(users) }, w})
		w.listed.finish(nil)
	}

	for _, user := range news.Later {
		w.tell(EventMemberJoined, user)
	}
	if news.Type != "" {
		w.tell(news.Type, news.User)
	}
}

func (w *roomWatch) tell(change EventType, user string) {
	reg := w.membership.registration
	if listener, ok := reg.client.(MemberListener); ok {
		event := MemberEvent{Type: change, Topic: w.membership.topic.name, User: user}
		reg.enqueue(roomNotice{func() { listener.Member(event) }, w})
	}
}

func (r *Registry) failWatch(number uint64, failure *Error) {
	w := r.rooms.byNumber[number]
	if w == nil {
		return
	}

	delete(r.rooms.byNumber, number)
	if w.mark == "" {
		w.listed.finish(failure)
	} else {
		w.membership.registration.tellMissed()
	}
}
