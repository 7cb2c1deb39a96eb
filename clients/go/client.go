// The sockets of the application, as a Registry sees them.

package switchboard

import (
	"context"
	"encoding/json"
)

// Client is one socket of your server.
//
// Each client has a write queue. The registry calls its methods, other than Close, one at a time
// and in order, without a lock. A method can block, and then delays only this socket.
//
// A client can also be an [Asker], a [CallReceiver], a [PeerReceiver], a
// [SubscriptionListener] and a [MemberListener].
type Client interface {
	// Push writes a message of a service. After an error the sender learns that the connection is
	// gone. The context ends with the registration.
	Push(ctx context.Context, message Message) error
	// Missed tells the client that it may have missed pushes, and should load its state again.
	Missed()
	// Close closes a socket that was refused, replaced, disconnected or too slow. It can run while
	// another method blocks, and must end that write.
	Close(code int, reason string)
}

// Asker is a [Client] that can acknowledge messages. Without Ask, a push with [AckClient] is
// written, and does not count as delivered.
type Asker interface {
	// Ask writes a message, and returns without waiting for the client. Call acked, from any
	// goroutine, when the client has acknowledged the message; its reply can be nil. The context
	// ends when the sender waits no longer.
	Ask(ctx context.Context, message Message, acked func(reply any)) error
}

// CallReceiver is a [Client] that takes calls. Calls to other clients are refused as no_calls.
type CallReceiver interface {
	// Call writes a call, and returns without waiting for the client. Pass the answer to
	// [IncomingCall.Reply] or [IncomingCall.Fail]. The context ends with the call.
	Call(ctx context.Context, call *IncomingCall) error
}

// PeerReceiver is a [Client] that gets the messages that clients of gateways publish. Other clients
// get none of them.
type PeerReceiver interface {
	// Published is like Push, for a message whose Event and Data the client in From has chosen.
	Published(ctx context.Context, message Message) error
}

// SubscriptionListener is a [Client] that learns of changes to its topics that your server has not
// made itself.
type SubscriptionListener interface {
	// SubscriptionsChanged says that the subscriptions to these topics begin or end.
	SubscriptionsChanged(topics []string, begins bool)
}

// Message is a push as it arrives. Its receivers share Data and Binary, so do not change them.
type Message struct {
	Event string `json:"event,omitempty"`
	// Topic is the one through which the client gets the message, if any.
	Topic string `json:"topic,omitempty"`
	// From is the sender of a message for [PeerReceiver.Published], and otherwise nil.
	From *Publisher `json:"from,omitempty"`
	// Data is a JSON payload.
	Data json.RawMessage `json:"data,omitempty"`
	// Binary is a binary payload, and nil for a JSON one.
	Binary []byte `json:"data_b64,omitempty"`
	Trace  Trace  `json:"-"`
}

// Publisher is the verified sender of a message that a client has published.
type Publisher struct {
	User       string `json:"user"`
	Connection string `json:"connection"`

	_ namedFields
}

func (m *Message) size() int { return len(m.Data) + len(m.Binary) }
