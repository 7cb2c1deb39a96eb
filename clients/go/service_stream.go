// One stream without a session: its requests, its writes, and its end.

package switchboard

import (
	"context"
	"errors"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"time"

	"github.com/gorilla/websocket"
)

const (
	// streamIdleTime is the time without a request after which a stream closes.
	streamIdleTime = 10 * time.Second
	// checkInterval is the minimum time between two searches for expired requests.
	checkInterval = 5 * time.Millisecond
	// directBytesMax fits into any empty send buffer of TCP.
	directBytesMax = 2 << 10
	// idBytesMax is enough for the id of a frame, and the punctuation around the frame.
	idBytesMax = 32
)

var errRetired = errors.New("the stream is no longer in use")

// serviceStream has one goroutine that reads, and a second one only while frames wait. The mutex of
// its slot guards the fields.
type serviceStream struct {
	cluster *cluster
	route   *route
	slot    *streamSlot
	// opened is closed after the handshake, which sets socket, link and hello if it succeeds.
	opened     chan struct{}
	cancelDial context.CancelFunc
	socket     *websocket.Conn
	link       *link
	hello      hello

	lastID uint64
	// requests has those whose callers wait, by id.
	requests  map[uint64]*streamRequest
	unwritten []*streamRequest
	// unanswered counts the written frames without a response, also those that were given up.
	unanswered int
	// isWriting says that a goroutine owns message and the writing side of the socket.
	isWriting      bool
	message        []byte
	hasWriteFailed bool

	lastRequest time.Time
	lastFrame   time.Time
	// timer runs check at checkAt.
	timer    *time.Timer
	checkAt  time.Time
	isClosed bool
}

// streamRequest is one attempt of an operation.
type streamRequest struct {
	ctx      context.Context
	frame    []byte
	began    time.Time
	deadline time.Time

	id        uint64
	isWritten bool
	// done is closed when the request has its response, or the cause of its lack.
	done     chan struct{}
	response response
}

// openStream starts a handshake that outlasts the attempt, because other attempts wait for it.
func (c *cluster) openStream(way *route) *serviceStream {
	ctx, cancel := context.WithCancel(context.Background())
	s := &serviceStream{
		cluster: c, route: &route{endpoint: way.endpoint, transport: way.transport, excluded: way.excluded},
		slot: &way.streams, opened: make(chan struct{}), cancelDial: cancel, requests: map[uint64]*streamRequest{},
	}

	go func() {
		socket, first, _ := s.route.dialStream(ctx, "?session=false", s.route.header, helloTime)
		if s.start(socket, first) {
			s.read()
		} else if socket != nil {
			socket.Close()
		}
	}()
	return s
}

// start takes the result of the handshake, and reports whether the stream is in use.
func (s *serviceStream) start(socket *websocket.Conn, first hello) bool {
	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()
	defer close(s.opened)

	if s.isClosed {
		return false
	}
	now := time.Now()
	if first.Session == nil || *first.Session {
		s.slot.fallbackUntil = now.Add(fallbackTime)
		s.retire()
		return false
	}

	s.socket = socket
	s.link = linkOf(socket.NetConn())
	s.hello = first
	s.lastRequest = now
	s.lastFrame = now
	s.checkAt = s.staleAt()
	s.timer = time.AfterFunc(s.checkAt.Sub(now), s.check)
	return true
}

// submit reports whether the stream takes a request. excluded has the addresses to stay away from.
func (s *serviceStream) submit(r *streamRequest, excluded []string) bool {
	if !s.opensFor(r) {
		return false
	}

	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()

	fits := len(r.frame) <= operationBytesMax && len(r.frame)+idBytesMax <= s.hello.FrameBytesMax
	if s.slot.current != s || !fits || contains(excluded, s.link.address) {
		return false
	}

	s.lastID++
	r.id = s.lastID
	r.done = make(chan struct{})
	s.requests[r.id] = r
	s.unwritten = append(s.unwritten, r)
	s.lastRequest = r.began
	if r.deadline.Before(s.checkAt) {
		s.scheduleCheck(r.deadline)
	}

	// The write of a lone caller can't block, because the carrier has read all earlier ones. Nothing
	// is known about the buffers of other connections than TCP.
	_, isTCP := s.link.Conn.(*net.TCPConn)
	if isTCP && !s.isWriting && s.unanswered == 0 && len(s.unwritten) == 1 && len(r.frame) <= directBytesMax {
		s.isWriting = true
		s.writeMessage()
		s.isWriting = false
	}
	s.startWriter()
	return true
}

// opensFor waits for the handshake, but leaves half of the request's time to the HTTP route.
func (s *serviceStream) opensFor(r *streamRequest) bool {
	if isClosed(s.opened) {
		return true
	}

	within := time.Until(r.deadline)
	if deadline, ok := r.ctx.Deadline(); ok {
		within = shorter(within, time.Until(deadline))
	}
	ctx, cancel := context.WithTimeout(r.ctx, within/2)
	defer cancel()
	return waitFor(ctx, s.opened) == nil
}

func (s *serviceStream) canWrite() bool {
	return len(s.unwritten) > 0 && s.unanswered < s.hello.PushesMax && !s.hasWriteFailed
}

func (s *serviceStream) startWriter() {
	if !s.isWriting && s.canWrite() {
		s.isWriting = true
		go s.write()
	}
}

