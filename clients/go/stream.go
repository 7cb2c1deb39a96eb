// One session stream: its socket, its open requests, acknowledgements, and signs of life.

package switchboard

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/gorilla/websocket"
)

const (
	// ackDelay lets a result take the place of an ack. The protocol allows 100 ms.
	ackDelay = 20 * time.Millisecond
	// A stream is silent after 2.5 heartbeats, counted in ticks. A process that wakes from a pause
	// gets one tick, and so reads its socket before it believes the silence.
	ticksPerHeartbeat = 4
	silentTicks       = 10
)

var (
	errReplaced = errors.New("the session has another carrier")
	errSilent   = errors.New("the carrier is silent")
)

type stream struct {
	registry *Registry
	route    *route
	socket   *websocket.Conn
	hello    hello
	clock    remoteClock
	// attachment is the number of its attach, and 0 before that.
	attachment uint64
	// wakeWriter has room for one signal, and is closed with the stream.
	wakeWriter chan struct{}

	unwritten []outgoing
	lastID    uint64
	requests  map[uint64]func(response)
	// cancels has a function for each frame that waits for the application, by its seq.
	cancels         map[uint64]func()
	readSeq, ackSeq uint64
	ackTimer        *timer
	ticker, expiry  *timer
	ticksSinceFrame int
	isClosed        bool
	// isDetached says that the session is over, or has a later attachment.
	isDetached bool
	// mustMove says that the carrier has sent move.
	mustMove bool
	// hasWorked says that a sync has succeeded on the stream.
	hasWorked bool
}

// response answers a request. Its status is 0 if the stream has closed before, for this cause.
type response struct {
	status int
	body   []byte
	cause  error
}

func (r response) failure(changes bool) *Error {
	switch {
	case r.status == 0:
		return unsettled(changes, r.cause)
	case r.status/100 != 2:
		return errorOf(r.status, r.body, changes)
	}
	return nil
}

// dial opens a stream, and reads its hello. It runs without the lock.
func (r *Registry) dial(way *route, within time.Duration) (*stream, *Error) {
	header := way.header.Clone()
	header.Set(descriptionHeader, describeProcess(r.settings.Application))
	socket, first, failure := way.dialStream(r.ctx, "", header, within)
	if failure != nil {
		return nil, failure
	}

	s := &stream{
		registry: r, route: way, socket: socket, hello: first, wakeWriter: make(chan struct{}, 1),
		requests: map[uint64]func(response){}, cancels: map[uint64]func(){},
	}
	s.clock.observe(first.Clock, clockNow())
	return s, nil
}

func (s *stream) start() {
	c := &s.registry.carrier
	if c.streams == nil {
		c.streams = map[*stream]struct{}{}
	}
	c.streams[s] = struct{}{}

	s.scheduleTick()
	go s.read()
	go s.write()
}

func (s *stream) name() string { return s.hello.Gateway + " at " + s.route.base }

// holdsSession reports whether the stream can carry requests. A stream can be nil.
func (s *stream) holdsSession() bool { return s != nil && !s.isClosed && !s.isDetached }

func (s *stream) isSilent() bool { return s.ticksSinceFrame >= silentTicks }

func (s *stream) scheduleTick() {
	r := s.registry
	s.ticker = r.after(fromMillis(s.hello.HeartbeatMs)/ticksPerHeartbeat, func() {
		s.scheduleTick()
		s.ticksSinceFrame++
		if s.ticksSinceFrame != silentTicks {
			return
		}

		if s == r.carrier.current {
			r.findCarrier()
		} else {
			s.close(0, errSilent)
		}
	})
}

// request sends a request on an open stream. answered runs once, under the lock.
func (s *stream) request(frame outgoing, answered func(response)) {
	s.lastID++
	s.requests[s.lastID] = answered

	frame.numberName = "id"
	frame.number = s.lastID
	s.send(frame)
}

// send never blocks. The credit of the carrier and the limit of open pushes bound its queue.
func (s *stream) send(frame outgoing) {
	if s.isClosed {
		return
	}

	s.unwritten = append(s.unwritten, frame)
	select {
	case s.wakeWriter <- struct{}{}:
	default:
	}
}

// write is the goroutine that writes to the socket.
func (s *stream) write() {
	mu := &s.registry.mu
	for range s.wakeWriter {
		mu.Lock()
		frames := s.unwritten
		s.unwritten = nil
		mu.Unlock()

		for _, frame := range frames {
			// The reader closes the stream, after the frames that the carrier sent before its end.
			if s.socket.WriteMessage(frame.encode(s.hello.FrameBytesMax)) != nil {
				return
			}
		}
	}
}

