// Calls that the registry has passed to its sockets, and that wait for their answers.

package switchboard

import (
	"context"
	"encoding/json"
	"time"
)

// callsPerSocketMax is the maximum of open calls of one socket, as in the gateways of Switchboard.
const callsPerSocketMax = 512

// Statuses of a call. Besides gone and fenced, unsupported and busy promise that nothing was
// written, so none of these follows the start of CallReceiver.Call.
const (
	statusAnswered     status = "answered"
	statusUnsupported  status = "unsupported"
	statusBusy         status = "busy"
	statusDisconnected status = "disconnected"
	// statusCancelled is sent to nobody.
	statusCancelled status = "cancelled"
)

type callAnswer struct {
	Status status          `json:"status"`
	Reply  json.RawMessage `json:"reply,omitempty"`
	Error  *HandlerError   `json:"error,omitempty"`
}

type callResult struct {
	Call callAnswer `json:"call"`
}

func (callResult) shrunk() any {
	failure := &HandlerError{Code: CodeTooLarge, Message: "the answer does not fit into a frame"}
	return json.RawMessage(mustMarshal(callResult{callAnswer{Status: statusAnswered, Error: failure}}))
}

// IncomingCall is a call to a socket of your server. Reply and Fail work from any goroutine. They
// do nothing if the call has ended, or is nil.
type IncomingCall struct {
	ID    string
	Event string
	Data  json.RawMessage
	// Timeout is the time for the answer.
	Timeout time.Duration
	// Granted is the revision at which the connection was granted.
	Granted uint64
	Trace   Trace

	open *openCall
}

// openCall is the job that passes a call to a socket, and the state of the call until its end.
type openCall struct {
	id           string
	bytes        int
	public       *IncomingCall
	registration *Registration
	from         responder
	ctx          context.Context
	cancel       context.CancelFunc
	timer        *timer
	hasBegun     bool
	// ending is "" while the call is open.
	ending status
}

// OpenCall returns the call with this ID that waits for the answer of the socket, or nil.
func (reg *Registration) OpenCall(id string) *IncomingCall {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	if c := reg.calls[id]; c != nil && c.hasBegun {
		return c.public
	}
	return nil
}

// Reply passes the answer of the client to the caller. A value without a JSON form becomes the
// error invalid.
func (c *IncomingCall) Reply(reply any) {
	text, err := marshal(reply)
	c.answer(callAnswer{Status: statusAnswered, Reply: text}, err)
}

// Fail tells the caller that the handler of the client has failed. data can be nil.
func (c *IncomingCall) Fail(code, message string, data any) {
	failure := &HandlerError{Code: orDefault(code, "failed"), Message: message}
	text, err := marshal(data)
	if string(text) != "null" {
		failure.Data = text
	}
	c.answer(callAnswer{Status: statusAnswered, Error: failure}, err)
}

// Interruption says why the call has ended without an answer: "timeout", "cancelled" or
// "disconnected". It is "" for an open call and for an answered one.
func (c *IncomingCall) Interruption() string {
	mu := &c.open.registration.registry.mu
	mu.Lock()
	defer mu.Unlock()

	if c.open.ending == statusAnswered {
		return ""
	}
	return string(c.open.ending)
}

// answer takes the lock. err is that of the encoding of the answer.
func (c *IncomingCall) answer(answer callAnswer, err error) {
	if c == nil {
		return
	}

	if err != nil {
		failure := &HandlerError{Code: "invalid", Message: "the answer has no JSON form: " + err.Error()}
		answer = callAnswer{Status: statusAnswered, Error: failure}
	}

	mu := &c.open.registration.registry.mu
	mu.Lock()
	defer mu.Unlock()
	c.open.finish(answer)
}

func (r *Registry) takeCall(request *delivery, from responder) {
	reg := r.find(request.Connection)
	if refusal := r.refuseCall(reg, request.ID); refusal != "" {
		from.answer(callResult{callAnswer{Status: refusal}})
		return
	}
	if request.DataError != "" {
		r.logUnreadable()
		failure := &HandlerError{Code: request.DataError, Message: unreadable}
		from.answer(callResult{callAnswer{Status: statusAnswered, Error: failure}})
		return
	}

	c := &openCall{id: request.ID, bytes: len(request.Data), registration: reg, from: from}
	c.public = &IncomingCall{
		ID: request.ID, Event: request.Event, Data: request.Data, Timeout: fromMillis(request.TimeoutMs),
		Granted: request.Granted, Trace: request.Trace, open: c,
	}
	if request.Data == nil {
		c.public.Data = json.RawMessage("null")
	}

	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.timer = r.after(c.public.Timeout, func() { c.finish(callAnswer{Status: statusTimeout}) })
	from.onCancel(func() { c.finish(callAnswer{Status: statusCancelled}) })

	if reg.calls == nil {
		reg.calls = map[string]*openCall{}
	}
	reg.calls[c.id] = c
	r.openCalls++

	// A full queue ends the registration, and with it this call.
	reg.enqueue(c)
}

func (r *Registry) refuseCall(reg *Registration, id string) status {
	if blockedStatus := reg.blockedStatus(); blockedStatus != "" {
		return blockedStatus
	}
	if _, takesCalls := reg.client.(CallReceiver); !takesCalls {
		return statusUnsupported
	}
	if r.openCalls >= r.settings.CallsMax || len(reg.calls) >= callsPerSocketMax || reg.calls[id] != nil {
		return statusBusy
	}
	return ""
}

func (c *openCall) size() int { return c.bytes }

// begin checks the lease once more, because the call may have waited in the queue.
func (c *openCall) begin() bool {
	if blockedStatus := c.registration.blockedStatus(); blockedStatus != "" {
		c.finish(callAnswer{Status: blockedStatus})
	}
	c.hasBegun = c.ending == ""
	return c.hasBegun
}

func (c *openCall) run() error { return c.registration.client.(CallReceiver).Call(c.ctx, c.public) }

func (c *openCall) end(err error) {
	if err != nil {
		c.finish(callAnswer{Status: statusDisconnected})
	}
}

func (c *openCall) finish(answer callAnswer) {
	if c.ending != "" {
		return
	}

	c.ending = answer.Status
	c.timer.stop()
	c.cancel()
	delete(c.registration.calls, c.id)
	c.registration.registry.openCalls--

	if answer.Status != statusCancelled {
		c.from.answer(callResult{answer})
	}
}

func (reg *Registration) disconnectCalls() {
	for _, c := range reg.calls {
		if c.hasBegun {
			c.finish(callAnswer{Status: statusDisconnected})
		} else {
			c.finish(callAnswer{Status: statusGone})
		}
	}
}
