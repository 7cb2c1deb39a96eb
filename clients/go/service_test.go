// Pushes and lookups of a Service.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"testing"
	"time"
)

func TestServicePushesToEachKindOfReceiver(t *testing.T) {
	s := alone(t)
	toProcess := make(chan Message, 1)
	on := s.server(RegistrySettings{OnMessage: func(m Message) { toProcess <- m }})
	room := unique("a/b c")
	hall := unique("hall")
	c := s.connect(on, RegisterOptions{}, room, hall)
	for _, to := range []Receiver{
		ToUser(c.user), ToConnection(c.Connection()), ToTopic(room), ToTopics(hall, room), ToAll(),
	} {
		result := s.deliver(s.service, to, Push{Event: "json", Data: map[string]string{"to": "<" + to.kind + ">"}})
		s.equal(result.Delivered, 1)
		message := s.gets(c, "json")
		s.equal(string(message.Data), `{"to":"<`+to.kind+`>"}`)
		s.equal(message.Topic, map[string]string{"topic": room, "topics": hall}[to.kind])
		s.deliver(s.service, to, Push{Event: "bytes", Data: []byte{0, 255}})
		s.equal(s.gets(c, "bytes").Binary, []byte{0, 255})
	}
	s.deliver(s.service, ToSession(on.Session()), Push{Data: json.RawMessage("[1]")})
	s.equal(string(receive(s, toProcess).Data), "[1]")

	absent := unique("nobody")
	s.eventually("each user of a list has its own outcome", func() bool {
		results, _ := s.service.PushToUsers(s.ctx, []string{c.user, absent}, Push{Event: "list", IdempotencyKey: room})
		return results[c.user].Outcome == OutcomeDelivered && results[absent].Outcome == OutcomeOffline
	})
	s.gets(c, "list")
	result := must(s.service.Push(s.ctx, ToUser(absent), Push{}))
	s.equal([]any{result.Outcome, *result.Offline, result.Revision > 0}, []any{OutcomeOffline, true, true})
}

func TestLookups(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	room := unique("room")
	for _, user := range []string{"..", "a/b?c#d %2F+é"} {
		c := newSocket(user)
		options := RegisterOptions{Device: "web", Remote: "203.0.113.7", Meta: map[string]int{"level": 7}}
		s.register(on, c, c, options, room)
		state := must(s.service.User(s.ctx, user))
		connection, found, err := s.service.Connection(s.ctx, c.Connection())
		s.ok(err)
		s.equal([]any{state.Online, found, state.Connections}, []any{true, true, []Connection{connection}})
		s.equal(
			[]any{connection.User, connection.Gateway, connection.Device, connection.Remote, connection.Granted},
			[]any{user, on.Name(), "web", "203.0.113.7", c.Since()},
		)
		s.equal(string(connection.Meta), `{"level":7}`)
		cached := s.service.WithConsistency(Consistency{Level: "cached", MinRevision: c.Since()})
		users := must(cached.Users(s.ctx, []string{user, "nobody"}))
		s.equal([]any{users[user].Connections, users["nobody"].Online}, []any{state.Connections, false})
	}
	s.eventually("both are counted", func() bool { return must(s.service.Topic(s.ctx, room)).Connections == 2 })
	_, found, err := s.service.Connection(s.ctx, "c-1-999")
	s.equal([]any{found, err}, []any{false, nil})
	_, err = s.service.WithConsistency(Consistency{Level: "guessed"}).User(s.ctx, "alice")
	s.fails(err, CodeBadRequest, "consistency")
}

