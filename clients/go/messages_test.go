// Stored messages: confirmations, reads in both directions, and the deletion of one message.

package switchboard

import (
	"strings"
	"testing"
	"time"
)

// storedName sets a rule for a new name, which is that of a user, a topic and the rule.
func (s *scene) storedName() (*Service, string) {
	gateway, _ := s.ownCluster(s.TempDir())
	service := s.serviceAt("http://" + gateway.API)
	name := unique("stored")
	must(service.SetMessageRule(s.ctx, MessageRule{Name: name, Users: []string{name}, Topics: []string{name}, Bytes: 8 << 20}))
	return service, name
}

func eventsOf(read Messages) (events string) {
	for _, message := range read.Messages {
		events += message.Event
	}
	return events
}

func TestAnInboxReportsItsUnconfirmedMessages(t *testing.T) {
	s := begin(t)
	service, user := s.storedName()
	setDelay := func(delay time.Duration) time.Duration {
		return must(service.SetMessageRule(s.ctx, MessageRule{Name: user, UnconfirmedAfter: delay})).UnconfirmedAfter
	}
	s.equal(setDelay(time.Millisecond), time.Second)
	s.equal(setDelay(0), time.Second)

	store := true
	watch := must(service.Watch(s.ctx, WatchOptions{Types: []EventType{EventInboxUnconfirmed}, User: user}))
	position := must(service.Push(s.ctx, ToUser(user), Push{Event: "a", Data: 1, Store: &store})).Position
	event := s.reports(watch, EventInboxUnconfirmed, user)
	s.equal([]any{event.Position, event.Count}, []any{position, 1})
	s.equal(setDelay(-1), time.Duration(0))

	must(service.Push(s.ctx, ToUser(user), Push{Event: "b", Data: []byte{0, 255}, Store: &store}))
	badge := must(service.UserMessages(s.ctx, user, MessageRange{PositionOnly: true}))
	s.equal([]any{eventsOf(badge), badge.Unconfirmed}, []any{"", 2})
	state := InboxState{Confirmed: position, Unconfirmed: 1}
	s.equal(must(service.ConfirmUserMessages(s.ctx, user, position)), state)

	rest := must(service.UserMessages(s.ctx, user, MessageRange{Since: SinceConfirmed}))
	s.equal([]any{eventsOf(rest), rest.Messages[0].Binary, rest.InboxState}, []any{"b", []byte{0, 255}, state})
	s.equal(must(service.ConfirmUserMessages(s.ctx, user, rest.Messages[0].ID)), InboxState{Confirmed: rest.Position})

	s.equal(must(service.DeleteUserMessage(s.ctx, user, rest.Messages[0].ID)), true)
	left := must(service.UserMessages(s.ctx, user, MessageRange{}))
	s.equal([]any{eventsOf(left), string(left.Messages[0].Data)}, []any{"a", "1"})
}

func TestAReadJoinsItsPagesAndPassesADeletedMessage(t *testing.T) {
	s := begin(t)
	service, topic := s.storedName()
	read := func(selected MessageRange, events string, more bool) Messages {
		s.Helper()
		found := must(service.TopicMessages(s.ctx, topic, selected))
		s.equal([]any{eventsOf(found), found.More, found.Recovered}, []any{events, more, true})
		return found
	}

	// A page has room for two of these messages.
	for _, event := range "abcdef" {
		must(service.Push(s.ctx, ToTopic(topic), Push{Event: string(event), Data: strings.Repeat("x", 400_000)}))
	}
	end := read(MessageRange{Last: 3}, "def", false).Position
	middle := read(MessageRange{Before: end, Limit: 3}, "cde", true).Position
	read(MessageRange{Before: middle, Last: 3}, "ab", false)
	read(MessageRange{Since: middle, Last: 1}, "def", false)
	_, err := service.TopicMessages(s.ctx, topic, MessageRange{Before: end, Since: middle})
	s.fails(err, CodeBadRequest, "one direction")
	s.equal(must(service.TopicMessages(s.ctx, topic, MessageRange{Since: "1-00000000"})).Recovered, false)

	for _, position := range []string{"", ".", ".."} {
		_, err = service.DeleteTopicMessage(s.ctx, topic, position)
		s.fails(err, CodeBadRequest, "position")
	}
	s.equal(must(service.DeleteTopicMessage(s.ctx, topic, middle)), true)
	read(MessageRange{Before: end}, "abde", false)
	read(MessageRange{Limit: 3}, "abd", true)
	s.equal(must(service.DeleteTopicMessage(s.ctx, topic, middle)), false)
}
