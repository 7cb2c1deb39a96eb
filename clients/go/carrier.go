// Search for a carrier: the gateway to which the session is attached.

package switchboard

import (
	"context"
	"fmt"
	"time"
)

const (
	// Time at one address in the first round: for the WebSocket, and for the attach.
	dialTime   = time.Second
	attachTime = 2 * time.Second
	// After eagerRounds, the pause grows no further while the session may live: 0.4 s.
	eagerRounds = 3
	// refusedKeyPause is the pause after a round in which each address has refused the key.
	refusedKeyPause = 3 * time.Second
	// formerStreamTime outlasts the longest call. A former carrier usually closes sooner.
	formerStreamTime = callTimeMax + 10*time.Second

	closeKeyRevoked = 4401
)

type carrierState struct {
	// current is the stream of the latest attach. It may be closed, and is nil at first.
	current *stream
	// streams has all open ones: also those of former carriers, and one that attaches.
	streams map[*stream]struct{}
	// next is the first address of the next round.
	next       *endpoint
	attachment uint64
	reconnects uint64
	isWanted   bool
	// isSearching says whether the goroutine of the search runs.
	isSearching bool
	// rounds counts those of the search since a carrier last worked.
	rounds int
	// wakeSearch ends the pause between two rounds.
	wakeSearch chan struct{}
}

type attachRequest struct {
	Gateway    string `json:"gateway"`
	Nonce      string `json:"nonce"`
	Attachment uint64 `json:"attachment"`
	Session    string `json:"session,omitempty"`
	URL        string `json:"url,omitempty"`
	LeaseMs    int64  `json:"lease_ms"`
	Kinds      bool   `json:"kinds"`
	Socket     string `json:"socket,omitempty"`
	ReattachMs int64  `json:"reattach_ms,omitempty"`
}

// findCarrier attaches on a new stream. The old one stays in use until then.
func (r *Registry) findCarrier() {
	if r.ctx.Err() != nil {
		return
	}

	r.expectResults()
	r.carrier.isWanted = true
	if !r.carrier.isSearching {
		r.carrier.isSearching = true
		go r.search()
	}
}

// carrierWorks ends the search after a successful sync, unless the carrier has sent move.
func (r *Registry) carrierWorks() {
	c := &r.carrier
	c.current.hasWorked = true
	if !c.current.mustMove {
		c.isWanted = false
		c.rounds = 0
		r.logRecovery()
	}
}

// streamClosed reacts to the end of any stream.
func (r *Registry) streamClosed(s *stream, code int, cause error) {
	c := &r.carrier
	delete(c.streams, s)
	if s == c.current && r.ctx.Err() == nil {
		if code == closeKeyRevoked {
			failure := errorf("unauthorized", "%s has ended the session for its key or its app: %v", s.name(), cause)
			r.session.isKeyRefused = true
			r.revokeLease(failure)
			r.logOnce(Logger.Error, "revoked", "%s", failure.Message)
		}

		// The carrier may end the session unless another attach follows soon.
		if s.hasWorked {
			c.rounds = 0
			select {
			case c.wakeSearch <- struct{}{}:
			default:
			}
		}
		r.findCarrier()
	}

	r.sendPushes()
	r.announceChange()
}

func (r *Registry) closeStreams() {
	for s := range r.carrier.streams {
		s.close(0, ErrClosed)
	}
}

// closeStreamsBefore closes the streams of earlier attachments.
func (r *Registry) closeStreamsBefore(later *stream) {
	for s := range r.carrier.streams {
		if s.attachment != 0 && s.attachment < later.attachment {
			s.close(0, errReplaced)
		}
	}
}

// search is the goroutine that tries all addresses in rounds, while a carrier is wanted.
func (r *Registry) search() {
	r.mu.Lock()
	defer r.mu.Unlock()

	c := &r.carrier
	isKeyRefused := false
	for r.wantsCarrier() {
		if c.rounds > 0 && isKeyRefused {
			r.pauseSearch(refusedKeyPause)
		} else if c.rounds > eagerRounds && r.isSearchUrgent() {
			r.pauseSearch(backoff(eagerRounds))
		} else if c.rounds > 0 {
			r.pauseSearch(backoff(c.rounds))
		}

		c.rounds++
		failed := r.attachAnywhere()
		isKeyRefused = false
		if failed != nil && r.wantsCarrier() {
			isKeyRefused = r.reportRound(failed)
		}
	}

	c.isSearching = false
}

// isSearchUrgent reports whether a pause endangers the session. A drained carrier serves it for
// any time.
func (r *Registry) isSearchUrgent() bool {
	s := r.carrier.current
	isOnlyMoving := s.holdsSession() && s.mustMove && !s.isSilent() && r.session.failures == 0
	return r.session.mayLive() && !isOnlyMoving
}

func (r *Registry) wantsCarrier() bool { return r.carrier.isWanted && r.ctx.Err() == nil }

// attachAnywhere makes one round, and returns its failures unless an attempt succeeds.
func (r *Registry) attachAnywhere() *failures {
	if current := r.carrier.current; current != nil {
		current.route.demote()
	}

	failed := &failures{}
	for routes := r.service.cluster.roundFrom(r.carrier.next); routes.hasNext() && r.wantsCarrier(); {
		way := routes.next()
		failure := r.attempt(way)
		if failure == nil {
			return nil
		}

		failed.add(way, failure)
		way.demote()
		routes.addRest(way)
	}
	return failed
}