func TestInvalidArgumentsAreRefusedWithoutARequest(t *testing.T) {
	s := begin(t)
	api, requests := s.answeringAPI(200, "{}")
	service := s.serviceAt(api)
	alice := ToUser("alice")
	for _, from := range []pusher{service, s.server(RegistrySettings{Settings: patient(api)})} {
		refused := func(to Receiver, push Push, word string) {
			s.Helper()
			result, err := from.Push(s.ctx, to, push)
			s.fails(err, CodeBadRequest, word)
			s.equal(result.Outcome, OutcomeRefused)
		}
		refused(Receiver{}, Push{}, "receiver")
		refused(ToUser(""), Push{}, "user")
		refused(ToUser("\xff"), Push{}, "UTF-8")
		refused(ToTopics(), Push{}, "topics")
		refused(alice, Push{Data: math.NaN()}, "Data")
		refused(alice, Push{Data: json.RawMessage("\"\xff\"")}, "UTF-8")
		refused(alice, Push{IdempotencyKey: "a\nb"}, "IdempotencyKey")
		refused(alice, Push{Timeout: time.Hour}, "Timeout")
	}
	for word, call := range map[string]Call{
		"Event": {}, "bytes": {Event: "e", Data: []byte{}}, "Wait": {Event: "e", Wait: time.Hour},
	} {
		_, err := service.Call(s.ctx, alice, call)
		s.fails(err, CodeBadRequest, word)
	}
	s.equal(requests.Load(), int64(0))
	for _, apis := range [][]string{nil, {" , "}, {"127.0.0.1:1"}} {
		_, err := NewService(Settings{APIs: apis})
		s.fails(err, CodeBadRequest, "APIs")
	}
}

func TestRequestsFailOverAndStayAtTheWorkingAddress(t *testing.T) {
	s := begin(t)
	broken, requests := s.answeringAPI(502, "Bad Gateway")
	service := s.serviceAt(s.refusingAPI(), broken, s.apis[1])
	for turn := 0; turn < 3; turn++ {
		s.equal(must(service.User(s.ctx, "nobody")).Online, false)
	}
	s.equal(requests.Load() > 0 && requests.Load() < 3, true)

	result, err := service.Push(s.ctx, ToUser("alice"), Push{Ack: "twice"})
	s.fails(err, CodeBadRequest, "ack")
	s.equal(result.Outcome, OutcomeRefused)
}

func TestAPushWithoutAClusterIsUnavailable(t *testing.T) {
	s := begin(t)
	api := s.refusingAPI()
	hurried := s.serviceWith(Settings{APIs: []string{api}, Deadline: 200 * time.Millisecond})
	result, err := hurried.Push(s.ctx, ToAll(), Push{})
	s.fails(err, CodeUnavailable, api)
	s.equal([]any{result.Outcome, result.IdempotencyKey != ""}, []any{OutcomeUnavailable, true})

	ctx, cancel := context.WithTimeout(s.ctx, 100*time.Millisecond)
	defer cancel()
	result, err = s.serviceAt(api).Push(ctx, ToAll(), Push{})
	s.equal([]any{result.Outcome, errors.Is(err, context.DeadlineExceeded)}, []any{OutcomeUnavailable, true})
}

func TestAPushWithALostResponseArrivesOnce(t *testing.T) {
	s := begin(t)
	c := s.connect(s.server(RegistrySettings{}), RegisterOptions{})
	service := s.serviceAt(s.losingAPI(func() {}), s.apis[1])
	result, err := service.Push(s.ctx, ToUser(c.user), Push{Event: "first", Timeout: patience / 2})
	if result.Outcome != OutcomeDelivered {
		s.Logf("on a stalled machine: %v", err)
	}
	s.deliver(service, ToUser(c.user), Push{Event: "first", IdempotencyKey: result.IdempotencyKey})
	s.deliver(service, ToUser(c.user), Push{Event: "second"})
	s.gets(c, "first", "second")
}

func TestAPushIsUnknownIfItsReceiverLeavesAfterALostResponse(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	c := s.connect(on, RegisterOptions{})
	service := s.serviceAt(s.losingAPI(func() {
		for c.Unregister(); on.backlog() > 0 && pause(s.ctx, time.Millisecond); {
		}
	}), s.apis[1])
	// On a reused connection, net/http would repeat the push without a word.
	must(service.User(s.ctx, c.user))
	result, err := service.Push(s.ctx, ToUser(c.user), Push{Event: "last"})
	s.fails(err, CodeUnknown, "may have")
	s.equal(result.Outcome, OutcomeUnknown)
}

