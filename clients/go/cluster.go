// Requests to one process after another, until one has an answer or the deadline passes.

package switchboard

import (
	"context"
	"crypto/tls"
	"hash/maphash"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
)

const (
	defaultAttempt  = 4 * time.Second
	defaultDeadline = 10 * time.Second
	// defaultPushDeadline outlasts a planned restart of the message store.
	defaultPushDeadline = 20 * time.Second

	// First and longest pause after all processes have failed.
	firstPause   = 50 * time.Millisecond
	longestPause = 2 * time.Second

	// idleTime is short, because a request on a connection that the peer has dropped is lost.
	idleTime           = 5 * time.Second
	idleConnectionsMax = 256
)

// Settings say how to reach a cluster.
type Settings struct {
	// APIs are the URLs of some gateways. An item can be several URLs with commas between them. A
	// Service also takes directory nodes.
	APIs []string
	// Key is needed if the cluster has keys, and can be the content of its file. Without TLS it
	// goes only to private addresses.
	Key string
	// App selects an app, if the key does not.
	App string
	// TLS configures connections to https URLs, for example with other certificate authorities.
	TLS *tls.Config
	// DialContext opens all connections to the cluster, below TLS, as in an http.Transport. It gets
	// the host of the URL, or with a Resolver each address of that host.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)
	// Resolver finds the addresses of a host for each new connection. The default is
	// net.DefaultResolver, and none beside a DialContext.
	Resolver Resolver
	// Deadline is the time for all attempts of a request: 10 s by default, and 20 s for a push. A
	// context can end a request earlier.
	Deadline time.Duration
	// Attempt is the time for one attempt: 4 s by default.
	Attempt time.Duration
}

// cluster holds the HTTP APIs of one cluster.
type cluster struct {
	endpoints    []*endpoint
	attempt      time.Duration
	deadline     time.Duration
	pushDeadline time.Duration
	watchSilence time.Duration
	// preferred gets the next request. It stays until it fails.
	preferred atomic.Pointer[endpoint]
	// watches has each open *Watch as a key.
	watches sync.Map
}

func newCluster(settings Settings) (*cluster, *Error) {
	if settings.Deadline < 0 || settings.Attempt < 0 {
		return nil, errorf(CodeBadRequest, "Deadline, Attempt: negative")
	}

	key, failure := keyIn(settings.Key)
	if failure != nil {
		return nil, failure
	}
	settings.Key = key
	if strings.IndexFunc(key+settings.App, unicode.IsControl) >= 0 {
		return nil, errorf(CodeBadRequest, "Key, App: a control character")
	}

	c := &cluster{
		attempt:      orDefault(settings.Attempt, defaultAttempt),
		deadline:     orDefault(settings.Deadline, defaultDeadline),
		pushDeadline: orDefault(settings.Deadline, defaultPushDeadline),
		watchSilence: watchSilence,
	}

	isSeparator := func(c rune) bool { return c == ',' || unicode.IsSpace(c) }
	for _, address := range strings.FieldsFunc(strings.Join(settings.APIs, ","), isSeparator) {
		one, failure := newEndpoint(address, settings, c.attempt)
		if failure != nil {
			return nil, failure
		}
		c.endpoints = append(c.endpoints, one)
	}
	if len(c.endpoints) == 0 {
		return nil, errorf(CodeBadRequest, "APIs: at least one URL is needed")
	}

	c.preferred.Store(c.endpoints[0])
	return c, nil
}

// close ends the watches and the idle connections. A stream ends with its last open request.
func (c *cluster) close() {
	c.watches.Range(func(watch, _ any) bool {
		watch.(*Watch).Close()
		return true
	})

	for _, one := range c.endpoints {
		one.pool.Load().CloseIdleConnections()
		one.streams.retire()
	}
}

// repeat is failOver for a request whose answer is JSON.
func (c *cluster) repeat(
	ctx context.Context, r request, within, wait time.Duration,
) (answer []byte, lost bool, failure *Error) {
	lost, failure = c.failOver(ctx, within, wait, func(way *route, within time.Duration) (failure *Error) {
		answer, failure = way.send(ctx, r, within)
		return failure
	})
	return answer, lost, failure
}

