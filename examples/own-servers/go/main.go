// Chat server with gorilla/websocket. Any number of copies share their users and rooms.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/gorilla/websocket"

	"switchboard"
)

// client is one socket. It has a write queue in the registry, so one goroutine writes at a time.
type client struct{ socket *websocket.Conn }

func (c client) Push(_ context.Context, message switchboard.Message) error {
	return c.socket.WriteJSON(message)
}

// Missed tells the client to load its state again.
func (c client) Missed() { c.socket.WriteJSON(switchboard.Message{Event: "missed"}) }

func (c client) Close(code int, reason string) {
	frame := websocket.FormatCloseMessage(code, reason)
	c.socket.WriteControl(websocket.CloseMessage, frame, time.Now().Add(time.Second))
	c.socket.Close()
}

func serve(registry *switchboard.Registry, w http.ResponseWriter, r *http.Request) {
	ctx := r.Context()
	// Check a token or a cookie here, and take the user from it.
	user := r.FormValue("user")
	room := "room:" + r.FormValue("room")

	socket, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer socket.Close()
	socket.SetReadLimit(16 << 10)

	c := client{socket}
	registration, err := registry.Register(user, c, switchboard.RegisterOptions{})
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

	for {
		_, text, err := socket.ReadMessage()
		if err != nil {
			return
		}
		if registration.MayServe(ctx) {
			data := map[string]string{"from": user, "text": string(text)}
			registry.StartPush(switchboard.ToTopic(room), switchboard.Push{Event: "chat", Data: data})
		}
	}
}

func main() {
	registry, err := switchboard.NewRegistry(switchboard.RegistrySettings{Settings: switchboard.Settings{
		APIs: []string{setting("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102")},
		Key:  os.Getenv("SWITCHBOARD_KEY"),
	}})
	if err != nil {
		log.Fatal(err)
	}

	listener, err := net.Listen("tcp", setting("LISTEN", "127.0.0.1:8000"))
	if err != nil {
		log.Fatal(err)
	}
	stopped, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { serve(registry, w, r) })
	go func() { log.Fatal(http.Serve(listener, nil)) }()
	fmt.Printf("ws://%s/\n", listener.Addr())

	<-stopped.Done()
	if err := registry.Close(context.Background()); err != nil {
		log.Print(err)
	}
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}
