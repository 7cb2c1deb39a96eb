// One socket: its writes, its pings and its end.

package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"switchboard"
)

// closeTime is the wait for a socket that takes no close frame.
const closeTime = 5 * time.Second

var (
	// pingTime is the interval of pings, and the time for a pong.
	pingTime  = duration("PING_MS", "20000")
	writeTime = duration("WRITE_MS", "10000")
)

// client has a write queue in the registry, so one goroutine writes its messages at a time.
type client struct{ socket *websocket.Conn }

func (c client) Push(_ context.Context, message switchboard.Message) error {
	c.socket.SetWriteDeadline(time.Now().Add(writeTime))
	err := c.socket.WriteJSON(message)
	if err != nil {
		// The loop that reads the socket then ends, and unregisters the user.
		c.socket.Close()
	}
	return err
}

// Missed tells the client to load its state again.
func (c client) Missed() { c.Push(context.Background(), switchboard.Message{Event: "missed"}) }

func (c client) Close(code int, reason string) {
	frame := websocket.FormatCloseMessage(code, reason)
	c.socket.WriteControl(websocket.CloseMessage, frame, time.Now().Add(closeTime))
	c.socket.Close()
}

// startPings closes a client that has lost its network, whose user would otherwise stay online.
func (c client) startPings(ctx context.Context) {
	var awaitsPong atomic.Bool
	c.socket.SetPongHandler(func(string) error {
		awaitsPong.Store(false)
		return nil
	})

	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(pingTime):
			}

			if awaitsPong.Swap(true) {
				c.socket.Close()
				return
			}
			c.socket.WriteControl(websocket.PingMessage, nil, time.Now().Add(writeTime))
		}
	}()
}
