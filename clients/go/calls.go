// Calls to one client: body, attempts and result.
//
// A call has no idempotency key. It is sent again only if it had no connection to a process, or if
// the process has answered "applied":"no" for a cause that another process may not have.

package switchboard

import (
	"context"
	"encoding/json"
	"time"
)

const (
	// Default of Call.Timeout, and maximum of Call.Timeout and Call.Wait, as in the API.
	defaultCallTimeout = 30 * time.Second
	callTimeMax        = 5 * time.Minute
	// callGrace is the time for a process to respond, beyond the wait and the timeout.
	callGrace = 5 * time.Second
)

// earlyRefusals are the statuses with which a process or a proxy refuses a request before it passes
// anything on.
var earlyRefusals = []int{301, 302, 307, 308, 400, 401, 403, 404, 405, 407, 411, 413, 414, 415, 421, 431}

// Outcomes of a call, besides [OutcomeUnknown].
const (
	OutcomeReply   Outcome = "reply"    // the handler of the client has returned
	OutcomeError   Outcome = "error"    // the handler has failed; the error is a *HandlerError
	OutcomeNotSent Outcome = "not_sent" // no client has got the call, and none will
)

// Call is a request to one client.
type Call struct {
	// Event is the name by which the client finds its handler.
	Event string
	// Data is any value with a JSON form, but no []byte.
	Data any
	// Devices limits the call to a connection of these devices, as in a [Push].
	Devices []string
	// Wait is the maximum wait for a connection of the user, up to 5 minutes.
	Wait time.Duration
	// Timeout is the maximum wait for the answer after that: 30 s by default, up to 5 minutes.
	Timeout time.Duration
	// Trace is the context of the caller.
	Trace Trace
}

// CallResult is the result of a call. It has an Outcome even beside an error.
type CallResult struct {
	Outcome Outcome `json:"-"`
	// Reply is the answer of the client, with OutcomeReply.
	Reply json.RawMessage `json:"reply"`
	// ID, Connection, Gateway and Granted describe a call that the client has answered.
	ID         string `json:"id"`
	Connection string `json:"connection"`
	Gateway    string `json:"gateway"`
	Granted    uint64 `json:"granted"`
	// Reason explains OutcomeNotSent and OutcomeUnknown, such as "offline" or "timeout". It is
	// "refused" if the request itself is invalid or not allowed.
	Reason string `json:"-"`
	// Candidates are up to 16 connections that match, with the reason "several_connections".
	Candidates []Candidate `json:"-"`

	_ namedFields
}

// Candidate is one of several connections that match a call.
type Candidate struct {
	Connection string `json:"connection"`
	Device     string `json:"device"`

	_ namedFields
}

// retryScope names the further attempts that can mend a failure.
type retryScope int

const (
	noRetry retryScope = iota
	// tryElsewhere is one attempt at each other process.
	tryElsewhere
	// tryLater is also further rounds, until the deadline.
	tryLater
)

type callBody struct {
	Event     string          `json:"event"`
	Data      json.RawMessage `json:"data"`
	Devices   []string        `json:"devices,omitempty"`
	WaitMs    int64           `json:"wait_ms,omitempty"`
	TimeoutMs int64           `json:"timeout_ms"`
}

// Call calls a connection, or the one connection of a user, and returns the answer. A call that may
// have reached a client is never repeated, also not when the context ends.
//
// The error is nil with the outcome reply, a [*HandlerError] with the outcome error, and an
// [*Error] with not_sent and unknown.
func (s *Service) Call(ctx context.Context, to Receiver, call Call) (CallResult, error) {
	body, failure := call.body(to)
	if failure != nil {
		return CallResult{Outcome: OutcomeNotSent, Reason: "refused"}, failure
	}

	waitEnd := time.Now().Add(call.Wait)
	send := func(way *route) ([]byte, *Error) {
		rest := longer(time.Until(waitEnd), 0)
		body.WaitMs = millis(rest)
		r := request{path: to.path() + "/call", body: mustMarshal(body), trace: call.Trace, changes: true}
		return way.send(ctx, r, s.cluster.attempt+rest+fromMillis(body.TimeoutMs)+callGrace)
	}

	return s.cluster.sendAtMostOnce(ctx, send, waitEnd.Add(s.cluster.deadline))
}

func (c Call) body(to Receiver) (callBody, *Error) {
	data, err := marshal(c.Data)
	_, isBinary := c.Data.([]byte)
	switch {
	case to.kind != "user" && to.kind != "connection":
		return callBody{}, errorf(CodeBadRequest, "receiver: a call goes to a user or a connection")
	case to.kind == "connection" && c.Wait != 0:
		return callBody{}, errorf(CodeBadRequest, "Wait: only for a call to a user")
	case c.Wait < 0 || c.Wait > callTimeMax || c.Timeout < 0 || c.Timeout > callTimeMax:
		return callBody{}, errorf(CodeBadRequest, "Wait, Timeout: not within 0 and %v", callTimeMax)
	case isBinary:
		return callBody{}, errorf(CodeBadRequest, "Data: a call has JSON, not bytes")
	case err != nil:
		return callBody{}, errorf(CodeBadRequest, "Data: %v", err)
	}

	timeout := millis(orDefault(c.Timeout, defaultCallTimeout))
	body := callBody{Event: c.Event, Data: data, Devices: c.Devices, TimeoutMs: timeout}
	return body, firstError(to.check(), checkName("Event", c.Event, nameBytesMax), checkFilter("Devices", c.Devices))
}

