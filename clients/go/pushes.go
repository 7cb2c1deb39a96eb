// Bodies and results of pushes.

package switchboard

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"time"
)

// Ack is the condition under which a connection counts as delivered.
type Ack string

// Values of [Ack].
const (
	AckNone    Ack = "none"    // the message is in the queue of the socket
	AckWritten Ack = "written" // the message is in the socket; the default
	AckClient  Ack = "client"  // the client has acknowledged the message
)

// Push is a message with the terms of its delivery.
type Push struct {
	// Event is the name of the message.
	Event string
	// Data is any value with a JSON form. A []byte is a binary payload, and a json.RawMessage is
	// JSON as it is.
	Data any
	Ack  Ack
	// Timeout is the maximum wait for Ack: 2 s by default.
	Timeout time.Duration
	// TTL is how long the message waits for disconnected clients. With 0 the cluster decides, and
	// with a negative time the message does not wait.
	TTL time.Duration
	// Store says whether the message is stored. With nil, the rule of a topic decides.
	Store *bool
	// Devices limits the push to these devices. nil means all, and an empty list is refused. So begin
	// a computed list with []string{}.
	Devices []string
	// Except lists the IDs of connections that do not get the message.
	Except []string
	// RatePerSecond paces a push to one topic or to all, with AckNone.
	RatePerSecond int
	// IdempotencyKey lets the application repeat the push. By default each push has a random one.
	IdempotencyKey string
	// Trace is the context of the sender. Only a Service sends it: a push on the session stream of a
	// Registry has none.
	Trace Trace
}

// Outcome says what became of a push or a call.
type Outcome string

// Outcomes of a push that come without an error.
const (
	OutcomeDelivered Outcome = "delivered" // every connection has the message
	OutcomeAccepted  Outcome = "accepted"  // the message waits for sockets or clients, or is stored
	OutcomeStale     Outcome = "stale"     // nothing failed, but it may have missed clients
	OutcomePartial   Outcome = "partial"   // some connections were not reached in time
	OutcomeFailed    Outcome = "failed"    // no connection was reached in time
	OutcomeOffline   Outcome = "offline"   // nobody is connected; exact
)

// Outcomes of a push that come with an [Error].
const (
	OutcomeUnavailable Outcome = "unavailable" // nothing was sent in time
	OutcomeUnknown     Outcome = "unknown"     // the push or the call may have arrived
	OutcomeRefused     Outcome = "refused"     // the push is invalid or not allowed
)

// PushResult is the result of a push. It has an Outcome even beside an error.
type PushResult struct {
	Outcome Outcome `json:"outcome"`
	// ID is that of the message.
	ID string `json:"id"`
	// Delivered and Failed count connections.
	Delivered int `json:"delivered"`
	Failed    int `json:"failed"`
	// Queued counts disconnected clients that get the message if they resume.
	Queued int `json:"queued"`
	// ReplyErrors counts connections that acknowledged the message, and whose reply is lacking.
	ReplyErrors int `json:"reply_errors"`
	// Revision is that of the directory. With OutcomeOffline, nobody was connected at it.
	Revision uint64 `json:"revision"`
	// Position is the place of a stored message in its stream.
	Position string `json:"position"`
	// Offline says that nobody is connected, also for a stored message. nil means unknown.
	Offline *bool     `json:"offline"`
	Results []Receipt `json:"results"`
	// Unanswered names gateways that may or may not have written the message.
	Unanswered []string `json:"unanswered"`
	// IdempotencyKey is the key with which the push can be repeated.
	IdempotencyKey string `json:"-"`

	_ namedFields
}

// Receipt is the result of a push for one connection.
type Receipt struct {
	Connection string `json:"connection"`
	Gateway    string `json:"gateway"`
	Epoch      uint64 `json:"epoch"`
	// Status is acked, written, queued, gone, fenced, slow, refused, unreachable or timeout.
	Status string `json:"status"`
	// Reply is the answer of the client, with AckClient. ReplyError says why it is lacking.
	Reply      json.RawMessage `json:"reply"`
	ReplyError string          `json:"reply_error"`

	_ namedFields
}

type pushBody struct {
	receiverFields
	Event          string          `json:"event,omitempty"`
	Data           json.RawMessage `json:"data,omitempty"`
	DataB64        *string         `json:"data_b64,omitempty"`
	Ack            Ack             `json:"ack,omitempty"`
	TimeoutMs      int64           `json:"timeout_ms,omitempty"`
	TTLMs          *int64          `json:"ttl_ms,omitempty"`
	Store          *bool           `json:"store,omitempty"`
	Devices        []string        `json:"devices,omitempty"`
	Except         []string        `json:"except,omitempty"`
	RatePerS       int             `json:"rate_per_s,omitempty"`
	IdempotencyKey string          `json:"idempotency_key,omitempty"`
}