// read is the goroutine that reads the socket. It decodes each frame before it takes the lock.
func (s *stream) read() {
	mu := &s.registry.mu
	for {
		var frame incoming
		messageType, message, err := s.socket.ReadMessage()
		if err == nil {
			frame, err = parseFrame(messageType, message)
		}
		if err != nil {
			mu.Lock()
			s.close(closeCode(err), err)
			mu.Unlock()
			return
		}

		arrivalMs := clockNow()
		task := taskOf(frame)
		mu.Lock()
		s.clock.observe(frame.Clock, arrivalMs)
		s.handle(frame, task)
		mu.Unlock()
	}
}

// task is the body of a frame that needs a result.
type task interface {
	// start leads to one result, unless the sender cancels the frame.
	start(r *Registry, from responder)
}

// taskOf returns nil for other frames, and for a body that can't be read.
func taskOf(frame incoming) task {
	switch frame.Type {
	case "deliver":
		if d := (&delivery{}); json.Unmarshal(frame.Body, d) == nil {
			d.prepare(frame)
			return d
		}
	case "query":
		if q := (&query{}); json.Unmarshal(frame.Body, q) == nil {
			return q
		}
	}
	return nil
}

func (s *stream) handle(frame incoming, t task) {
	r := s.registry
	if s.isClosed {
		return
	}

	wasSilent := s.isSilent()
	s.ticksSinceFrame = 0

	switch {
	case frame.Type == "response":
		if answered := s.requests[frame.Re]; answered != nil {
			delete(s.requests, frame.Re)
			answered(response{status: frame.Status, body: frame.Body})
		}
	case frame.Type == "cancel":
		s.cancel(frame.Re)
	case frame.Type == "move":
		s.mustMove = true
		if s == r.carrier.current {
			r.findCarrier()
		}
	case frame.Type == "member":
		r.takeMembers(frame.Body)
	case frame.Type == "cutover":
		r.closeStreamsBefore(s)
	case frame.Seq != 0:
		s.startTask(frame, t)
	}

	if wasSilent {
		r.sendPushes()
	}
}

func (s *stream) startTask(frame incoming, t task) {
	s.readSeq = frame.Seq
	if !s.ackTimer.isRunning() {
		s.ackTimer = s.registry.after(ackDelay, s.acknowledge)
	}

	from := responder{s, frame.Seq}
	if t != nil {
		t.start(s.registry, from)
		return
	}

	if frame.Type == "deliver" || frame.Type == "query" {
		s.registry.logRarely("unreadable", "dropping a %s frame whose JSON Go can't read", frame.Type)
	}
	from.answer(emptyResult)
}

func (s *stream) acknowledge() {
	if s.ackSeq < s.readSeq {
		s.ackSeq = s.readSeq
		s.send(outgoing{kind: "ack", numberName: "seq", number: s.readSeq})
	}
}

func (s *stream) cancel(seq uint64) {
	if cancel := s.cancels[seq]; cancel != nil {
		delete(s.cancels, seq)
		cancel()
	}
}

// close ends the stream and all that is open on it. code is that of the carrier's close frame.
func (s *stream) close(code int, cause error) {
	if s.isClosed {
		return
	}

	s.isClosed = true
	s.unwritten = nil
	close(s.wakeWriter)
	// With TLS, Close writes to the socket.
	go s.socket.Close()

	s.ackTimer.stop()
	s.ticker.stop()
	s.expiry.stop()

	for seq := range s.cancels {
		s.cancel(seq)
	}
	for id, answered := range s.requests {
		delete(s.requests, id)
		answered(response{cause: cause})
	}

	s.registry.streamClosed(s, code, cause)
}

// responder answers a frame of a carrier that needs a result.
type responder struct {
	stream *stream
	seq    uint64
}

func (o responder) answer(result any) {
	s := o.stream
	delete(s.cancels, o.seq)
	if o.seq > s.ackSeq {
		s.ackSeq = o.seq
	}
	s.send(outgoing{kind: "result", numberName: "re", number: o.seq, body: result})
}

// onCancel sets what happens when the sender gives up, or the stream closes, before the answer.
func (o responder) onCancel(cancel func()) { o.stream.cancels[o.seq] = cancel }
