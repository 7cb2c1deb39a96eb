// The sockets of this process, and their registrations.

package main

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/gorilla/websocket"

	"switchboard"
)

type chat struct {
	registry *switchboard.Registry
	// clients has each open client as a key.
	clients    sync.Map
	isStopping atomic.Bool
}

func (s *chat) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Check a token or a cookie here, and take the user from it.
	user := r.FormValue("user")
	room := "room:" + r.FormValue("room")

	socket, err := (&websocket.Upgrader{HandshakeTimeout: writeTime}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer socket.Close()
	socket.SetReadLimit(16 << 10)

	// The check follows the entry, so a drain that begins now misses no client.
	c := client{socket}
	s.clients.Store(c, nil)
	defer s.clients.Delete(c)
	if s.isStopping.Load() || s.registry.Draining() {
		c.Close(websocket.CloseServiceRestart, "restart")
		return
	}

	s.serve(r.Context(), c, user, room)
}

func (s *chat) serve(ctx context.Context, c client, user, room string) {
	registration, err := s.registry.Register(user, c, switchboard.RegisterOptions{})
	if err != nil {
		c.Close(websocket.ClosePolicyViolation, "invalid user")
		return
	}
	defer registration.Unregister()

	// After Join, every push to the user or to the room finds this socket.
	if registration.Join(ctx, room) != nil {
		// A refused client has its close code from the registry by now.
		c.Close(websocket.ClosePolicyViolation, "invalid room")
		return
	}
	registration.Send(switchboard.Message{Event: "welcome", Topic: room})

	c.startPings(ctx)
	for {
		_, text, err := c.socket.ReadMessage()
		if err != nil {
			return
		}
		if registration.MayServe(ctx) {
			data := map[string]string{"from": user, "text": string(text)}
			s.registry.StartPush(switchboard.ToTopic(room), switchboard.Push{Event: "chat", Data: data})
		}
	}
}

// closeAll tells all clients to connect elsewhere. A stuck client delays no other.
func (s *chat) closeAll() {
	var closing sync.WaitGroup
	s.clients.Range(func(c, _ any) bool {
		closing.Add(1)
		go func() {
			defer closing.Done()
			c.(client).Close(websocket.CloseServiceRestart, "restart")
		}()
		return true
	})
	closing.Wait()
}

// stop closes the sockets and ends the session, so the users are offline at once.
func (s *chat) stop() error {
	s.isStopping.Store(true)
	s.closeAll()
	return s.registry.Close(context.Background())
}