// body checks a push, and returns its fields without a binary payload.
func (p Push) body(to receiverFields) (pushBody, *Error) {
	body := pushBody{
		receiverFields: to, Event: p.Event, Ack: p.Ack, TimeoutMs: millis(p.Timeout), Store: p.Store,
		Devices: p.Devices, Except: p.Except, RatePerS: p.RatePerSecond,
	}
	if p.TTL != 0 {
		ttl := millis(longer(p.TTL, 0))
		body.TTLMs = &ttl
	}

	if failure := checkTimeout(p.Timeout); failure != nil {
		return body, failure
	}
	if p.RatePerSecond != 0 && (to.Users != nil || to.Topics != nil) {
		return body, errorf(CodeBadRequest, "RatePerSecond: a push to a list of users or topics has no rate")
	}
	if _, isBinary := p.Data.([]byte); !isBinary {
		var err error
		if body.Data, err = marshal(p.Data); err != nil {
			return body, errorf(CodeBadRequest, "Data: %v", err)
		}
	}

	return body, firstError(
		checkFilter("Devices", p.Devices),
		checkOptionalName("Event", p.Event, nameBytesMax),
		checkOptionalName("IdempotencyKey", p.IdempotencyKey, nameBytesMax),
	)
}

// request is a push in the HTTP API, without its path.
func (p Push) request(to receiverFields, idempotencyKey string) (request, *Error) {
	body, failure := p.body(to)
	if failure != nil {
		return request{}, failure
	}

	if binary, isBinary := p.Data.([]byte); isBinary {
		text := base64.StdEncoding.EncodeToString(binary)
		body.DataB64 = &text
	}
	return request{body: mustMarshal(body), idempotencyKey: idempotencyKey, trace: p.Trace, changes: true}, nil
}

// attempts describes the attempts of one push.
type attempts struct {
	idempotencyKey string
	// lost says whether an earlier attempt may have delivered the message.
	lost bool
}

func attemptsOf(push Push) attempts {
	if push.IdempotencyKey == "" {
		return attempts{idempotencyKey: randomHex(16)}
	}
	return attempts{idempotencyKey: push.IdempotencyKey}
}

// pushReport is a successful response to a push.
type pushReport struct {
	PushResult
	Stale bool `json:"stale"`
}

// answered is the result of a push with a successful response.
func (a attempts) answered(body []byte) (PushResult, error) {
	var report pushReport
	if err := json.Unmarshal(body, &report); err != nil || report.Outcome == "" {
		return a.failed(errForeign(true))
	}
	return a.reported(report)
}

func (a attempts) reported(report pushReport) (PushResult, error) {
	result := report.PushResult
	result.IdempotencyKey = a.idempotencyKey

	if a.lost && result.Outcome == OutcomeFailed && result.Position == "" {
		return a.failed(errorf(CodeUnavailable, "no connection was reached"))
	}
	if report.Stale && (result.Outcome == OutcomeDelivered || result.Outcome == OutcomeAccepted) {
		result.Outcome = OutcomeStale
	}
	return result, nil
}

// failed is the result of a push whose last attempt has failed.
func (a attempts) failed(failure *Error) (PushResult, error) {
	result := PushResult{Outcome: OutcomeRefused, IdempotencyKey: a.idempotencyKey}
	switch {
	case failure.Code == CodeUnknown:
		result.Outcome = OutcomeUnknown
	case a.lost:
		result.Outcome = OutcomeUnknown
		message := failure.Message + "; an earlier attempt may have delivered the message"
		failure = &Error{Code: CodeUnknown, Message: message, cause: failure.cause}
	case failure.Code == CodeUnavailable:
		result.Outcome = OutcomeUnavailable
	case failure.Code == "offline":
		offline := true
		result.Outcome = OutcomeOffline
		result.Offline = &offline
		result.Queued = failure.refusal.Queued
		if revision := failure.refusal.AsOfRevision; revision != nil {
			result.Revision = *revision
		}
		return result, nil
	}
	return result, failure
}

// errForeign is the error for a successful response of another form than that of the API.
func errForeign(changes bool) *Error {
	return unsettled(changes, errors.New("a response that is not from Switchboard"))
}
