// A Registry and its sockets, beyond what the black-box suite sees.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestInvalidRegistrationsEnterNoBatch(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	for word, options := range map[string]RegisterOptions{
		"Device": {Device: strings.Repeat("d", 129)},
		"Policy": {Policy: "latest"},
		"Per":    {Per: "tab"},
		"object": {Meta: []int{1}},
		"4096":   {Meta: map[string]string{"text": strings.Repeat("x", 4096)}},
	} {
		_, err := on.Register("alice", newSocket(""), options)
		s.fails(err, CodeBadRequest, word)
	}
	s.equal([]any{on.backlog(), on.Session()}, []any{0, ""})
	_, err := NewRegistry(RegistrySettings{Settings: patient(s.apis...), Lease: time.Second})
	s.fails(err, CodeBadRequest, "Lease")
}

func TestARefusedSocketLearnsItsOwner(t *testing.T) {
	s := begin(t)
	home := s.server(RegistrySettings{Name: unique("docs"), URL: "https://docs-1.example.com"})
	owner := s.connect(home, RegisterOptions{Policy: OldestWins})
	rival := newSocket(owner.user)
	registration := must(s.server(RegistrySettings{}).Register(owner.user, rival, RegisterOptions{Policy: OldestWins}))
	s.equal(errors.Is(registration.Join(s.ctx, "room"), ErrClosed), true)
	s.equal(registration.MayServe(s.ctx), false)
	s.equal(receive(s, rival.closes), "4004 conflict")
	s.fails(registration.Err(), "conflict", "")
	s.equal(*registration.Owner(), Owner{
		Connection: owner.Connection(), Gateway: home.Name(), URL: "https://docs-1.example.com",
		Granted: owner.Since(), Live: true,
	})
}

func TestABlockedSocketDelaysNobodyAndIsClosedWhenItsQueueIsFull(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	room := unique("room")
	blocked := newSocket(unique("blocked"))
	entered := make(chan Message, 1)
	blocked.before = func(message Message) {
		entered <- message
		<-s.ctx.Done()
	}
	s.register(on, blocked, blocked, RegisterOptions{}, room)
	quick := s.connect(on, RegisterOptions{}, room)
	s.equal(blocked.Send(Message{Event: "blocks"}), true)
	receive(s, entered)

	s.eventually("a push to the room is partial", func() bool {
		push := Push{Event: "room", Timeout: 3 * time.Second, IdempotencyKey: room}
		result, _ := s.service.Push(s.ctx, ToTopic(room), push)
		return result.Outcome == OutcomePartial
	})
	s.deliver(on, ToUser(quick.user), Push{Event: "direct"})
	s.gets(quick, "room", "direct")

	queued := 0
	large := Message{Binary: make([]byte, 1<<20)}
	for ; blocked.Send(large); queued++ {
	}
	s.equal([]any{queued, receive(s, blocked.closes)}, []any{31, "4130 slow_consumer"})
	s.logs(on, "too slowly")
	s.eventually("its user is offline", func() bool { return !must(s.service.User(s.ctx, blocked.user)).Online })
}

func TestCallbacksCanUseTheRegistryAndPanic(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	c := newSocket(unique("user"))
	other := s.connect(on, RegisterOptions{})
	c.before = func(message Message) {
		if message.Event == "panic" {
			panic("broken handler")
		}
		if c.MayServe(s.ctx) && c.Join(s.ctx, unique("room")) == nil {
			push := Push{Event: "from a callback", IdempotencyKey: c.user}
			for result := (PushResult{}); result.Outcome != OutcomeDelivered && pause(s.ctx, time.Millisecond); {
				result, _ = on.Push(s.ctx, ToUser(other.user), push)
			}
		}
	}
	s.register(on, c, c, RegisterOptions{})
	c.Send(Message{Event: "panic"})
	s.deliver(on, ToUser(c.user), Push{Event: "calm"})
	s.gets(c, "calm")
	s.gets(other, "from a callback")
	s.logs(on, "broken handler")
}

// asker acknowledges each message with its event.
type asker struct{ *socket }

func (asker) Ask(_ context.Context, message Message, acked func(reply any)) error {
	go acked(message.Event)
	return nil
}

