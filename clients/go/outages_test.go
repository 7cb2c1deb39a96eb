// A Registry whose way to the cluster fails.

package switchboard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestChurnInAnOutageLeavesNothingQueued(t *testing.T) {
	s := begin(t)
	way := s.relayTo(s.apis[0])
	on := s.server(RegistrySettings{Settings: patient(way.url)})
	room := unique("room")
	stays := s.connect(on, RegisterOptions{})
	s.cutOff(on, way)
	s.logs(on, "trying again")
	for turn := 0; turn < 300; turn++ {
		passing := must(on.Register("passing", newSocket(""), RegisterOptions{}))
		joins := []*PendingJoin{passing.StartJoin(fmt.Sprint("topic-", turn)), stays.StartJoin(room)}
		passing.Unregister()
		stays.Leave(room)
		s.equal([]bool{isClosed(joins[0].done), isClosed(joins[1].done)}, []bool{true, true})
	}
	on.mu.Lock()
	left := []int{on.session.unsent.Len(), len(on.topics.byName), len(on.waiting), len(on.registrations)}
	on.mu.Unlock()
	s.equal(left, []int{0, 0, 0, 1})

	s.ok(stays.Join(s.ctx, room))
	exclusive := must(on.Register(unique("user"), newSocket(""), RegisterOptions{Policy: NewestWins}))
	brief, cancel := context.WithTimeout(s.ctx, 50*time.Millisecond)
	defer cancel()
	s.equal([]any{exclusive.MayServe(brief), exclusive.Send(Message{})}, []any{false, false})
	way.mend()
	receive(s, stays.missed)
	s.equal(exclusive.MayServe(s.ctx), true)
	s.deliver(s.service, ToTopic(room), Push{Event: "after"})
	s.gets(stays, "after")
	s.logs(on, "recovered")
}

func TestAQueuedWriteDoesNotOutliveTheLease(t *testing.T) {
	s := begin(t)
	way := s.relayTo(s.apis[0])
	on := s.server(RegistrySettings{Settings: patient(way.url), Lease: scaled(3 * time.Second)})
	c := newSocket(unique("user"))
	entered := make(chan Message, 10)
	unblock := make(chan struct{})
	c.before = func(message Message) {
		entered <- message
		<-unblock
	}
	s.register(on, c, c, RegisterOptions{Policy: NewestWins})
	s.eventually("a write begins", func() bool { return c.Send(Message{Event: "begun"}) && len(entered) > 0 })
	s.eventually("a write is queued", func() bool { return c.Send(Message{Event: "queued"}) })
	s.cutOff(on, way)
	s.eventually("the lease is over", func() bool { return !c.Send(Message{Event: "queued"}) })
	close(unblock)
	s.gets(c, "begun")
	s.eventually("the queue is empty", func() bool {
		on.mu.Lock()
		defer on.mu.Unlock()
		return !c.callbacks.running
	})
	s.equal(len(c.messages), 0)
}

func TestOpenPushesAreRepeatedInOrderOnTheNextStream(t *testing.T) {
	s := begin(t)
	receiver := s.connect(s.server(RegistrySettings{}), RegisterOptions{})
	way := s.relayTo(s.apis[0])
	sender := s.server(RegistrySettings{Settings: patient(way.url)})
	s.ok(sender.Ready(s.ctx))
	var pending []*PendingPush
	start := func(count int) {
		for ; count > 0; count-- {
			push := Push{Event: fmt.Sprintf("%03d", len(pending)), Timeout: patience / 2}
			pending = append(pending, sender.StartPush(ToUser(receiver.user), push))
		}
	}
	way.isDeaf.Store(true)
	start(100)
	way.cut()
	start(100)
	way.mend()
	var want []string
	for number, push := range pending {
		if result, _ := push.Wait(s.ctx); result.Outcome == OutcomeDelivered {
			want = append(want, fmt.Sprintf("%03d", number))
		}
	}
	var got []string
	for len(receiver.messages) > 0 {
		// A push that a stalled machine has failed can arrive late, or not at all.
		if event := (<-receiver.messages).Event; contains(want, event) {
			got = append(got, event)
		}
	}
	s.equal(got, want)
	s.equal(len(want) > 0 && want[0] < "100", true)
}