// pauseSearch releases the lock for a pause.
func (r *Registry) pauseSearch(duration time.Duration) {
	r.mu.Unlock()
	defer r.mu.Lock()

	ctx, cancel := context.WithTimeout(r.ctx, duration)
	defer cancel()

	select {
	case <-r.carrier.wakeSearch:
	case <-ctx.Done():
	}
}

// reportRound logs a round in which all addresses have failed, and reports whether all have refused
// the key.
func (r *Registry) reportRound(failed *failures) (isKeyRefused bool) {
	kind := failureUnavailable
	problem := "no gateway of the cluster takes the session"
	code := CodeUnavailable
	keyRefusals := 0
	for _, one := range failed.endpoints {
		switch status := failed.latest[one].Status; {
		case status == 401 || status == 403:
			kind = "key"
			problem = "the cluster refuses the key"
			code = failed.latest[one].Code
			keyRefusals++
		case keyRefusals == 0 && (status == 400 || status == 404 || status == 409):
			kind = fmt.Sprint("refusal ", status)
			problem = "the cluster refuses the session"
			code = failed.latest[one].Code
		}
	}

	if !r.carrier.current.holdsSession() || !r.hasLease() {
		r.loseCluster(errorf(code, "%s: %s", problem, failed.messages()))
	}

	level := Logger.Error
	if kind == failureUnavailable {
		level = Logger.Warn
	}
	r.logOnce(level, kind, "%s; trying again: %s", problem, failed.messages())
	return keyRefusals == len(failed.endpoints)
}

// attemptTimeout doubles a time with each round, up to the lease. Otherwise a slow cluster would
// finish no attempt.
func (r *Registry) attemptTimeout(first time.Duration) time.Duration {
	timeout := first
	for round := 1; round < r.carrier.rounds && timeout < r.settings.Lease; round++ {
		timeout *= 2
	}

	if timeout > first && timeout > r.settings.Lease {
		return r.settings.Lease
	}
	return timeout
}

// attempt attaches at one address, or on a spare stream that opens sooner. It releases the lock
// while it waits.
func (r *Registry) attempt(way *route) *Error {
	main := r.beginHandshake(way, r.attemptTimeout(dialTime))
	defer main.abandon()

	// The main handshake goes on, or a quick gateway that refuses would hide a slow one.
	for spare := r.raceSpares(main, way); spare != nil; spare = r.raceSpares(main, way) {
		if r.attach(spare, attachTime) == nil {
			way.demote()
			return nil
		}
	}

	if s := main.take(); s != nil {
		return r.attach(s, r.attemptTimeout(attachTime))
	}
	return main.failure
}

// attach makes a new stream the current one, or closes it. It releases the lock while it waits.
func (r *Registry) attach(s *stream, within time.Duration) (failure *Error) {
	c := &r.carrier
	s.start()
	if !r.wantsCarrier() {
		s.close(0, ErrClosed)
		return nil
	}

	c.attachment++
	s.attachment = c.attachment

	sent := time.Now()
	isAnswered := false
	// The reader adopts the stream, because the next frame may belong to the new session.
	s.request(outgoing{kind: "attach", body: r.attachRequest(s)}, func(raw response) {
		var answer syncResponse
		answer, failure = renewalOf(raw)
		if failure == nil {
			r.adopt(s, sent, answer)
		} else {
			r.noteRefusal(failure)
			s.close(0, failure)
		}
		isAnswered = true
		r.announceChange()
	})

	if !r.holdsWithin(within, func() bool { return isAnswered }) {
		s.close(0, fmt.Errorf("no response to the attach within %v", within))
	}
	return failure
}

// noteRefusal takes the failure of a handshake or an attach, which can be nil.
func (r *Registry) noteRefusal(failure *Error) {
	if failure != nil && failure.refusesKey() {
		r.session.isKeyRefused = true
	}
}

func (r *Registry) attachRequest(s *stream) attachRequest {
	return attachRequest{
		Gateway:    r.settings.Name,
		Nonce:      r.nonce,
		Attachment: s.attachment,
		Session:    r.session.id,
		URL:        r.settings.URL,
		LeaseMs:    millis(r.settings.Lease),
		Kinds:      true,
		// A connection of Settings.DialContext may have no address.
		Socket:     fmt.Sprint(s.socket.LocalAddr()),
		ReattachMs: millis(r.settings.Reattach),
	}
}

func (r *Registry) adopt(s *stream, sent time.Time, answer syncResponse) {
	c := &r.carrier
	former := c.current
	c.current = s
	c.next = r.service.cluster.next(s.route.endpoint)
	c.isWanted = s.mustMove
	if former != nil {
		c.reconnects++
	}

	isSameSession := answer.Session == r.session.id
	r.attached(sent, answer)

	if former != nil && (former.isSilent() || !isSameSession) {
		former.close(0, errReplaced)
	} else if former != nil && !former.isClosed {
		former.expiry = r.after(formerStreamTime, func() { former.close(0, errReplaced) })
	}

	r.renewWatches()
	r.sendPushes()
}
