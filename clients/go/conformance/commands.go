//go:build linux

// Commands that the suite sends to the server under test.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"switchboard"
)

type command struct {
	Do string          `json:"do"`
	ID json.RawMessage `json:"id"`

	User       string   `json:"user"`
	Connection string   `json:"connection"`
	Topic      string   `json:"topic"`
	Topics     []string `json:"topics"`
	Session    string   `json:"session"`
	All        bool     `json:"all"`
	Members    bool     `json:"members"`

	Event     string          `json:"event"`
	Data      json.RawMessage `json:"data"`
	Binary    []byte          `json:"data_b64"`
	Ack       switchboard.Ack `json:"ack"`
	WaitMs    int64           `json:"wait_ms"`
	TimeoutMs int64           `json:"timeout_ms"`

	Re    string                    `json:"re"`
	Error *switchboard.HandlerError `json:"error"`
}

// start begins a command, and leaves the wait for its end to a goroutine.
func (c *client) start(ctx context.Context, next command) {
	if next.Do == "answer" {
		c.answer(next)
		return
	}

	if next.Members {
		go c.joinWithMembers(ctx, next)
		return
	}

	finish := c.begin(ctx, next)
	go func() {
		done := frame{"type": "done", "re": next.ID}
		if err := finish(done); err != nil {
			done["error"] = err.Error()
		}
		c.tell(done)
	}()
}

func (c *client) joinWithMembers(ctx context.Context, next command) {
	earlier := func(users []string) { c.tell(frame{"type": "done", "re": next.ID, "users": users}) }
	if err := c.registration.JoinWithMembers(ctx, next.Topic, earlier); err != nil {
		c.tell(frame{"type": "done", "re": next.ID, "error": err.Error()})
	}
}

func (c *client) answer(next command) {
	if call := c.registration.OpenCall(next.Re); next.Error != nil {
		call.Fail(next.Error.Code, next.Error.Message, next.Error.Data)
	} else {
		call.Reply(next.Data)
	}
}

// begin returns the rest of a command, which adds its results to the frame done.
func (c *client) begin(ctx context.Context, next command) func(done frame) error {
	switch next.Do {
	case "join":
		join := c.registration.StartJoin(next.Topic)
		return func(frame) error {
			if err := join.Wait(ctx); !errors.Is(err, switchboard.ErrLeft) {
				return err
			}
			return nil
		}
	case "leave":
		c.registration.Leave(next.Topic)
		return func(frame) error { return nil }
	case "push":
		return c.beginPush(next)
	case "call":
		return func(done frame) error { return c.call(ctx, next, done) }
	case "status":
		return c.server.addStatus
	case "block":
		c.isBlocked.Store(true)
		return func(frame) error { return nil }
	case "serve":
		return func(done frame) error {
			done["may"] = c.registration.MayServe(ctx)
			return nil
		}
	}
	return func(frame) error { return errors.New("unknown command") }
}

func (c *client) beginPush(next command) func(done frame) error {
	push := switchboard.Push{
		Event: next.Event, Data: next.Data, Ack: next.Ack, Timeout: time.Duration(next.TimeoutMs) * time.Millisecond,
	}
	if next.Binary != nil {
		push.Data = next.Binary
	}

	pending := c.server.registry.StartPush(next.receiver(), push)
	return func(done frame) error {
		// The push goes on if its client leaves.
		result, err := pending.Wait(context.Background())
		if result.Outcome == switchboard.OutcomeRefused {
			return err
		}
		done["outcome"] = result.Outcome
		done["replies"] = countReplies(result.Results)
		return nil
	}
}

func countReplies(receipts []switchboard.Receipt) (count int) {
	for _, receipt := range receipts {
		if receipt.Reply != nil {
			count++
		}
	}
	return count
}

func (c *client) call(ctx context.Context, next command, done frame) error {
	result, err := c.server.registry.Call(ctx, next.receiver(), switchboard.Call{
		Event:   next.Event,
		Data:    next.Data,
		Wait:    time.Duration(next.WaitMs) * time.Millisecond,
		Timeout: time.Duration(next.TimeoutMs) * time.Millisecond,
	})
	if result.Reason == "refused" {
		return err
	}

	done["outcome"] = result.Outcome
	done["reply"] = result.Reply
	done["reason"] = orNull(result.Reason)
	return nil
}

func (c command) receiver() switchboard.Receiver {
	switch {
	case c.All:
		return switchboard.ToAll()
	case c.Topics != nil:
		return switchboard.ToTopics(c.Topics...)
	case c.Topic != "":
		return switchboard.ToTopic(c.Topic)
	case c.Session != "":
		return switchboard.ToSession(c.Session)
	case c.Connection != "":
		return switchboard.ToConnection(c.Connection)
	}
	return switchboard.ToUser(c.User)
}
