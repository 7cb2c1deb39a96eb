// Lookups and pushes of a Service on its stream, against a cluster.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// streamOf returns the open stream at the first URL, or nil.
func streamOf(service *Service) *serviceStream {
	slot := &service.cluster.endpoints[0].streams
	slot.mu.Lock()
	defer slot.mu.Unlock()

	if slot.current == nil || slot.current.socket == nil {
		return nil
	}
	return slot.current
}

// opensStream makes lookups until the service has a stream at its first URL.
func (s *scene) opensStream(service *Service) (stream *serviceStream) {
	s.Helper()
	s.eventually("a stream is open", func() bool {
		service.cluster.preferred.Store(service.cluster.endpoints[0])
		// The key may lack the right to this lookup.
		_, _ = service.User(s.ctx, "nobody")
		stream = streamOf(service)
		return stream != nil
	})
	return stream
}

// locked reads or changes a stream.
func locked[T any](stream *serviceStream, access func() T) T {
	stream.slot.mu.Lock()
	defer stream.slot.mu.Unlock()
	return access()
}

func (s *scene) closes(stream *serviceStream) {
	s.Helper()
	s.eventually("the stream is closed", func() bool { return locked(stream, func() bool { return stream.isClosed }) })
}

// concurrently runs count goroutines, and fails with the first of their errors.
func (s *scene) concurrently(count int, work func(index int) error) {
	s.Helper()
	results := make(chan error, count)
	for index := 0; index < count; index++ {
		go func(index int) { results <- work(index) }(index)
	}
	for index := 0; index < count; index++ {
		s.ok(receive(s, results))
	}
}

// findsNobody looks up a user who is offline, or pushes to one.
func findsNobody(ctx context.Context, service *Service, index int) error {
	user := fmt.Sprint("nobody-", index)
	if index%2 == 0 {
		_, err := service.User(ctx, user)
		return err
	}

	result, err := service.Push(ctx, ToUser(user), Push{})
	if result.Outcome != OutcomeOffline {
		return fmt.Errorf("the outcome is %s: %v", result.Outcome, err)
	}
	return nil
}

// verdict is the part of an error that stays the same between two requests.
func verdict(err error) []any {
	var failure *Error
	if errors.As(err, &failure) {
		return []any{failure.Code, failure.Status}
	}
	return []any{err}
}

