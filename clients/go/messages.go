// Reads, confirmations and deletions of stored messages.

package switchboard

import (
	"context"
	"encoding/json"
	"math"
	"net/url"
	"strconv"
	"time"
)

// SinceConfirmed as MessageRange.Since starts a read at the first unconfirmed message of an inbox.
const SinceConfirmed = "confirmed"

const messagesPerPage = 1000

// MessageRange selects stored messages. The zero value selects all.
type MessageRange struct {
	// Since selects the messages after this position. It wins over Last and PositionOnly.
	Since string
	// Before selects the newest messages before the one with this position or ID. It excludes Since.
	Before string
	// Last selects this many newest messages.
	Last int
	// PositionOnly selects no messages, which leaves the current position and the [InboxState].
	PositionOnly bool
	// Limit is the maximum number of messages.
	Limit int

	_ namedFields
}

// StoredMessage is a message in the stream of a user or a topic.
type StoredMessage struct {
	ID       string    `json:"id"`
	Position string    `json:"position"`
	At       time.Time `json:"at"`
	Event    string    `json:"event"`
	// Data is the JSON of the payload, and nil in a binary message.
	Data   json.RawMessage `json:"data"`
	Binary []byte          `json:"data_b64"`
	// Devices lists the devices that get the message. Without any, all do.
	Devices []string `json:"devices"`

	_ namedFields
}

// Messages is the result of a read.
type Messages struct {
	// Messages begins with the oldest one.
	Messages []StoredMessage `json:"messages"`
	// Position is Since of the next read, or its Before if this read had one.
	Position string `json:"position"`
	// More says whether the stream goes on beyond Position.
	More bool `json:"more"`
	// Recovered is false if messages between the start and Position are missing.
	Recovered bool `json:"recovered"`
	// InboxState is zero for a topic.
	InboxState

	_ namedFields
}

// InboxState has the confirmations of an inbox.
type InboxState struct {
	// Confirmed is the position up to which all messages are confirmed.
	Confirmed string `json:"confirmed"`
	// Unconfirmed is the number of retained messages after that position.
	Unconfirmed int `json:"unconfirmed"`

	_ namedFields
}

// UserMessages reads the stored messages of a user. Each page of 1,000 has its own deadline.
func (s *Service) UserMessages(ctx context.Context, user string, selected MessageRange) (Messages, error) {
	return s.messages(ctx, ToUser(user), selected)
}

// TopicMessages reads the stored messages of a topic. Each page of 1,000 has its own deadline.
func (s *Service) TopicMessages(ctx context.Context, topic string, selected MessageRange) (Messages, error) {
	return s.messages(ctx, ToTopic(topic), selected)
}

// ConfirmUserMessages confirms the messages of a user up to the one with this position or ID, for
// all devices. An earlier one changes nothing.
func (s *Service) ConfirmUserMessages(ctx context.Context, user, position string) (state InboxState, err error) {
	if failure := firstError(ToUser(user).check(), checkName("position", position, nameBytesMax)); failure != nil {
		return state, failure
	}

	body := mustMarshal(map[string]string{"position": position})
	err = s.change(ctx, request{path: ToUser(user).path() + "/messages/confirm", body: body}, 0, &state)
	return state, err
}

// DeleteUserMessage deletes the message with this position or ID, and reports whether it existed.
func (s *Service) DeleteUserMessage(ctx context.Context, user, position string) (existed bool, err error) {
	return s.deleteMessage(ctx, ToUser(user), position)
}

// DeleteTopicMessage deletes the message with this position or ID, and reports whether it existed.
func (s *Service) DeleteTopicMessage(ctx context.Context, topic, position string) (existed bool, err error) {
	return s.deleteMessage(ctx, ToTopic(topic), position)
}

func (s *Service) deleteMessage(ctx context.Context, owner Receiver, position string) (bool, error) {
	if failure := firstError(owner.check(), checkName("position", position, nameBytesMax)); failure != nil {
		return false, failure
	}
	return s.remove(ctx, owner.path()+"/messages/"+segment(position))
}

// messages joins the pages of a range.
func (s *Service) messages(ctx context.Context, owner Receiver, selected MessageRange) (Messages, error) {
	if failure := owner.check(); failure != nil {
		return Messages{}, failure
	}

	start, wanted := selected.start()
	all := Messages{Recovered: true}
	for {
		start.Set("limit", strconv.Itoa(messagesPerPage))
		if rest := wanted - len(all.Messages); rest < messagesPerPage {
			start.Set("limit", strconv.Itoa(rest))
		}

		var page Messages
		if err := s.lookUp(ctx, request{path: owner.path() + "/messages?" + start.Encode()}, &page); err != nil {
			return Messages{}, err
		}

		if selected.Before == "" {
			page.Messages = append(all.Messages, page.Messages...)
			start = url.Values{"since": {page.Position}}
		} else {
			page.Messages = append(page.Messages, all.Messages...)
			start = url.Values{"before": {page.Position}}
		}
		page.Recovered = page.Recovered && all.Recovered
		all = page

		if !all.More || len(all.Messages) >= wanted {
			return all, nil
		}
	}
}

// start returns the parameters of the first page, and the maximum number of messages in all pages.
func (r MessageRange) start() (parameters url.Values, wanted int) {
	parameters = url.Values{}
	wanted = orDefault(r.Limit, math.MaxInt)
	if r.Before != "" {
		parameters.Set("before", r.Before)
	}

	switch {
	case r.Since != "":
		parameters.Set("since", r.Since)
	case r.PositionOnly:
		parameters.Set("last", "0")
	case r.Last != 0:
		parameters.Set("last", strconv.Itoa(r.Last))
		if r.Last < wanted {
			wanted = r.Last
		}
	}
	return parameters, wanted
}
