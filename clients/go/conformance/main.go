//go:build linux

// Server under test for the black-box suite in clients/conformance: its processes and its listener.
package main

import (
	"context"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"switchboard"
)

// reusePort is SO_REUSEPORT, which the package syscall lacks.
const reusePort = 0xf

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()

	if workers := number(os.Getenv("WORKERS")); workers > 1 {
		supervise(ctx, workers)
	} else {
		work(ctx)
	}
}

// supervise runs this program as workers, and passes the signal to stop on to them.
func supervise(ctx context.Context, count int) {
	var workers []*exec.Cmd
	for len(workers) < count {
		worker := exec.Command("/proc/self/exe")
		worker.Env = append(os.Environ(), "WORKERS=1")
		worker.Stdout = os.Stdout
		worker.Stderr = os.Stderr
		if err := worker.Start(); err != nil {
			log.Fatal(err)
		}
		workers = append(workers, worker)
	}

	ended := make(chan error)
	for _, worker := range workers {
		go func(worker *exec.Cmd) { ended <- worker.Wait() }(worker)
	}

	<-ctx.Done()
	for _, worker := range workers {
		// The suite may have killed it.
		_ = worker.Process.Signal(syscall.SIGTERM)
	}

	for range workers {
		<-ended
	}
}

func work(ctx context.Context) {
	s := &server{clients: map[*client]struct{}{}}
	registry, err := switchboard.NewRegistry(switchboard.RegistrySettings{
		Settings: switchboard.Settings{
			APIs: []string{os.Getenv("SWITCHBOARD_APIS")},
			Key:  os.Getenv("SWITCHBOARD_KEY"),
			App:  os.Getenv("SWITCHBOARD_APP"),
		},
		Lease:             time.Duration(number(os.Getenv("LEASE_MS"))) * time.Millisecond,
		Reattach:          time.Duration(number(os.Getenv("REATTACH_MS"))) * time.Millisecond,
		OnDrain:           s.sendAway,
		OnMessage:         s.tellAll,
		OnClusterLost:     func(error) { s.noteEvent("lost") },
		OnClusterRegained: func() { s.noteEvent("regained") },
	})
	if err != nil {
		log.Fatal(err)
	}
	s.registry = registry

	listener, err := (&net.ListenConfig{Control: sharePort}).Listen(ctx, "tcp", os.Getenv("LISTEN"))
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.Serve(listener, s)) }()

	<-ctx.Done()
	if err := registry.Close(context.Background()); err != nil {
		log.Print(err)
	}
}

func sharePort(_, _ string, socket syscall.RawConn) (err error) {
	set := func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, reusePort, 1) }
	if failure := socket.Control(set); failure != nil {
		return failure
	}
	return err
}

// number is 0 for an absent setting.
func number(text string) int {
	value, _ := strconv.Atoi(text)
	return value
}
