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

	"switchboard"
)

func main() {
	sockets := &chat{}
	registry, err := switchboard.NewRegistry(switchboard.RegistrySettings{
		Settings: switchboard.Settings{
			APIs: []string{setting("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102")},
			Key:  os.Getenv("SWITCHBOARD_KEY"),
		},
		OnDrain: sockets.closeAll,
	})
	if err != nil {
		log.Fatal(err)
	}
	sockets.registry = registry

	stopped, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	listener, err := net.Listen("tcp", setting("LISTEN", "127.0.0.1:8000"))
	if err != nil {
		log.Fatal(err)
	}
	registry.Start()

	server := &http.Server{Handler: sockets, ReadHeaderTimeout: time.Minute, IdleTimeout: time.Minute}
	go func() {
		if err := server.Serve(listener); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	fmt.Printf("ws://%s/\n", listener.Addr())

	<-stopped.Done()
	// An http.Server leaves its WebSockets open.
	server.Close()
	if err := sockets.stop(); err != nil {
		log.Print(err)
	}
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

// duration reads a setting in milliseconds.
func duration(name, fallback string) time.Duration {
	value, err := time.ParseDuration(setting(name, fallback) + "ms")
	if err != nil || value <= 0 {
		log.Fatalf("%s: not a positive number", name)
	}
	return value
}