// write is the goroutine that drains the queue.
func (s *serviceStream) write() {
	// A new goroutine runs ahead of the other callers that are ready, and would miss their frames.
	runtime.Gosched()

	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()

	for s.canWrite() {
		s.writeMessage()
	}
	s.isWriting = false
}

// writeMessage writes the next frames, and releases the lock meanwhile.
func (s *serviceStream) writeMessage() {
	message := s.nextMessage()
	if message == nil {
		return
	}

	s.slot.mu.Unlock()
	err := s.socket.WriteMessage(websocket.TextMessage, message)
	s.slot.mu.Lock()

	// The reader closes the stream, because responses and a close code may still wait in the socket.
	if err != nil {
		s.hasWriteFailed = true
		s.retire()
	}
}

// nextMessage takes frames from the queue, and returns their array, or nil without any.
func (s *serviceStream) nextMessage() []byte {
	now := time.Now()
	message := append(s.message[:0], '[')
	for s.canWrite() {
		r := s.unwritten[0]
		if size := len(message) + len(r.frame) + idBytesMax; len(message) > 1 &&
			(size > arrayBytesMax || size > s.hello.FrameBytesMax) {
			break
		}
		s.unwritten[0] = nil
		s.unwritten = s.unwritten[1:]

		// The caller or the timer ends such a request, if they have not yet done so.
		if isClosed(r.ctx.Done()) || !now.Before(r.deadline) {
			continue
		}
		r.isWritten = true
		s.unanswered++
		message = strconv.AppendUint(append(message, `{"id":`...), r.id, 10)
		message = append(append(append(message, ','), r.frame...), ',')
	}

	s.message = message
	if len(message) == 1 {
		return nil
	}
	message[len(message)-1] = ']'
	return message
}

// read is the goroutine that reads the socket. It decodes each message before it takes the lock.
func (s *serviceStream) read() {
	var frames []incoming
	for {
		_, message, err := s.socket.ReadMessage()
		if err == nil {
			frames, err = appendFrames(frames[:0], message)
		}
		if err != nil {
			s.slot.mu.Lock()
			s.close(err)
			s.slot.mu.Unlock()
			return
		}

		if mustMove := s.handle(frames); mustMove {
			s.cluster.avoid(s.route)
		}
	}
}

func (s *serviceStream) handle(frames []incoming) (mustMove bool) {
	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()

	s.lastFrame = time.Now()
	for _, frame := range frames {
		switch {
		case frame.Type == "response" && frame.Status != 0:
			s.answer(frame.Re, response{status: frame.Status, body: frame.Body})
		case frame.Type == "move":
			mustMove = true
			s.retire()
		}
	}

	s.startWriter()
	return mustMove
}

func (s *serviceStream) answer(id uint64, answer response) {
	s.unanswered--
	if answer.status == http.StatusServiceUnavailable || answer.status == http.StatusGatewayTimeout {
		s.retire()
	}
	if r := s.requests[id]; r != nil {
		s.finish(r, answer)
	}
}

// giveUp ends a request without its response, unless that has come meanwhile.
func (s *serviceStream) giveUp(r *streamRequest, cause error) {
	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()

	if isClosed(r.done) {
		return
	}
	// A cancellation says nothing about the process, but a passed deadline does.
	if cause != context.Canceled {
		s.retire()
	}
	s.finish(r, response{cause: cause})
}

func (s *serviceStream) finish(r *streamRequest, answer response) {
	delete(s.requests, r.id)
	r.response = answer
	close(r.done)
	s.closeIfUnused()
}

// staleAt is the time at which the stream is silent or idle.
func (s *serviceStream) staleAt() time.Time {
	silentAt := s.lastFrame.Add(fromMillis(s.hello.HeartbeatMs) * silentTicks / ticksPerHeartbeat)
	return earlier(silentAt, s.lastRequest.Add(streamIdleTime))
}

func (s *serviceStream) scheduleCheck(at time.Time) {
	s.checkAt = at
	s.timer.Reset(longer(time.Until(at), checkInterval))
}

// check ends the expired requests, and retires a stale stream.
func (s *serviceStream) check() {
	s.slot.mu.Lock()
	defer s.slot.mu.Unlock()

	now := time.Now()
	next := s.staleAt()
	if !now.Before(next) {
		s.retire()
		next = now.Add(streamIdleTime)
	}

	for _, r := range s.requests {
		if now.Before(r.deadline) {
			next = earlier(next, r.deadline)
			continue
		}
		s.retire()
		s.finish(r, response{cause: errNoResponse(r.deadline.Sub(r.began))})
	}

	if !s.isClosed {
		s.scheduleCheck(next)
	}
}

// retire makes the stream take no further requests. Those that it has go on.
func (s *serviceStream) retire() {
	if s.slot.current == s {
		s.slot.current = nil
	}
	s.closeIfUnused()
}

func (s *serviceStream) closeIfUnused() {
	if s.slot.current != s && len(s.requests) == 0 {
		s.close(errRetired)
	}
}

// close ends the stream and all that is open on it.
func (s *serviceStream) close(cause error) {
	if s.isClosed {
		return
	}

	s.isClosed = true
	s.retire()
	s.cancelDial()
	if s.socket != nil {
		s.timer.Stop()
		// With TLS, Close writes to the socket.
		go s.socket.Close()
	}

	s.unwritten = nil
	for _, r := range s.requests {
		s.finish(r, response{cause: cause})
	}
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
