// Driver for clients/conformance/fields.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"switchboard"
)

const name = "sample"

type call func() (any, error)

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Scan()
	service, err := switchboard.NewService(switchboard.Settings{APIs: []string{lines.Text()}})
	if err != nil {
		log.Fatal(err)
	}

	calls := callsOf(context.Background(), service)
	var operations []string
	for operation := range calls {
		operations = append(operations, operation)
	}
	fmt.Println(strings.Join(operations, " "))

	for lines.Scan() {
		if result, err := calls[lines.Text()](); err != nil {
			fmt.Println("failed:", err)
		} else {
			fmt.Println(exported(reflect.ValueOf(result)))
		}
	}
}

func callsOf(ctx context.Context, s *switchboard.Service) map[string]call {
	user := switchboard.ToUser(name)
	push := switchboard.Push{Data: 1, IdempotencyKey: name}
	names := []string{name}

	return map[string]call{
		"watch":       func() (any, error) { return firstEvent(ctx, s) },
		"pushToUser":  func() (any, error) { return s.Push(ctx, user, push) },
		"pushToUsers": func() (any, error) { return s.PushToUsers(ctx, names, push) },
		"callUser":    func() (any, error) { return callUser(ctx, s) },
		"getUser":     func() (any, error) { return s.User(ctx, name) },
		"getUsers":    func() (any, error) { return s.Users(ctx, names) },
		"getConnection": func() (any, error) {
			connection, _, err := s.Connection(ctx, name)
			return connection, err
		},
		"getTopic":            func() (any, error) { return s.Topic(ctx, name) },
		"listTopicMembers":    func() (any, error) { return s.Members(ctx, name) },
		"listTopicUsers":      func() (any, error) { return s.TopicUsers(ctx, name) },
		"listRuleTopics":      func() (any, error) { return s.RuleTopics(ctx, name) },
		"listUserTopics":      func() (any, error) { return s.UserTopics(ctx, name) },
		"subscribeUser":       func() (any, error) { return s.Subscribe(ctx, name, name) },
		"disconnectUser":      func() (any, error) { return s.Disconnect(ctx, name, switchboard.DisconnectOptions{}) },
		"logOutUser":          func() (any, error) { return s.Logout(ctx, name, switchboard.LogoutOptions{}) },
		"banUser":             func() (any, error) { return s.Ban(ctx, name, switchboard.BanOptions{}) },
		"listBans":            func() (any, error) { return s.Bans(ctx) },
		"confirmUserMessages": func() (any, error) { return s.ConfirmUserMessages(ctx, name, name) },
		"listUserMessages":    func() (any, error) { return s.UserMessages(ctx, name, switchboard.MessageRange{}) },
		"setMessageRule":      func() (any, error) { return s.SetMessageRule(ctx, switchboard.MessageRule{Name: name}) },
		"listMessageRules":    func() (any, error) { return s.MessageRules(ctx) },
		"setMemberRule":       func() (any, error) { return s.SetMemberRule(ctx, switchboard.MemberRule{Name: name}) },
		"listMemberRules":     func() (any, error) { return s.MemberRules(ctx) },
	}
}

func firstEvent(ctx context.Context, s *switchboard.Service) (any, error) {
	watch, err := s.Watch(ctx, switchboard.WatchOptions{After: "0"})
	if err != nil {
		return nil, err
	}
	defer watch.Close()
	return watch.Next(ctx)
}

func callUser(ctx context.Context, s *switchboard.Service) (any, error) {
	result, err := s.Call(ctx, switchboard.ToUser(name), switchboard.Call{Event: name})

	var failure *switchboard.HandlerError
	if errors.As(err, &failure) {
		return []any{result, failure}, nil
	}
	return result, err
}

// exported returns a value without its pointers and unexported fields.
func exported(value reflect.Value) any {
	if !value.IsValid() {
		return nil
	}
	if moment, isTime := value.Interface().(time.Time); isTime {
		return moment
	}

	parts := map[string]any{}
	switch value.Kind() {
	case reflect.Pointer, reflect.Interface:
		return exported(value.Elem())
	case reflect.Struct:
		for index := 0; index < value.NumField(); index++ {
			if field := value.Type().Field(index); field.IsExported() {
				parts[field.Name] = exported(value.Field(index))
			}
		}
	case reflect.Slice:
		for index := 0; index < value.Len(); index++ {
			parts[fmt.Sprint(index)] = exported(value.Index(index))
		}
	case reflect.Map:
		for _, key := range value.MapKeys() {
			parts[key.String()] = exported(value.MapIndex(key))
		}
	default:
		return value.Interface()
	}
	return parts
}
