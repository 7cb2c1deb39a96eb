// Changes to the current connections of a user: disconnects and subscriptions.

package switchboard

import (
	"context"
	"time"
)

// DisconnectOptions are the terms of a disconnect. A zero value selects the default.
type DisconnectOptions struct {
	// Code is the close code, from 4000 to 4999: 4003 by default.
	Code int
	// Reason is a text for the client, of at most 123 bytes.
	Reason string
	// Devices limits the disconnect to these devices, as in a [Push].
	Devices []string
	// Except lists the IDs of connections that stay open.
	Except []string
	// Timeout is the longest wait until the connections are gone: 2 s by default.
	Timeout time.Duration
}

// DisconnectResult counts the connections that a disconnect has closed.
type DisconnectResult struct {
	// Disconnected can be too low after a lost response.
	Disconnected int `json:"disconnected"`
	// Pending has the connections that were not gone in time.
	Pending  []string `json:"pending"`
	Revision uint64   `json:"revision"`

	_ namedFields
}

// SubscriptionResult counts the connections whose topics a service has changed.
type SubscriptionResult struct {
	Connections int                   `json:"connections"`
	Refused     []SubscriptionRefusal `json:"refused"`
	// Unanswered names gateways that may or may not have made the change.
	Unanswered []string `json:"unanswered"`
	Revision   uint64   `json:"revision"`

	_ namedFields
}

// SubscriptionRefusal says why the topics of a connection have not changed.
type SubscriptionRefusal struct {
	Connection string `json:"connection"`
	Code       string `json:"code"`
	Message    string `json:"message"`
	Temporary  bool   `json:"temporary"`

	_ namedFields
}

// Disconnect closes the connections of a user. Unlike [Service.Ban], it lets the user come back.
func (s *Service) Disconnect(
	ctx context.Context, user string, options DisconnectOptions,
) (result DisconnectResult, err error) {
	failure := firstError(ToUser(user).check(), checkTimeout(options.Timeout), checkFilter("Devices", options.Devices))
	if failure != nil {
		return result, failure
	}

	body := struct {
		Code      int      `json:"code,omitempty"`
		Reason    string   `json:"reason,omitempty"`
		Devices   []string `json:"devices,omitempty"`
		Except    []string `json:"except,omitempty"`
		TimeoutMs int64    `json:"timeout_ms,omitempty"`
	}{options.Code, options.Reason, options.Devices, options.Except, millis(options.Timeout)}
	r := request{path: ToUser(user).path() + "/disconnect", body: mustMarshal(body)}
	err = s.change(ctx, r, options.Timeout, &result)
	return result, err
}

// Subscribe subscribes the current connections of a user to at most 256 topics.
func (s *Service) Subscribe(ctx context.Context, user string, topics ...string) (SubscriptionResult, error) {
	return s.changeTopics(ctx, user, "/subscribe", topics)
}

// Unsubscribe ends subscriptions of the current connections of a user.
func (s *Service) Unsubscribe(ctx context.Context, user string, topics ...string) (SubscriptionResult, error) {
	return s.changeTopics(ctx, user, "/unsubscribe", topics)
}

func (s *Service) changeTopics(
	ctx context.Context, user, action string, topics []string,
) (result SubscriptionResult, err error) {
	if failure := firstError(ToUser(user).check(), checkNames("topics", topics, appTopicBytesMax)); failure != nil {
		return result, failure
	}

	body := map[string][]string{"topics": append([]string{}, topics...)}
	err = s.change(ctx, request{path: ToUser(user).path() + action, body: mustMarshal(body)}, 0, &result)
	return result, err
}
