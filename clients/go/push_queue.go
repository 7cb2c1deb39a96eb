// Pushes of the process: in order on the stream, with a bounded queue behind those in flight.

package switchboard

import (
	"container/list"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
)

const (
	queuedPushesMax = 10000
	queuedBytesMax  = 32 << 20
	// openBytesMax bounds the pushes that a renewal of the lease can find ahead of it.
	openBytesMax = 8 << 20
)

type pushQueue struct {
	lastNumber uint64
	// queued has the pushes that wait for a stream, ordered by number.
	queued      list.List
	queuedBytes int
	// All open pushes are on the stream openOn, so that none overtakes another.
	open, openBytes int
	openOn          *stream
	// unfinished counts the pushes without a result.
	unfinished, unfinishedBytes int
}

// PendingPush is a push of a [Registry] that has begun.
type PendingPush struct {
	registry *Registry
	number   uint64
	to       Receiver
	body     json.RawMessage
	// beganMs is the time of StartPush for all attempts, and nil for a push without a cutoff.
	beganMs *uint64
	// payload is nil for JSON data. payloadBytes counts as the cluster does.
	payload      []byte
	payloadBytes int
	frameBytes   int
	tried        attempts
	// The push is in the queue, or open on a stream, or neither once it has a result.
	queued *list.Element
	isOpen bool
	expiry *timer

	done   chan struct{}
	result PushResult
	err    error
}

// Push sends a message on the session stream, with the results of [Service.Push]. The key needs the
// role push. If the context ends first, a push that still waits in the queue is dropped.
func (r *Registry) Push(ctx context.Context, to Receiver, push Push) (PushResult, error) {
	if err := ctx.Err(); err != nil {
		return attemptsOf(push).failed(unsettled(false, err))
	}
	return r.StartPush(to, push).Wait(ctx)
}

// StartPush is Push without the wait. Pushes reach each receiver in the order in which they start.
// The result need not be read: the registry logs refusals and losses.
func (r *Registry) StartPush(to Receiver, push Push) *PendingPush {
	// The notice of a loss needs the list later, when the application may have changed it.
	to.topics = append([]string(nil), to.topics...)
	p := &PendingPush{registry: r, to: to, tried: attemptsOf(push), done: make(chan struct{})}
	if to.hasCutoff() {
		nowMs := clockNow()
		p.beganMs = &nowMs
	}
	failure := firstError(to.check(), p.encode(to, push))

	r.mu.Lock()
	defer r.mu.Unlock()

	q := &r.pushes
	q.unfinished++
	q.unfinishedBytes += p.frameBytes
	if failure == nil {
		failure = r.admit(p)
	}
	if failure != nil {
		p.fail(failure)
		return p
	}

	q.lastNumber++
	p.number = q.lastNumber
	p.queued = q.queued.PushBack(p)
	q.queuedBytes += p.frameBytes

	within := r.service.cluster.pushDeadline + push.Timeout
	p.expiry = r.after(within, func() { p.giveUp(fmt.Errorf("no result within %v", within)) })

	r.start()
	r.sendPushes()
	return p
}

// Wait returns the result, as [Registry.Push] does.
func (p *PendingPush) Wait(ctx context.Context) (PushResult, error) {
	if err := waitFor(ctx, p.done); err != nil {
		p.registry.mu.Lock()
		defer p.registry.mu.Unlock()
		p.giveUp(err)
	}
	return p.result, p.err
}

// encode copies the push, because the application may change its data. It runs without the lock.
func (p *PendingPush) encode(to Receiver, push Push) *Error {
	body, failure := push.body(to.fields())
	if failure != nil {
		return failure
	}

	body.IdempotencyKey = p.tried.idempotencyKey
	p.body = mustMarshal(body)
	p.payloadBytes = len(body.Data)
	if binary, isBinary := push.Data.([]byte); isBinary {
		p.payload = append([]byte{}, binary...)
		p.payloadBytes = base64.StdEncoding.EncodedLen(len(binary))
	}
	p.frameBytes = envelopeBytesMax + len(p.body) + len(p.payload)
	return nil
}

