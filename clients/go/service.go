// Client of the HTTP API, and its pushes.

package switchboard

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"time"
)

// Service is the client of one cluster and app. Keep one for the whole program: its concurrent
// lookups and pushes share one WebSocket, which closes after 10 s without a request.
type Service struct {
	cluster     *cluster
	consistency Consistency
	// consistencyQuery is the query of a request without other parameters.
	consistencyQuery string
}

// Consistency says how fresh the directory must be for a lookup or a push.
type Consistency struct {
	// Level is "linearizable", or "cached" to answer from the memory of a process.
	Level string
	// MinRevision waits for at least this revision.
	MinRevision uint64
	// MaxStale refuses a cached view that may be older.
	MaxStale time.Duration
}

// NewService checks the settings. It opens no connection yet.
func NewService(settings Settings) (*Service, error) {
	c, failure := newCluster(settings)
	if failure != nil {
		return nil, failure
	}
	return &Service{cluster: c}, nil
}

// WithConsistency returns a service that shares the connections of this one, and whose lookups and
// pushes have this consistency.
func (s *Service) WithConsistency(consistency Consistency) *Service {
	derived := &Service{cluster: s.cluster, consistency: consistency}
	derived.consistencyQuery = derived.query(url.Values{})
	return derived
}

// Close ends all watches, and closes the idle connections. Open requests end with their contexts.
func (s *Service) Close() { s.cluster.close() }

// Push sends a message. All attempts have one idempotency key, so the message arrives once.
//
// The error is an [*Error] with the outcomes unavailable, unknown and refused, and otherwise nil.
func (s *Service) Push(ctx context.Context, to Receiver, push Push) (PushResult, error) {
	tried := attemptsOf(push)
	if failure := to.check(); failure != nil {
		return tried.failed(failure)
	}

	r, failure := push.request(receiverFields{Topics: to.topics}, tried.idempotencyKey)
	if failure != nil {
		return tried.failed(failure)
	}

	var answer []byte
	answer, tried.lost, failure = s.cluster.perform(ctx, s.pushOf(to, r), s.cluster.pushDeadline, push.Timeout)
	if failure != nil {
		return tried.failed(failure)
	}
	return tried.answered(answer)
}

// UserResult is the result of a push for one user of a list.
type UserResult struct {
	PushResult
	// Err is the error that [Service.Push] would return for this user.
	Err error

	_ namedFields
}

// PushToUsers sends one message to up to 10,000 users. The map has each of them, even beside an
// error, which says that the whole request has failed.
func (s *Service) PushToUsers(ctx context.Context, users []string, push Push) (map[string]UserResult, error) {
	results := make(map[string]UserResult, len(users))
	if len(users) == 0 {
		return results, nil
	}

	tried := attemptsOf(push)
	var report usersReport
	failure := checkNames("users", users, userBytesMax)
	if failure == nil {
		var answer []byte
		answer, failure = s.pushToList(ctx, users, push, &tried)
		if failure == nil && (json.Unmarshal(answer, &report) != nil || report.Results == nil) {
			failure = errForeign(true)
		}
	}

	if failure != nil {
		result, err := tried.failed(failure)
		for _, user := range users {
			results[user] = UserResult{PushResult: result, Err: err}
		}
		return results, err
	}

	for _, entry := range report.Results {
		result, err := report.resultOf(entry, tried)
		results[entry.User] = UserResult{PushResult: result, Err: err}
	}
	return results, nil
}

type usersReport struct {
	ID       string      `json:"id"`
	Revision uint64      `json:"revision"`
	Stale    bool        `json:"stale"`
	Results  []userEntry `json:"results"`
}

type userEntry struct {
	pushReport
	User         string  `json:"user"`
	AsOfRevision *uint64 `json:"as_of_revision"`
}

func (r usersReport) resultOf(entry userEntry, tried attempts) (PushResult, error) {
	switch entry.Outcome {
	case OutcomeDelivered, OutcomePartial, OutcomeFailed, OutcomeAccepted:
		entry.ID = orDefault(entry.ID, r.ID)
		entry.Revision = orDefault(entry.Revision, r.Revision)
		entry.Stale = entry.Stale || r.Stale
		return tried.reported(entry.pushReport)
	}

	code := string(entry.Outcome)
	cause := apiError{Code: code, Message: "the result for this user is " + code}
	return tried.failed(refusal{Error: cause, Queued: entry.Queued, AsOfRevision: entry.AsOfRevision}.asError(true))
}

// pushToList sends all attempts of a push to users, and notes in tried whether one was lost.
func (s *Service) pushToList(ctx context.Context, users []string, push Push, tried *attempts) ([]byte, *Error) {
	r, failure := push.request(receiverFields{Users: users}, tried.idempotencyKey)
	if failure != nil {
		return nil, failure
	}

	r.path = "/v1/users:push" + s.consistencyQuery
	var answer []byte
	answer, tried.lost, failure = s.cluster.repeat(ctx, r, s.cluster.pushDeadline, push.Timeout)
	return answer, failure
}

// query adds the consistency to the parameters of a request.
func (s *Service) query(parameters url.Values) string {
	if level := s.consistency.Level; level != "" {
		parameters.Set("consistency", level)
	}
	if revision := s.consistency.MinRevision; revision != 0 {
		parameters.Set("min_revision", strconv.FormatUint(revision, 10))
	}
	if age := s.consistency.MaxStale; age != 0 {
		parameters.Set("max_stale_ms", strconv.FormatInt(millis(age), 10))
	}

	if len(parameters) == 0 {
		return ""
	}
	return "?" + parameters.Encode()
}