// failOver makes attempts until a process answers or refuses one. wait is the time that the request
// asks the cluster to wait. lost says that an earlier attempt may have taken effect.
func (c *cluster) failOver(
	ctx context.Context, within, wait time.Duration, attempt func(*route, time.Duration) *Error,
) (lost bool, _ *Error) {
	deadline := time.Now().Add(within + wait)
	var failed failures

	for rounds := 0; ; rounds++ {
		for routes := c.roundFrom(c.preferred.Load()); routes.hasNext(); {
			way := routes.next()
			failure := attempt(way, shorter(time.Until(deadline), c.attempt+wait))
			if failure == nil {
				return failed.lost, nil
			}
			// After a lost response, not even `offline` proves that the request had no effect.
			if !failure.isTransient() && !failed.lost {
				return false, failure
			}

			failed.add(way, failure)
			// A cancellation says nothing about the process, but a passed deadline does.
			if failure.isTransient() && ctx.Err() != context.Canceled {
				c.avoid(way)
			}
			if !failure.isTransient() || ctx.Err() != nil || time.Until(deadline) <= 0 {
				return failed.lost, failed.summary(ctx.Err())
			}
			routes.addRest(way)
		}

		duration := failed.pause(rounds)
		if duration >= time.Until(deadline) || !pause(ctx, duration) {
			return failed.lost, failed.summary(ctx.Err())
		}
	}
}

// from returns all endpoints, in turn from this one.
func (c *cluster) from(first *endpoint) []*endpoint {
	index := 0
	for c.endpoints[index] != first {
		index++
	}
	return append(append([]*endpoint{}, c.endpoints[index:]...), c.endpoints[:index]...)
}

func (c *cluster) random() *endpoint { return c.endpoints[randomBelow(len(c.endpoints))] }

func (c *cluster) next(one *endpoint) *endpoint { return c.from(one)[1%len(c.endpoints)] }

// avoid sends the next request to another process than this one.
func (c *cluster) avoid(way *route) {
	way.demote()
	way.retirePool()
	c.preferred.CompareAndSwap(way.endpoint, c.next(way.endpoint))
}

// failures holds the latest failed attempt of a request at each URL.
type failures struct {
	endpoints []*endpoint
	latest    map[*endpoint]*Error
	// lost says whether an attempt may have taken effect.
	lost bool
}

func (f *failures) add(way *route, failure *Error) {
	one := way.endpoint
	if f.latest == nil {
		f.latest = map[*endpoint]*Error{}
	}
	if f.latest[one] == nil {
		f.endpoints = append(f.endpoints, one)
	}

	// A further address of the name that has no response does not hide the cause at the first one.
	if len(way.excluded) == 0 || failure.Status != 0 {
		f.latest[one] = failure
	}
	f.lost = f.lost || failure.Code == CodeUnknown
}

func (f *failures) retryAfter() (longest time.Duration) {
	for _, failure := range f.latest {
		longest = longer(longest, failure.RetryAfter)
	}
	return longest
}

func (f *failures) pause(round int) time.Duration { return longer(backoff(round), f.retryAfter()) }

func (f *failures) messages() string {
	var messages []string
	for _, one := range f.endpoints {
		messages = append(messages, one.base+": "+f.latest[one].Message)
	}
	return strings.Join(messages, "; ")
}

func (f *failures) summary(cause error) *Error {
	summary := &Error{Code: CodeUnavailable, Message: f.messages(), RetryAfter: f.retryAfter(), cause: cause}
	if f.lost {
		summary.Code = CodeUnknown
		summary.Message += "; the request may have taken effect"
	}
	return summary
}

// backoff is the pause after a number of earlier rounds, with jitter.
func backoff(rounds int) time.Duration {
	duration := firstPause
	for ; rounds > 0 && duration < longestPause; rounds-- {
		duration *= 2
	}

	half := shorter(duration, longestPause) / 2
	return half + randomBelow(half)
}

func randomBelow[T int | time.Duration](limit T) T {
	// Before Go 1.20, math/rand has the same numbers in every process.
	return T(new(maphash.Hash).Sum64() % uint64(limit))
}

// pause returns false if the context ends first.
func pause(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()

	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}

func longer(a, b time.Duration) time.Duration { return a + b - shorter(a, b) }