func (r *Registry) admit(p *PendingPush) *Error {
	limits := hello{PushBytesMax: queuedBytesMax, FrameBytesMax: queuedBytesMax}
	if r.carrier.current != nil {
		limits = r.carrier.current.hello
	}
	if failure := p.checkSize(limits); failure != nil {
		return failure
	}

	if r.phase == phaseClosing {
		return unsettled(false, ErrClosed)
	}
	if q := &r.pushes; q.queued.Len() >= queuedPushesMax || q.queuedBytes+p.frameBytes > queuedBytesMax {
		const format = "the queue is full: %d pushes with %d bytes"
		return unsettled(false, fmt.Errorf(format, q.queued.Len(), q.queuedBytes))
	}
	return nil
}

func (p *PendingPush) checkSize(limits hello) *Error {
	if p.payloadBytes > limits.PushBytesMax {
		return errorf(CodeTooLarge, "the payload is too large: %d bytes; at most %d",
			p.payloadBytes, limits.PushBytesMax)
	}
	if p.frameBytes > limits.FrameBytesMax {
		return errorf(CodeTooLarge, "the push is too large: %d bytes; at most %d", p.frameBytes, limits.FrameBytesMax)
	}
	return nil
}

// sendPushes sends as many queued pushes as the carrier takes.
func (r *Registry) sendPushes() {
	q := &r.pushes
	s := r.carrier.current
	if !s.holdsSession() || s.isSilent() || (q.open > 0 && q.openOn != s) {
		return
	}

	for q.queued.Len() > 0 && q.open < s.hello.PushesMax && q.openBytes < openBytesMax {
		p := q.queued.Front().Value.(*PendingPush)
		if failure := p.checkSize(s.hello); failure != nil {
			p.fail(failure)
			continue
		}

		p.dequeue()
		p.isOpen = true
		q.open++
		q.openBytes += p.frameBytes
		q.openOn = s
		frame := outgoing{kind: "push", beganMs: p.beganMs, body: p.body, payload: p.payload}
		s.request(frame, func(answer response) {
			q.open--
			q.openBytes -= p.frameBytes
			p.answered(answer)
			r.sendPushes()
		})
	}
}

func (p *PendingPush) answered(answer response) {
	p.isOpen = false
	failure := answer.failure(true)

	switch {
	case isClosed(p.done):
		p.registry.reportLoss(p.to, failure)
	case failure == nil:
		p.finish(p.tried.answered(answer.body))
	// Any response is final, because another attempt would be behind later pushes.
	case answer.status == 0:
		p.tried.lost = true
		p.requeue()
	default:
		p.fail(failure)
	}
}

func (p *PendingPush) requeue() {
	q := &p.registry.pushes
	q.queuedBytes += p.frameBytes

	for later := q.queued.Front(); later != nil; later = later.Next() {
		if later.Value.(*PendingPush).number > p.number {
			p.queued = q.queued.InsertBefore(p, later)
			return
		}
	}
	p.queued = q.queued.PushBack(p)
}

func (p *PendingPush) dequeue() {
	if q := &p.registry.pushes; p.queued != nil {
		q.queued.Remove(p.queued)
		q.queuedBytes -= p.frameBytes
		p.queued = nil
	}
}

func (p *PendingPush) giveUp(cause error) {
	if !isClosed(p.done) {
		p.fail(unsettled(p.isOpen, cause))
	}
}

func (p *PendingPush) fail(failure *Error) {
	result, err := p.tried.failed(failure)
	// A missing session or connection is an everyday result.
	if result.Outcome == OutcomeRefused && failure.Status != 404 {
		p.registry.logRarely("push "+failure.Code, "a push is refused: %v", failure)
	}
	if !p.isOpen {
		p.registry.reportLoss(p.to, failure)
	}
	p.finish(result, err)
}

func (p *PendingPush) finish(result PushResult, err error) {
	r := p.registry
	p.dequeue()
	p.expiry.stop()

	p.result = result
	p.err = err
	p.body = nil
	p.payload = nil
	close(p.done)

	r.pushes.unfinished--
	r.pushes.unfinishedBytes -= p.frameBytes
	if r.pushes.unfinished == 0 {
		r.announceChange()
	}
}

// abandonPushes ends the queued pushes, which after the end of all streams are all pushes.
func (r *Registry) abandonPushes() {
	queued := &r.pushes.queued
	for queued.Len() > 0 {
		queued.Front().Value.(*PendingPush).giveUp(ErrClosed)
	}
}