func TestAcknowledgementsOfClients(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	room := unique("room")
	c := asker{newSocket(unique("user"))}
	s.register(on, c.socket, c, RegisterOptions{}, room)
	receipt := s.deliver(on, ToUser(c.user), Push{Event: "ping", Ack: AckClient}).Results[0]
	s.equal([]any{receipt.Status, string(receipt.Reply)}, []any{"acked", `"ping"`})
	s.equal(s.deliver(on, ToTopic(room), Push{Ack: AckClient}).Delivered, 1)

	plain := s.connect(on, RegisterOptions{})
	s.eventually("a socket without Ask only writes", func() bool {
		result, _ := s.service.Push(s.ctx, ToUser(plain.user), Push{Ack: AckClient})
		return result.Outcome == OutcomeFailed && result.Results[0].Status == "written"
	})
}

type subscriber struct {
	*socket
	changes chan string
}

func (c subscriber) SubscriptionsChanged(topics []string, begins bool) {
	c.changes <- fmt.Sprint(topics, begins)
}

func TestAClientLearnsOfSubscriptionsByServices(t *testing.T) {
	s := begin(t)
	own := unique("own")
	added := unique("added")
	c := subscriber{newSocket(unique("user")), make(chan string, 10)}
	s.register(s.server(RegistrySettings{}), c.socket, c, RegisterOptions{}, own)
	type serviceMethod func(context.Context, string, ...string) (SubscriptionResult, error)
	change := func(method serviceMethod, topics ...string) string {
		s.eventually("the connection is changed", func() bool {
			return must(method(s.ctx, c.user, topics...)).Connections == 1
		})
		return receive(s, c.changes)
	}
	s.equal(change(s.service.Subscribe, own, added), fmt.Sprint([]string{added}, true))
	s.equal(change(s.service.Unsubscribe, own, "other"), fmt.Sprint([]string{own}, false))
}

func TestAClientOfAGatewaySeesSocketsComeAndGo(t *testing.T) {
	s := begin(t)
	gateway, _ := s.ownCluster(s.TempDir())
	on := s.server(RegistrySettings{Settings: patient("http://" + gateway.API)})
	first := s.connect(on, RegisterOptions{Meta: map[string]string{"name": "Alice"}}, "room")
	observer := s.open("ws://"+gateway.Clients+"/ws", "user=observer")
	sees := func(text string) {
		for frame := []byte(nil); !strings.Contains(string(frame), text); {
			var err error
			_, frame, err = observer.ReadMessage()
			s.ok(err)
		}
	}
	sees("welcome")
	s.ok(observer.WriteJSON(map[string]any{"type": "subscribe", "id": 1, "topics": []string{"room"}, "presence": true}))
	sees(`{"name":"Alice"}`)
	s.eventually("the gateway waits for a change", func() bool {
		on.mu.Lock()
		defer on.mu.Unlock()
		return len(on.topics.watchers["room"]) > 0
	})
	sees(s.connect(on, RegisterOptions{}, "room").user)
	first.Leave("room")
	sees(`"leaves":{"` + first.Connection())
}

func TestMoreSocketsThanABatchAndAPageHold(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	room := unique("room")
	var all sync.WaitGroup
	for number := 0; number < 1010; number++ {
		all.Add(1)
		go func(number int) {
			defer all.Done()
			registration := must(on.Register(fmt.Sprint(room, "-", number), &socket{}, RegisterOptions{}))
			if err := registration.Join(s.ctx, room); err != nil {
				s.Error(err)
			}
		}(number)
	}
	all.Wait()
	s.settled(on)
	s.eventually("the topic has all members", func() bool {
		return len(must(s.service.Members(s.ctx, room)).Members) == 1010
	})
}

