// Lookups and pushes of a Service, and the choice between a stream and the HTTP route.

package switchboard

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

const (
	// busyTime is the longest interval between two attempts that makes a stream worth its handshake.
	busyTime = 5 * time.Second
	// helloTime is the time for the handshake of a stream.
	helloTime = time.Second
	// fallbackTime is the time for which attempts use their routes after a failed handshake.
	fallbackTime = 5 * time.Second
	// operationBytesMax keeps a large frame from delaying the frames behind it.
	operationBytesMax = 16 << 10
	// assumedRetryAfter stands for the header of a 429 or 503, which a frame lacks.
	assumedRetryAfter = time.Second
)

// serviceOperation is a request that can also be a frame.
type serviceOperation struct {
	// request lacks its path, which only an attempt over HTTP needs.
	request
	buildPath func() string
	// frame lacks its opening brace and its id. It is nil if only the route can take the request.
	frame []byte
}

// perform is repeat for an operation.
func (c *cluster) perform(
	ctx context.Context, o serviceOperation, within, wait time.Duration,
) (answer []byte, lost bool, failure *Error) {
	lost, failure = c.failOver(ctx, within, wait, func(way *route, within time.Duration) (failure *Error) {
		answer, failure = c.attemptOperation(ctx, way, o, within)
		return failure
	})
	return answer, lost, failure
}

// attemptOperation sends an operation once, and returns the JSON of a successful response.
func (c *cluster) attemptOperation(
	ctx context.Context, way *route, o serviceOperation, within time.Duration,
) ([]byte, *Error) {
	if o.frame != nil && ctx.Err() == nil {
		began := time.Now()
		r := &streamRequest{frame: o.frame, ctx: ctx, began: began, deadline: began.Add(within)}
		if s := c.streamAt(way, began); s != nil && s.submit(r, way.excluded) {
			return s.await(r, way, o.changes)
		}
		within = time.Until(r.deadline)
	}

	o.path = o.buildPath()
	return way.send(ctx, o.request, within)
}

// streamSlot holds the stream of an endpoint.
type streamSlot struct {
	// mu also guards all streams of the endpoint.
	mu sync.Mutex
	// current takes new requests, and can be nil. A retired stream lives on for its open requests.
	current       *serviceStream
	lastAttempt   time.Time
	fallbackUntil time.Time
}

// streamAt returns the stream for an attempt, which may still be opening, or nil for the route.
func (c *cluster) streamAt(way *route, now time.Time) *serviceStream {
	slot := &way.streams
	slot.mu.Lock()
	defer slot.mu.Unlock()

	// After a pause of the process, the timer of the stream may not have run yet.
	if s := slot.current; s != nil && s.socket != nil && now.After(s.staleAt()) {
		s.retire()
	}

	if slot.current == nil && now.Sub(slot.lastAttempt) < busyTime && now.After(slot.fallbackUntil) {
		slot.current = c.openStream(way)
	}
	slot.lastAttempt = now
	return slot.current
}

// retire keeps later attempts off the current stream.
func (slot *streamSlot) retire() {
	slot.mu.Lock()
	defer slot.mu.Unlock()

	if slot.current != nil {
		slot.current.retire()
	}
}

// await returns the result of a submitted request as [route.send] does.
func (s *serviceStream) await(r *streamRequest, way *route, changes bool) ([]byte, *Error) {
	if err := waitFor(r.ctx, r.done); err != nil {
		s.giveUp(r, err)
	}

	// After 1001, a request without a response has had no effect.
	if r.response.status == 0 && (!r.isWritten || closeCode(r.response.cause) == websocket.CloseGoingAway) {
		changes = false
	}
	r.response.body = readable(r.response.body)
	failure := r.response.failure(changes)
	if failure == nil {
		return r.response.body, nil
	}

	if failure.Status == http.StatusTooManyRequests || failure.Status == http.StatusServiceUnavailable {
		failure.RetryAfter = assumedRetryAfter
	}
	way.noteConnection(s.link)
	return nil, failure
}

// lookupOf is the lookup of one user, connection or topic.
func (s *Service) lookupOf(subject Receiver) serviceOperation {
	frame := append(s.beginFrame("lookup", len(subject.name)), `"body":{`...)
	frame = appendField(frame, subject.kind, subject.name)
	frame = append(frame[:len(frame)-len(",")], "}}"...)
	return serviceOperation{frame: frame, buildPath: func() string { return subject.path() + s.consistencyQuery }}
}

func (s *Service) lookupOfUsers(users []string) serviceOperation {
	body := mustMarshal(receiverFields{Users: users})
	buildPath := func() string { return "/v1/users:lookup" + s.consistencyQuery }
	o := serviceOperation{request: request{body: body}, buildPath: buildPath}
	if len(body) <= operationBytesMax {
		frame := append(s.beginFrame("lookup", len(body)), `"body":`...)
		o.frame = append(append(frame, body...), '}')
	}
	return o
}

// pushOf adds the frame to the request of a push.
func (s *Service) pushOf(to Receiver, r request) serviceOperation {
	o := serviceOperation{request: r, buildPath: func() string { return to.pushPath() + s.consistencyQuery }}
	if len(r.body) > operationBytesMax {
		return o
	}

	frame := s.beginFrame("push", len(to.name)+len(r.idempotencyKey)+len(r.body))
	frame = r.trace.appendTo(frame)
	frame = append(frame, `"independent":true,"body":{`...)
	// A header loses its outer spaces, and both forms of a push need the same key.
	frame = appendField(frame, "idempotency_key", strings.Trim(r.idempotencyKey, " "))
	if to.kind == "all" {
		frame = append(frame, `"all":true,`...)
	} else if to.kind != "topics" {
		frame = appendField(frame, to.kind, to.name)
	}

	// The body of the route has the list of topics, and always a payload.
	o.frame = append(append(frame, r.body[len("{"):]...), '}')
	return o
}

// beginFrame returns the first fields of a frame, with room for the others.
func (s *Service) beginFrame(kind string, bodyBytes int) []byte {
	frame := make([]byte, 0, envelopeBytesMax+len(s.consistencyQuery)+bodyBytes)
	frame = appendField(frame, "type", kind)
	if s.consistencyQuery != "" {
		frame = appendField(frame, "query", s.consistencyQuery[len("?"):])
	}
	return frame
}
