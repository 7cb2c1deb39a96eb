// Lookups of users, connections and topics.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"time"
)

// itemsPerPage is the number of members of a topic, or of bans, in one request.
const itemsPerPage = "1000"

// User is the state of a user.
type User struct {
	User        string       `json:"user"`
	Online      bool         `json:"online"`
	Connections []Connection `json:"connections"`
	// LastSeen is the end of the last connection while that event is retained, and otherwise zero.
	LastSeen time.Time `json:"last_seen"`
	Revision uint64    `json:"revision"`

	_ namedFields
}

// Connection is a registered socket.
type Connection struct {
	ID      string `json:"id"`
	User    string `json:"user"`
	Gateway string `json:"gateway"`
	// Epoch and Granted are the revisions at which its session and the connection were granted.
	Epoch       uint64    `json:"epoch"`
	Granted     uint64    `json:"granted"`
	Device      string    `json:"device"`
	ConnectedAt time.Time `json:"connected_at"`
	// Remote is the address of the client.
	Remote      string          `json:"remote"`
	Meta        json.RawMessage `json:"meta"`
	MetaVersion uint64          `json:"meta_version"`

	_ namedFields
}

// Topic is the state of a topic.
type Topic struct {
	Topic string `json:"topic"`
	// Connections is the number of subscribers. AtLeast says that there may be more.
	Connections int      `json:"connections"`
	AtLeast     bool     `json:"at_least"`
	Gateways    []string `json:"gateways"`
	Revision    uint64   `json:"revision"`

	_ namedFields
}

// Members are the subscribers of a topic.
type Members struct {
	Members []Member `json:"members"`
	// Unknown names gateways that have subscribers and can't name them.
	Unknown []string `json:"unknown"`
	// Revision is that of the first page.
	Revision uint64 `json:"revision"`

	_ namedFields
}

// Member is one subscriber of a topic.
type Member struct {
	User       string `json:"user"`
	Connection string `json:"connection"`

	_ namedFields
}

// User looks up a user. It also has a result for a user who never connected.
func (s *Service) User(ctx context.Context, user string) (User, error) {
	var state User
	err := s.read(ctx, ToUser(user), &state)
	return state.named(user), err
}

// Users looks up at most 10,000 users at one revision.
func (s *Service) Users(ctx context.Context, users []string) (map[string]User, error) {
	if failure := checkNames("users", users, userBytesMax); failure != nil {
		return nil, failure
	}
	if len(users) == 0 {
		return map[string]User{}, nil
	}

	var answer struct {
		Users    map[string]User `json:"users"`
		Revision uint64          `json:"revision"`
	}
	if err := s.perform(ctx, s.lookupOfUsers(users), &answer); err != nil {
		return nil, err
	}

	for user, state := range answer.Users {
		state.Revision = answer.Revision
		answer.Users[user] = state.named(user)
	}
	return answer.Users, nil
}

// Connection looks up a connection. found is false if there is none with this ID.
func (s *Service) Connection(ctx context.Context, id string) (connection Connection, found bool, err error) {
	err = s.read(ctx, ToConnection(id), &connection)
	var failure *Error
	if errors.As(err, &failure) && failure.refusal.AsOfRevision != nil {
		return Connection{}, false, nil
	}
	return connection, err == nil, err
}

// Topic counts the subscribers of a topic.
func (s *Service) Topic(ctx context.Context, topic string) (Topic, error) {
	var state Topic
	err := s.read(ctx, ToTopic(topic), &state)
	return state, err
}

// Members lists all subscribers of a topic. Each page of 1,000 has its own deadline.
func (s *Service) Members(ctx context.Context, topic string) (Members, error) {
	if failure := ToTopic(topic).check(); failure != nil {
		return Members{}, failure
	}

	var all Members
	parameters := url.Values{"limit": {itemsPerPage}}
	for {
		var page struct {
			Members
			NextCursor string `json:"next_cursor"`
		}
		r := request{path: ToTopic(topic).path() + "/members" + s.query(parameters)}
		if err := s.lookUp(ctx, r, &page); err != nil {
			return Members{}, err
		}

		all.Members = append(all.Members, page.Members.Members...)
		all.Unknown = appendNew(all.Unknown, page.Unknown)
		all.Revision = orDefault(all.Revision, page.Revision)

		if page.NextCursor == "" {
			return all, nil
		}
		parameters.Set("cursor", page.NextCursor)
	}
}

func (s *Service) read(ctx context.Context, subject Receiver, answer any) error {
	if failure := subject.check(); failure != nil {
		return failure
	}
	return s.perform(ctx, s.lookupOf(subject), answer)
}

// lookUp reads a route that has no frame.
func (s *Service) lookUp(ctx context.Context, r request, answer any) error {
	return s.perform(ctx, serviceOperation{request: r, buildPath: func() string { return r.path }}, answer)
}

func (s *Service) perform(ctx context.Context, lookup serviceOperation, answer any) error {
	body, _, failure := s.cluster.perform(ctx, lookup, s.cluster.deadline, 0)
	if failure != nil {
		return failure
	}

	if json.Unmarshal(body, answer) != nil {
		return errForeign(false)
	}
	return nil
}

// named sets the user, which the API leaves out of the connections.
func (u User) named(user string) User {
	u.User = user
	for index := range u.Connections {
		u.Connections[index].User = user
	}
	return u
}

// appendNew appends the names that a list lacks.
func appendNew(names, more []string) []string {
	for _, name := range more {
		if !contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func contains[T comparable](items []T, wanted T) bool {
	for _, item := range items {
		if item == wanted {
			return true
		}
	}
	return false
}
