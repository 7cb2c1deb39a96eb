//go:build linux

// Sockets of the server under test.

package main

import (
	"context"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"switchboard"
)

// closeTime is the time for a close frame, and for the answer of the client.
const closeTime = time.Second

type frame map[string]any

func (f frame) with(trace switchboard.Trace) frame {
	f["traceparent"] = orNull(trace.Parent)
	f["tracestate"] = orNull(trace.State)
	return f
}

type server struct {
	registry *switchboard.Registry
	mu       sync.Mutex
	clients  map[*client]struct{}
	events   []string
}

type client struct {
	server       *server
	registration *switchboard.Registration
	socket       *websocket.Conn
	// writing keeps the results of commands apart from the writes of the registry.
	writing   sync.Mutex
	isBlocked atomic.Bool
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	socket, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer socket.Close()

	c := &client{server: s, socket: socket}
	query := r.URL.Query()
	c.registration, err = s.registry.Register(query.Get("user"), c, switchboard.RegisterOptions{
		Policy: switchboard.Policy(query.Get("policy")),
		Device: query.Get("device"),
		Max:    uint32(number(query.Get("max"))),
	})
	if err != nil {
		c.Close(websocket.ClosePolicyViolation, "invalid registration")
		return
	}
	defer c.registration.Unregister()
	defer s.track(c)()

	go c.greet(r.Context())
	for {
		var next command
		if socket.ReadJSON(&next) != nil {
			return
		}
		c.start(r.Context(), next)
	}
}

func (s *server) track(c *client) (forget func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients[c] = struct{}{}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.clients, c)
	}
}

func (s *server) all() (clients []*client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.clients {
		clients = append(clients, c)
	}
	return clients
}

func (s *server) noteEvent(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, event)
}

func (s *server) addStatus(done frame) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	done["status"] = s.registry.Status()
	done["events"] = append([]string{}, s.events...)
	return nil
}

func (s *server) sendAway() {
	for _, c := range s.all() {
		go c.Close(websocket.CloseServiceRestart, "restart")
	}
}

func (s *server) tellAll(message switchboard.Message) {
	for _, c := range s.all() {
		c.tell(frame{"type": "message", "event": orNull(message.Event), "data": message.Data}.with(message.Trace))
	}
}

func (c *client) greet(ctx context.Context) {
	if c.registration.MayServe(ctx) {
		connection := orNull(c.registration.Connection())
		session := orNull(c.server.registry.Session())
		if connection == nil {
			session = nil
		}
		c.tell(frame{"type": "welcome", "pid": os.Getpid(), "session": session, "connection": connection})
	}
}

func (c *client) Push(ctx context.Context, message switchboard.Message) error {
	return c.writeMessage(ctx, "push", message)
}

func (c *client) Published(ctx context.Context, message switchboard.Message) error {
	return c.writeMessage(ctx, "published", message)
}

func (c *client) writeMessage(ctx context.Context, kind string, message switchboard.Message) error {
	if c.isBlocked.Load() {
		<-ctx.Done()
		return ctx.Err()
	}

	if message.Binary == nil {
		event := orNull(message.Event)
		topic := orNull(message.Topic)
		push := frame{"type": kind, "event": event, "topic": topic, "from": message.From, "data": message.Data}
		return c.write(push.with(message.Trace))
	}

	c.writing.Lock()
	defer c.writing.Unlock()
	return c.socket.WriteMessage(websocket.BinaryMessage, message.Binary)
}

func (c *client) Call(ctx context.Context, call *switchboard.IncomingCall) error {
	err := c.write(frame{"type": "call", "id": call.ID, "event": call.Event, "data": call.Data}.with(call.Trace))
	go func() {
		<-ctx.Done()
		if call.Interruption() != "" {
			c.tell(frame{"type": "cancel", "id": call.ID})
		}
	}()
	return err
}

func (c *client) Member(event switchboard.MemberEvent) {
	c.tell(frame{"type": event.Type, "topic": event.Topic, "user": event.User})
}

func (c *client) Missed() { c.tell(frame{"type": "missed"}) }

// Close lets the client answer the close frame, because a reset could overtake that frame.
func (c *client) Close(code int, reason string) {
	closure := websocket.FormatCloseMessage(code, reason)
	_ = c.socket.WriteControl(websocket.CloseMessage, closure, time.Now().Add(closeTime))
	time.AfterFunc(closeTime, func() { c.socket.Close() })
}

func (c *client) write(f frame) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	return c.socket.WriteJSON(f)
}

// tell leaves a broken socket to its reader.
func (c *client) tell(f frame) { _ = c.write(f) }

func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}