func TestDisconnectClosesOnlyTheChosenConnections(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	phone := s.connect(on, RegisterOptions{Device: "phone"})
	spared := s.arrive(on, phone.user)
	chosen := s.arrive(on, phone.user)

	result := must(s.service.Disconnect(s.ctx, phone.user, DisconnectOptions{
		Code: 4321, Reason: "bye", Devices: []string{"web"}, Except: []string{spared.Connection()}, Timeout: patience,
	}))
	s.equal(receive(s, chosen.closes), "4321 bye")
	s.equal([]any{result.Revision > 0, len(result.Pending), phone.Err(), spared.Err()}, []any{true, 0, nil, nil})

	s.equal(must(s.service.Disconnect(s.ctx, "nobody", DisconnectOptions{})).Disconnected, 0)
	_, err := s.service.Disconnect(s.ctx, phone.user, DisconnectOptions{Code: 1000})
	s.fails(err, CodeBadRequest, "code")
}

func TestPushesAndCallsCarryTheTraceOfTheirSender(t *testing.T) {
	s := begin(t)
	a := s.connectAgent(s.server(RegistrySettings{}))
	trace := Trace{Parent: "00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01", State: "shop=1"}
	s.deliver(s.service, ToUser(a.user), Push{Event: "traced", Trace: trace})
	s.equal(s.gets(a.socket, "traced").Trace, trace)
	s.deliver(s.service, ToUser(a.user), Push{Event: "invalid", Trace: Trace{Parent: "a\nb"}})
	s.equal(s.gets(a.socket, "invalid").Trace, Trace{})

	s.eventually("a call arrives", func() bool {
		// The agent answers no call.
		_, _ = s.service.Call(s.ctx, ToUser(a.user), Call{Event: "job", Trace: trace, Timeout: time.Second})
		return len(a.calls) > 0
	})
	s.equal(receive(s, a.calls).Trace, trace)
}

func TestAnEmptyListDoesNotStandForAll(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	c := s.connect(on, RegisterOptions{})
	none := []string{}
	const refusal = "Devices: the list is empty"

	for _, from := range []pusher{s.service, on} {
		result, err := from.Push(s.ctx, ToUser(c.user), Push{Devices: none})
		s.fails(err, CodeBadRequest, refusal)
		s.equal(result.Outcome, OutcomeRefused)
	}
	_, err := s.service.PushToUsers(s.ctx, []string{c.user}, Push{Devices: none})
	s.fails(err, CodeBadRequest, refusal)
	_, err = s.service.Call(s.ctx, ToUser(c.user), Call{Event: "job", Devices: none})
	s.fails(err, CodeBadRequest, refusal)
	_, err = s.service.Disconnect(s.ctx, c.user, DisconnectOptions{Devices: none})
	s.fails(err, CodeBadRequest, refusal)
	_, err = s.service.Watch(s.ctx, WatchOptions{Types: []EventType{}})
	s.fails(err, CodeBadRequest, "Types: the list is empty")

	signer := must(NewTokenSigner(SignerSettings{Secret: []byte("a secret with at least thirty-two bytes")}))
	_, err = signer.Connection(c.user, Rights{Presence: true, PresenceIn: none})
	s.fails(err, CodeBadRequest, "PresenceIn")

	s.deliver(s.service, ToUser(c.user), Push{Event: "first", Except: none})
	s.gets(c, "first")
}

func TestAListOfReceiversTakesNoRate(t *testing.T) {
	s := begin(t)
	paced := Push{Ack: AckNone, RatePerSecond: 10}

	_, err := s.service.PushToUsers(s.ctx, []string{unique("user")}, paced)
	s.fails(err, CodeBadRequest, "RatePerSecond")
	_, err = s.service.Push(s.ctx, ToTopics(unique("room")), paced)
	s.fails(err, CodeBadRequest, "RatePerSecond")
}