// sendAtMostOnce starts no attempt after the deadline.
func (c *cluster) sendAtMostOnce(
	ctx context.Context, send func(*route) ([]byte, *Error), deadline time.Time,
) (CallResult, error) {
	var refused failures
	for rounds := 0; ; rounds++ {
		maySucceedLater := false
		isUnreachable := false
		for routes := c.roundFrom(c.preferred.Load()); routes.hasNext(); {
			way := routes.next()
			answer, failure := send(way)
			if failure == nil {
				return answeredCall(answer)
			}

			result, retry := failedCall(failure)
			if ctx.Err() != context.Canceled && (retry != noRetry || result.Reason == "no_response") {
				c.avoid(way)
			}
			if retry == noRetry {
				if result.Outcome == OutcomeUnknown {
					failure.Code = CodeUnknown
				}
				return result, failure
			}

			refused.add(way, failure)
			if ctx.Err() != nil || time.Until(deadline) <= 0 {
				return refusedCall(&refused, ctx.Err())
			}

			routes.addRest(way)
			// A name can have addresses at which no process ever listens, as localhost has.
			isSpare := len(way.excluded) > 0 && failure.Status == 0
			maySucceedLater = maySucceedLater || (retry == tryLater && !isSpare)
			isUnreachable = isUnreachable || result.Reason == "unreachable"
		}

		// The wait for an unreachable gateway is that of Call.Wait, which is over.
		duration := refused.pause(rounds)
		if isUnreachable || !maySucceedLater || duration >= time.Until(deadline) || !pause(ctx, duration) {
			return refusedCall(&refused, ctx.Err())
		}
	}
}

func answeredCall(body []byte) (CallResult, error) {
	var answer struct {
		CallResult
		Error *HandlerError `json:"error"`
		// ReplyError comes from readable.
		ReplyError string `json:"reply_error"`
	}
	if json.Unmarshal(body, &answer) != nil || answer.Granted == 0 {
		return CallResult{Outcome: OutcomeUnknown, Reason: "no_response"}, errForeign(true)
	}

	if answer.ReplyError != "" {
		answer.Error = &HandlerError{Code: answer.ReplyError, Message: unreadable}
	}
	if answer.Error != nil {
		answer.Outcome = OutcomeError
		return answer.CallResult, answer.Error
	}

	answer.Outcome = OutcomeReply
	if answer.Reply == nil {
		answer.Reply = json.RawMessage("null")
	}
	return answer.CallResult, nil
}

// failedCall gives the meaning of a failed attempt.
func failedCall(failure *Error) (CallResult, retryScope) {
	body := failure.refusal
	notSent := func(reason string) CallResult {
		return CallResult{Outcome: OutcomeNotSent, Reason: reason, Candidates: body.Connections}
	}

	fallback := "unavailable"
	if failure.Status == 429 {
		fallback = "rate_limited"
	}

	switch {
	// Without a response, only a request that had no connection is unavailable.
	case failure.Status == 0 && failure.Code == CodeUnavailable:
		return notSent(fallback), tryLater
	case body.Error.Applied == "unknown":
		return CallResult{Outcome: OutcomeUnknown, Reason: orDefault(body.Reason, "no_response")}, noRetry
	case failure.Code == "offline":
		return notSent("offline"), noRetry
	case body.Error.Applied == "no" && (body.Reason != "" || failure.Code == CodeUnavailable):
		return notSent(orDefault(body.Reason, fallback)), retryScopeOf(body)
	case failure.Status == 429:
		return notSent(fallback), noRetry
	case contains(earlyRefusals, failure.Status):
		return notSent("refused"), noRetry
	}
	return CallResult{Outcome: OutcomeUnknown, Reason: "no_response"}, noRetry
}

func retryScopeOf(body refusal) retryScope {
	switch body.Reason {
	case "unreachable":
		return tryElsewhere
	case "too_many_calls":
		// The limit of a connection is the same for every process.
		if body.Connection == "" {
			return tryLater
		}
	case "", "stopping", "no_majority":
		return tryLater
	}
	return noRetry
}

// refusedCall has the reason of a process that has responded, and the messages of all.
func refusedCall(refused *failures, cause error) (CallResult, error) {
	var chosen Error
	for _, one := range refused.endpoints {
		if failure := refused.latest[one]; failure.Status != 0 || chosen.Status == 0 {
			chosen = *failure
		}
	}

	result, _ := failedCall(&chosen)
	chosen.Message = refused.messages()
	chosen.cause = cause
	return result, &chosen
}