func TestLargeMetadataOverfillsNoBatchAndNoFrame(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{Settings: patient(s.refusingAPI())})
	options := RegisterOptions{Meta: map[string]string{"text": strings.Repeat("x", 4080)}}
	for number := 0; number < 100; number++ {
		must(on.Register("alice", &socket{}, options)).StartJoin("room")
	}
	on.mu.Lock()
	batch := on.nextRequest()
	members := on.pageOfMembers(&query{Topic: "room", Limit: 100})
	on.mu.Unlock()
	s.equal(len(mustMarshal(batch)) < batchMetaBytesMax+8192, true)

	var result struct{ Body memberPage }
	_, frame := outgoing{kind: "result", numberName: "re", number: 1, body: members}.encode(128 << 10)
	s.ok(json.Unmarshal(frame, &result))
	s.equal([]any{len(result.Body.Members), result.Body.More, result.Body.Count}, []any{25, true, 100})
}

func TestJSONTooDeepForGoFailsOnlyItsOwnPush(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	c := s.connect(on, RegisterOptions{})
	body := []byte(`{"data":` + strings.Repeat("[", 10001) + strings.Repeat("]", 10001) + `}`)
	s.eventually("the log names the frame", func() bool {
		s.service.cluster.repeat(s.ctx, request{path: ToUser(c.user).pushPath(), body: body}, patience, 0)
		return strings.Contains(on.log.String(), "can't read")
	})
	s.deliver(on, ToUser(c.user), Push{Event: "flat", Data: json.RawMessage("[[]]")})
	s.gets(c, "flat")
}

func TestAValueThatWrapsTheDeepestJSONIsRefusedWithoutAPanic(t *testing.T) {
	s := begin(t)
	deepest := json.RawMessage(strings.Repeat("[", jsonDepthMax) + strings.Repeat("]", jsonDepthMax))
	_, err := s.service.Push(s.ctx, ToUser("nobody"), Push{Data: map[string]any{"said": deepest}})
	s.fails(err, CodeBadRequest, "levels")
}

func TestAReplyTooDeepForGoSpoilsNoOtherReceipt(t *testing.T) {
	s := begin(t)
	deep := strings.Repeat(`{"reply":`, jsonDepthMax) + `"\"}"` + strings.Repeat("}", jsonDepthMax)
	body := `{"outcome":"delivered","results":[{"reply":` + deep + `,"status":"acked"},{"reply":{"data":1}}]}`
	result, err := attempts{}.answered(readable([]byte(body)))
	s.ok(err)
	s.equal(result.Results, []Receipt{{Status: "acked", ReplyError: "invalid"}, {Reply: json.RawMessage(`{"data":1}`)}})
}

func TestCloseSendsItsPushesAndLeavesNothingBehind(t *testing.T) {
	s := alone(t)
	on := s.server(RegistrySettings{})
	c := s.connect(on, RegisterOptions{Policy: NewestWins}, "room")
	pending := on.StartPush(ToUser("nobody"), Push{})
	began := time.Now()
	if err := on.Close(s.ctx); time.Since(began) < flushPushesTime {
		// Only a stalled machine takes longer, and then Close may give up.
		s.equal([]any{err, pending.result.Outcome}, []any{nil, OutcomeOffline})
		s.equal(must(s.service.User(s.ctx, c.user)).Online, false)
	}
	s.equal(isClosed(pending.done), true)
	s.equal([]any{c.MayServe(s.ctx), isClosed(c.Done())}, []any{false, true})
	_, err := on.Register("late", c, RegisterOptions{})
	result, _ := on.Push(s.ctx, ToAll(), Push{})
	s.equal([]any{err, on.Ready(s.ctx), result.Outcome}, []any{ErrClosed, ErrClosed, OutcomeUnavailable})
	s.ok(on.Close(s.ctx))
	s.eventually("no goroutine of a registry is left", func() bool {
		stacks := make([]byte, 1<<20)
		text := string(stacks[:runtime.Stack(stacks, true)])
		return !strings.Contains(text, "(*Registry)") && !strings.Contains(text, "(*stream)")
	})
}

func TestOnlyTheNewestWritesAreRemembered(t *testing.T) {
	var recent recentWrites
	for serial := uint64(0); serial < rememberedMax+300; serial++ {
		recent.remember(&write{key: writeKey{serial: serial}})
	}
	has := func(serial uint64) bool { return recent.byKey[writeKey{serial: serial}] != nil }
	if len(recent.byKey) != rememberedMax || has(299) || !has(300) {
		t.Fatalf("%d writes are remembered, and not the newest %d", len(recent.byKey), rememberedMax)
	}
}