func TestAPushWithoutAResponseIsUnknown(t *testing.T) {
	s := begin(t)
	way := s.relayTo(s.apis[0])
	on := s.server(RegistrySettings{Settings: patient(way.url)})
	var pending *PendingPush
	s.eventually("a push is open on a stream that brings no response", func() bool {
		way.mend()
		s.ok(on.Ready(s.ctx))
		way.isDeaf.Store(true)
		pending = on.StartPush(ToUser("nobody"), Push{})
		on.mu.Lock()
		defer on.mu.Unlock()
		return pending.isOpen
	})
	way.cut()
	ended, cancel := context.WithCancel(s.ctx)
	cancel()
	result, err := pending.Wait(ended)
	s.equal([]any{result.Outcome, errors.Is(err, context.Canceled)}, []any{OutcomeUnknown, true})
}

func TestTheQueueOfPushesIsBounded(t *testing.T) {
	s := begin(t)
	api := s.refusingAPI()
	for accepted, data := range map[int]any{queuedPushesMax: nil, 31: make([]byte, 1<<20)} {
		on := s.server(RegistrySettings{Settings: patient(api)})
		first := on.StartPush(ToAll(), Push{Data: data})
		for count := 1; count < accepted; count++ {
			s.equal(isClosed(on.StartPush(ToAll(), Push{Data: data}).done), false)
		}
		for turn := 0; turn < 3; turn++ {
			result, err := on.Push(s.ctx, ToAll(), Push{Data: data})
			s.fails(err, CodeUnavailable, "full")
			s.equal(result.Outcome, OutcomeUnavailable)
		}
		s.logs(on, "queue is full")
		s.equal(strings.Count(on.log.String(), "queue is full") < 3, true)
		ended, cancel := context.WithCancel(s.ctx)
		cancel()
		s.ok(on.Close(ended))
		result, err := first.Wait(s.ctx)
		s.equal([]any{result.Outcome, errors.Is(err, ErrClosed)}, []any{OutcomeUnavailable, true})
	}
	hurried := s.server(RegistrySettings{Settings: Settings{APIs: []string{api}, Deadline: 50 * time.Millisecond}})
	_, err := hurried.Push(s.ctx, ToAll(), Push{})
	s.fails(err, CodeUnavailable, "no result within")
}

func TestEventsAlternateAlthoughTheirCallbacksPanic(t *testing.T) {
	s := begin(t)
	way := s.relayTo(s.apis[0])
	events := &logBuffer{}
	report := func(event string) {
		fmt.Fprint(events, event)
		panic("broken handler")
	}
	on := s.server(RegistrySettings{
		Settings:          patient(way.url),
		OnClusterLost:     func(error) { report("lost ") },
		OnClusterRegained: func() { report("regained ") },
	})
	s.equal(on.Status(), Status{State: StateConnecting})
	s.connect(on, RegisterOptions{})

	// A stalled machine can add outages.
	reaches := func(state State, unpaired string) {
		s.Helper()
		s.eventually("the events agree with the state "+string(state), func() bool {
			return on.Status().State == state && strings.ReplaceAll(events.String(), "lost regained ", "") == unpaired
		})
	}
	for turn := 0; turn < 2; turn++ {
		way.cut()
		reaches(StateDisconnected, "lost ")
		way.mend()
		reaches(StateConnected, "")
	}

	on.StartPush(ToUser("nobody"), Push{})
	// A stalled machine may leave the session to its lease.
	_ = on.Close(s.ctx)
	last := on.Status()
	s.equal(last, Status{State: StateClosed, Session: on.Session(), Reconnects: last.Reconnects})
}
