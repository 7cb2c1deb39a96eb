// Calls: their attempts at the caller, and their limits at the registry.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

type callEnd struct {
	CallResult
	err error
}

// startCall returns when the agent has the call.
func (s *scene) startCall(ctx context.Context, from *Service, a agent) (receivedCall, <-chan callEnd) {
	s.Helper()
	for {
		ended := make(chan callEnd, 1)
		go func() {
			result, err := from.Call(ctx, ToUser(a.user), Call{Event: "job", Data: 7, Timeout: callTimeMax})
			ended <- callEnd{result, err}
		}()
		select {
		case call := <-a.calls:
			s.equal([]any{call.Event, string(call.Data), call.Granted}, []any{"job", "7", a.Since()})
			return call, ended
		case end := <-ended:
			if end.Reason != "stalled" && end.Reason != "unreachable" {
				s.Fatalf("the call ends before the agent has it: %+v", end)
			}
		}
	}
}

func TestAnswersOfCalls(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	a := s.connectAgent(on)
	service := s.serviceAt(s.refusingAPI(), s.apis[0])

	call, ended := s.startCall(s.ctx, service, a)
	a.OpenCall(call.ID).Reply([]string{"done"})
	a.OpenCall(call.ID).Reply("late")
	end := receive(s, ended)
	s.ok(end.err)
	s.equal(end.CallResult, CallResult{
		Outcome: OutcomeReply, Reply: json.RawMessage(`["done"]`), ID: call.ID, Connection: a.Connection(),
		Gateway: on.Name(), Granted: a.Since(),
	})

	for code, answer := range map[string]func(*IncomingCall){
		"jammed":     func(call *IncomingCall) { call.Fail("jammed", "the door is stuck", 3) },
		"invalid":    func(call *IncomingCall) { call.Reply(make(chan int)) },
		CodeTooLarge: func(call *IncomingCall) { call.Reply(strings.Repeat("x", 5<<20)) },
	} {
		call, ended = s.startCall(s.ctx, service, a)
		answer(call.IncomingCall)
		var failure *HandlerError
		end = receive(s, ended)
		s.equal([]any{end.Outcome, errors.As(end.err, &failure)}, []any{OutcomeError, true})
		s.equal([]any{failure.Code, string(failure.Data) == "3"}, []any{code, code == "jammed"})
	}
}

func TestInterruptedCallsAreUnknown(t *testing.T) {
	s := begin(t)
	a := s.connectAgent(s.server(RegistrySettings{}))
	ctx, cancel := context.WithCancel(s.ctx)
	call, ended := s.startCall(ctx, s.service, a)
	cancel()
	end := receive(s, ended)
	s.equal([]any{end.Outcome, errors.Is(end.err, context.Canceled)}, []any{OutcomeUnknown, true})
	receive(s, call.done)
	s.equal(call.Interruption(), "cancelled")

	call, ended = s.startCall(s.ctx, s.service, a)
	a.Unregister()
	end = receive(s, ended)
	s.equal([]any{end.Outcome, end.Reason, call.Interruption()}, []any{OutcomeUnknown, "disconnected", "disconnected"})
}

func TestCallsThatNoClientGets(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{CallsMax: 1})
	reasonOf := func(to Receiver) string {
		result, err := s.call(s.service, to, Call{Event: "job"})
		s.equal([]any{result.Outcome, err != nil}, []any{OutcomeNotSent, true})
		return result.Reason
	}
	s.equal(reasonOf(ToUser("nobody")), "offline")
	s.equal(reasonOf(ToConnection(s.connect(on, RegisterOptions{}).Connection())), "no_calls")

	a := s.connectAgent(on)
	call, ended := s.startCall(s.ctx, s.service, a)
	s.equal(reasonOf(ToUser(a.user)), "too_many_calls")
	call.Reply(nil)
	s.equal(string(receive(s, ended).Reply), "null")
	// The answer has freed the place.
	s.startCall(s.ctx, s.service, a)

	second := newSocket(a.user)
	s.register(on, second, second, RegisterOptions{Device: "spare"})
	result, _ := s.call(s.service, ToUser(a.user), Call{Event: "job"})
	s.equal(result.Reason, "several_connections")
	s.equal(contains(result.Candidates, Candidate{Connection: second.Connection(), Device: "spare"}), true)
}

func TestACallWithALostResponseIsNotRepeated(t *testing.T) {
	s := begin(t)
	var lost atomic.Int64
	spare, repetitions := s.answeringAPI(200, "{}")
	service := s.serviceAt(s.losingAPI(func() { lost.Add(1) }), spare)
	must(service.User(s.ctx, "nobody"))
	result, err := service.Call(s.ctx, ToUser("nobody"), Call{Event: "job"})
	s.fails(err, CodeUnknown, "")
	s.equal([]any{result.Outcome, result.Reason}, []any{OutcomeUnknown, "no_response"})
	s.equal([]int64{lost.Load(), repetitions.Load()}, []int64{1, 0})
}

func TestOnlyACallThatWasNotAppliedGoesToTheNextAddress(t *testing.T) {
	s := begin(t)
	for _, one := range []struct {
		status int
		body   string
		want   string
	}{
		{503, `{"error":{"code":"unavailable","applied":"no"},"reason":"stopping"}`, "not_sent offline"},
		{503, `{"error":{"code":"unavailable","applied":"no"},"reason":"unreachable"}`, "not_sent offline"},
		{404, `{"error":{"code":"not_found","message":"there is no route POST"}}`, "not_sent refused"},
		{503, `{"error":{"code":"unavailable","applied":"no"},"reason":"fenced"}`, "not_sent fenced"},
		{429, "slow down", "not_sent rate_limited"},
		{307, "", "not_sent refused"},
		{303, "", "unknown no_response"},
		{503, "Service Unavailable", "unknown no_response"},
		{200, "{}", "unknown no_response"},
		{504, `{"error":{"code":"timeout","applied":"unknown"},"reason":"gateway_lost"}`, "unknown gateway_lost"},
	} {
		api, _ := s.answeringAPI(one.status, one.body)
		result, _ := s.serviceAt(api, s.apis[0]).Call(s.ctx, ToUser("nobody"), Call{Event: "job"})
		s.equal(string(result.Outcome)+" "+result.Reason, one.want)
	}
	hurried := s.serviceWith(Settings{APIs: []string{s.refusingAPI()}, Deadline: 100 * time.Millisecond})
	result, _ := hurried.Call(s.ctx, ToUser("nobody"), Call{Event: "job"})
	s.equal([]any{result.Outcome, result.Reason}, []any{OutcomeNotSent, "unavailable"})
}
