// Callers of the Go library and of go-redis. ../service.rs describes the protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"switchboard"
)

// lineBytesMax has room for the names of all clients.
const lineBytesMax = 1 << 20

type method func(names []string, data string) int

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func oneIf(holds bool) int {
	if holds {
		return 1
	}
	return 0
}

func methodsOf(service *switchboard.Service, store *redis.Client) map[string]method {
	ctx := context.Background()
	return map[string]method{
		"get": func(names []string, _ string) int {
			return oneIf(strings.Contains(must(store.Get(ctx, names[0]).Result()), `"online":true`))
		},
		"user": func(names []string, _ string) int {
			return len(must(service.User(ctx, names[0])).Connections)
		},
		"users": func(names []string, _ string) (count int) {
			for _, user := range must(service.Users(ctx, names)) {
				count += len(user.Connections)
			}
			return count
		},
		"connection": func(names []string, _ string) int {
			connection, found, err := service.Connection(ctx, names[0])
			return oneIf(must(found, err) && connection.ID == names[0])
		},
		"topic": func(names []string, _ string) int {
			return must(service.Topic(ctx, names[0])).Connections
		},
		"pushToUser": func(names []string, data string) int {
			return must(service.Push(ctx, switchboard.ToUser(names[0]), switchboard.Push{Data: data})).Delivered
		},
		"pushToTopic": func(names []string, data string) int {
			return must(service.Push(ctx, switchboard.ToTopic(names[0]), switchboard.Push{Data: data})).Delivered
		},
		"pushToUsers": func(names []string, data string) (count int) {
			for _, result := range must(service.PushToUsers(ctx, names, switchboard.Push{Data: data})) {
				count += result.Delivered
			}
			return count
		},
	}
}

func takeTurn(methods map[string]method, line string) int64 {
	words := strings.Fields(line)
	call := methods[words[0]]
	callers := must(strconv.Atoi(words[1]))
	expected := must(strconv.Atoi(words[3]))
	var lists [][]string
	for _, word := range words[5:] {
		lists = append(lists, strings.Split(word, ","))
	}
	end := time.Now().Add(must(time.ParseDuration(words[2] + "ms")))

	var calls atomic.Int64
	var group sync.WaitGroup
	for range callers {
		group.Go(func() {
			for goesOn := true; goesOn; goesOn = time.Until(end) > 0 {
				names := lists[int(calls.Add(1))%len(lists)]
				if got := call(names, words[4]); got != expected {
					log.Fatalf("%s of %s: %d instead of %d", words[0], names[0], got, expected)
				}
			}
		})
	}
	group.Wait()
	return calls.Load()
}

func main() {
	settings := switchboard.Settings{APIs: []string{os.Getenv("SWITCHBOARD_API")}, Key: os.Getenv("SWITCHBOARD_KEY")}
	store := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	methods := methodsOf(must(switchboard.NewService(settings)), store)

	fmt.Println("ready")
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		fmt.Println(takeTurn(methods, lines.Text()))
	}
}
