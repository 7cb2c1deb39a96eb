// Handshakes of streams. A slow gateway needs a long wait, but behind a balancer only many new
// connections lead past one that hangs. So short, spare handshakes run beside one that is late.

package switchboard

import (
	"context"
	"time"
)

const (
	// spareTick is the interval of spare handshakes while the session is in danger.
	spareTick = 250 * time.Millisecond
	// calmTicks lie between two of them at other times.
	calmTicks = 6
)

// handshake is the opening of a stream, up to its hello.
type handshake struct {
	// stream is nil before the hello, and after take.
	stream      *stream
	failure     *Error
	isAbandoned bool
}

func (r *Registry) beginHandshake(way *route, within time.Duration) *handshake {
	h := &handshake{}
	go func() {
		s, failure := r.dial(way, within)

		r.mu.Lock()
		defer r.mu.Unlock()
		h.stream = s
		h.failure = failure
		r.noteRefusal(failure)
		if h.isAbandoned {
			h.abandon()
		}
		r.announceChange()
	}()
	return h
}

func (h *handshake) isOver() bool { return h.stream != nil || h.failure != nil }

// take makes the caller the owner of the stream, if there is one.
func (h *handshake) take() *stream {
	s := h.stream
	h.stream = nil
	return s
}

// abandon closes a stream that nobody has taken, now or when it opens.
func (h *handshake) abandon() {
	h.isAbandoned = true
	if s := h.take(); s != nil {
		// With TLS, Close writes to the socket.
		go s.socket.Close()
	}
}

// raceSpares begins spare handshakes at one address after the other, and returns the first of their
// streams. It returns nil if main is over sooner, or the registry is closed. It releases the lock
// while it waits.
func (r *Registry) raceSpares(main *handshake, way *route) *stream {
	var spares []*handshake
	defer func() {
		for _, spare := range spares {
			spare.abandon()
		}
	}()

	var winner *stream
	isDecided := func() bool {
		for _, spare := range spares {
			if winner == nil {
				winner = spare.take()
			}
		}
		return winner != nil || main.isOver() || r.ctx.Err() != nil
	}

	routes := &round{}
	for ticks := 1; !r.holdsWithin(spareTick, isDecided); ticks++ {
		isDue := r.isSearchUrgent() || ticks%calmTicks == 0
		if !isDue || !r.wantsCarrier() {
			continue
		}

		routes.addRest(way)
		if !routes.hasNext() {
			routes = r.service.cluster.roundFrom(r.service.cluster.next(way.endpoint))
		}
		way = routes.next()
		spares = append(spares, r.beginHandshake(way, dialTime))
	}
	return winner
}

// holdsWithin waits for a condition, and releases the lock meanwhile.
func (r *Registry) holdsWithin(limit time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(r.ctx, limit)
	defer cancel()
	return r.waitUntil(ctx, holds)
}