func TestAStreamHasTheResultsOfTheRoutes(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	room := unique(`a/"b" \ é`)
	c := newSocket(unique("..?#%2F+ \"\\ \u2028😀"))
	s.register(on, c, c, RegisterOptions{Device: "web", Meta: map[string]string{"<": ">"}}, room)
	s.eventually("the topic is counted", func() bool { return must(s.service.Topic(s.ctx, room)).Connections == 1 })

	resultsAt := func(api string) (results []any) {
		service := s.serviceAt(api)
		for _, name := range []string{c.user, "..", "nobody"} {
			user := must(service.User(s.ctx, name))
			listed := must(service.Users(s.ctx, []string{name, "."}))[name]
			results = append(results, user.Online, user.Connections, listed.Online, listed.Connections)
		}
		for _, id := range []string{c.Connection(), "c-1-999", "no ID"} {
			connection, found, err := service.Connection(s.ctx, id)
			results = append(results, connection, found, verdict(err))
		}
		topic := must(service.WithConsistency(Consistency{Level: "linearizable", MinRevision: 1}).Topic(s.ctx, room))
		results = append(results, topic.Topic, topic.Connections, topic.Gateways)

		invalid := service.WithConsistency(Consistency{Level: "\"guessed\xff"})
		_, err := invalid.User(s.ctx, "nobody")
		results = append(results, verdict(err))
		_, err = invalid.Push(s.ctx, ToUser("nobody"), Push{})
		results = append(results, verdict(err))

		receivers := []Receiver{
			ToUser("nobody"), ToConnection("c-1-999"), ToTopic("empty"), ToTopics("empty", "void"), ToSession("s-999999"),
		}
		for _, to := range receivers {
			result, err := service.Push(s.ctx, to, Push{})
			results = append(results, result.Outcome, verdict(err))
		}
		for _, push := range []Push{
			{Ack: "twice"},
			{IdempotencyKey: " "},
			{Except: []string{"\xff"}},
			{Data: json.RawMessage(`["\ud800",1e999]`)},
			{Data: json.RawMessage(strings.Repeat("[", 5000) + strings.Repeat("]", 5000))},
			{Trace: Trace{Parent: "\"\xff", State: `\`}},
		} {
			result, err := service.Push(s.ctx, ToUser("nobody"), push)
			results = append(results, result.Outcome, verdict(err))
		}
		return results
	}

	onStream := resultsAt(s.onlyStreamsTo(s.apis[0]).url)
	for index, want := range resultsAt(s.noStreamsTo(s.apis[0]).url) {
		s.equal([]any{index, onStream[index]}, []any{index, want})
	}
}

func TestAPushArrivesOnceThroughItsFrameAndItsRoute(t *testing.T) {
	s := alone(t)
	toProcess := make(chan Message, 10)
	on := s.server(RegistrySettings{OnMessage: func(m Message) { toProcess <- m }})
	room := unique("room")
	c := s.connect(on, RegisterOptions{}, room)
	onStream := s.serviceAt(s.onlyStreamsTo(s.apis[0]).url)
	onRoute := s.serviceAt(s.noStreamsTo(s.apis[0]).url)
	trace := Trace{Parent: "00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01", State: "shop=1"}

	for _, to := range []Receiver{ToUser(c.user), ToConnection(c.Connection()), ToTopic(room), ToTopics(room), ToAll()} {
		push := Push{Event: to.kind, Data: []byte{0, 255}, IdempotencyKey: unique(` "é`) + " ", Trace: trace}
		s.equal(s.deliver(onStream, to, push).ID, s.deliver(onRoute, to, push).ID)
		message := s.gets(c, to.kind)
		s.equal([]any{message.Binary, message.Trace}, []any{push.Data, trace})
	}
	s.deliver(onStream, ToSession(on.Session()), Push{Data: 7})
	s.equal(string(receive(s, toProcess).Data), "7")

	// This frame would be too large.
	s.opensStream(s.service)
	s.deliver(s.service, ToUser(c.user), Push{Event: "large", Data: strings.Repeat("x", 2*arrayBytesMax)})
	s.gets(c, "large")
}

func TestOneRequestOpensNoStreamAndABurstSharesOne(t *testing.T) {
	s := alone(t)
	counted := s.noStreamsTo(s.apis[0])
	must(s.serviceAt(counted.url).User(s.ctx, "nobody"))
	s.equal(counted.streams.Load(), int64(0))

	way := s.onlyStreamsTo(s.relayTo(s.apis[0]).url)
	service := s.serviceAt(way.url)
	s.eventually("64 callers need no other connection", func() bool {
		s.opensStream(service)
		before := way.streams.Load() + way.requests.Load()
		s.concurrently(64, func(index int) error { return findsNobody(s.ctx, service, index) })
		return way.streams.Load()+way.requests.Load() == before
	})

	// These are more than a carrier keeps open.
	s.concurrently(20000, func(index int) error { return findsNobody(s.ctx, service, index) })
}

func TestRequestsUseTheirRoutesBehindAProxyWithoutStreams(t *testing.T) {
	s := begin(t)
	way := s.noStreamsTo(s.apis[0])
	service := s.serviceAt(way.url)
	began := time.Now()
	for turn := 0; turn < 5; turn++ {
		s.concurrently(8, func(index int) error { return findsNobody(s.ctx, service, index) })
	}
	s.eventually("a handshake is tried", func() bool {
		s.ok(findsNobody(s.ctx, service, 0))
		return way.streams.Load() > 0
	})
	s.equal(way.streams.Load() <= 1+int64(time.Since(began)/fallbackTime), true)
}

// ponderer is a socket whose client acknowledges when the test says so.
type ponderer struct {
	*socket
	acks chan func(reply any)
}

func (p ponderer) Ask(_ context.Context, _ Message, acked func(reply any)) error {
	p.acks <- acked
	return nil
}

func TestASlowPushAndItsEndTouchNoNeighbour(t *testing.T) {
	s := begin(t)
	c := ponderer{newSocket(unique("user")), make(chan func(any), 100)}
	s.register(s.server(RegistrySettings{}), c.socket, c, RegisterOptions{})
	service := s.serviceAt(s.onlyStreamsTo(s.apis[0]).url)
	start := func(ctx context.Context) (<-chan PushResult, func(any)) {
		ended := make(chan PushResult, 1)
		go func() {
			result, _ := service.Push(ctx, ToUser(c.user), Push{Ack: AckClient, Timeout: patience})
			ended <- result
		}()
		return ended, receive(s, c.acks)
	}

	slow, acknowledge := start(s.ctx)
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	cancelled, _ := start(ctx)
	s.deliver(service, ToUser(c.user), Push{Event: "quick"})
	s.gets(c.socket, "quick")
	cancel()
	s.equal(receive(s, cancelled).Outcome, OutcomeUnknown)
	s.ok(findsNobody(s.ctx, service, 0))

	// An open request outlasts Close.
	service.Close()
	s.equal(len(slow), 0)
	acknowledge("late")
	s.equal(string(receive(s, slow).Results[0].Reply), `"late"`)
}

func TestPushesOnABrokenStreamArriveOnceAndAreNotOffline(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	stays := s.connect(on, RegisterOptions{})
	leaves := s.connect(on, RegisterOptions{})
	way := s.relayTo(s.apis[0])
	service := s.serviceAt(way.url, s.apis[1])
	s.opensStream(service)
	way.isDeaf.Store(true)

	const count = 50
	outcomes := make(chan Outcome, count)
	push := func(to *socket, event string) {
		result, _ := service.Push(s.ctx, ToUser(to.user), Push{Event: event, Timeout: patience / 2})
		outcomes <- result.Outcome
	}
	go push(leaves, "last")
	s.gets(leaves, "last")
	leaves.Unregister()
	s.settled(on)
	for index := 0; index < count; index++ {
		go push(stays, "once")
		s.gets(stays, "once")
	}

	way.cut()
	counts := map[Outcome]int{}
	for index := 0; index <= count; index++ {
		counts[receive(s, outcomes)]++
	}
	s.equal(counts, map[Outcome]int{OutcomeDelivered: count, OutcomeUnknown: 1})
	s.deliver(service, ToUser(stays.user), Push{Event: "next"})
	s.gets(stays, "next")
}

func TestADrainUnderLoadFailsNoRequest(t *testing.T) {
	s := begin(t)
	gateways, node := s.ownGateways(s.TempDir(), "--gateways=2")
	service := s.serviceAt(s.relayTo("http://"+gateways[0].API).url, "http://"+gateways[1].API)
	stream := s.opensStream(service)

	admin := s.serviceAt("http://" + node)
	var drain sync.Once
	s.concurrently(8, func(index int) (err error) {
		for after := 0; after < 20 && err == nil; {
			err = findsNobody(s.ctx, service, index)
			if locked(stream, func() bool { return stream.isClosed }) {
				after++
			}
			if index == 0 && err == nil {
				drain.Do(func() { _, err = s.post(admin, "/v1/gateways/gw-1/drain", "{}") })
			}
		}
		return err
	})
	s.equal(service.cluster.preferred.Load() == service.cluster.endpoints[1], true)
}

// post sends a request for which the library has no method.
func (s *scene) post(admin *Service, path, body string) (answer struct{ Key string }, err error) {
	err = admin.lookUp(s.ctx, request{path: path, body: []byte(body)}, &answer)
	return answer, err
}

// streamsKeepTheRightsOfKeys takes the settings of an administrator.
func (s *scene) streamsKeepTheRightsOfKeys(settings Settings) {
	admin := s.serviceWith(settings)
	const key = `{"name":"acme","roles":["read"],"users":["acme:*"]}`
	limited := settings
	limited.Key = must(s.post(admin, "/v1/keys", key)).Key
	service := s.serviceWith(limited)
	stream := s.opensStream(service)

	must(service.User(s.ctx, "acme:ann"))
	_, err := service.Users(s.ctx, []string{"acme:ann", "bob"})
	s.equal(verdict(err), []any{"forbidden", 403})
	_, err = service.Push(s.ctx, ToUser("acme:ann"), Push{})
	s.equal(verdict(err), []any{"forbidden", 403})

	_, _, failure := admin.cluster.repeat(s.ctx, request{method: http.MethodDelete, path: "/v1/keys/acme"}, patience, 0)
	s.equal(failure, (*Error)(nil))
	s.closes(stream)
	s.eventually("the key is refused", func() bool {
		_, err = service.User(s.ctx, "acme:ann")
		return verdict(err)[0] == "unauthorized"
	})

	inApp := settings
	inApp.App = "1"
	tenant := s.connect(s.server(RegistrySettings{Settings: inApp}), RegisterOptions{})
	for service, isOnline := range map[*Service]bool{s.serviceWith(inApp): true, admin: false} {
		s.opensStream(service)
		s.equal(must(service.User(s.ctx, tenant.user)).Online, isOnline)
	}
}

func TestAStreamUsesTheDialerAndLeavesAnAddressThatFails(t *testing.T) {
	s := begin(t)
	first := s.relayTo(s.apis[0])
	second := s.onlyStreamsTo(s.apis[1])
	z := zoneOf(first.url, second.url)
	settings := z.settings()
	settings.Attempt = scaled(500 * time.Millisecond)
	settings.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		connection, err := z.dial(ctx, network, address)
		return tunnel{connection}, err
	}
	service := z.inOrder(s.serviceWith(settings))
	stream := s.opensStream(service)

	first.isDeaf.Store(true)
	s.ok(findsNobody(s.ctx, service, 0))
	s.closes(stream)
	s.equal(s.opensStream(service).link.address, second.url)
}

func TestNoGoroutineOutlastsCloseOrAnIdleStream(t *testing.T) {
	s := alone(t)
	for _, end := range []func(*serviceStream){
		func(*serviceStream) { s.service.Close() },
		func(stream *serviceStream) {
			locked(stream, func() any {
				stream.lastRequest = time.Now().Add(-streamIdleTime)
				stream.scheduleCheck(time.Now())
				return nil
			})
		},
	} {
		end(s.opensStream(s.service))
		s.eventually("no goroutine of a stream is left", func() bool {
			stacks := make([]byte, 1<<20)
			return !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "(*serviceStream)")
		})
	}
}
