// Stream of changes that resumes from its mark, at any process.

package switchboard

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// watchSilence is twice the time after which a process writes an empty line.
	watchSilence = 20 * time.Second
	// eventBytesMax is far above any event.
	eventBytesMax = 1 << 20
)

// WatchOptions select the events of a watch. All are optional.
type WatchOptions struct {
	// After is the mark or the revision after which the watch starts: now by default.
	After string
	// Types limits the watch to these types. nil means all but those of member rules and
	// inboxes, and an empty list is refused.
	Types []EventType
	// User limits the watch to one user, and Prefix to the users whose ID starts with this text.
	User   string
	Prefix string
	// OfflineAfter is the grace period for EventUserOffline, up to 5 minutes.
	OfflineAfter time.Duration
	// Topic limits the watch to the topics with this name or pattern.
	Topic string
}

// Watch has the changes of the cluster, each once and in order. One goroutine at a time calls Next;
// the other methods work from any goroutine.
type Watch struct {
	// events has no buffer, so the backlog of a slow reader stays in the cluster.
	events chan WatchEvent
	// err is the cause of the end. It is set before events closes.
	err    error
	mark   atomic.Pointer[string]
	cancel context.CancelFunc
}

// Watch starts a watch, which lasts until the context ends or the watch or the service is closed.
// Without After, it has every change after this call returns.
func (s *Service) Watch(ctx context.Context, options WatchOptions) (*Watch, error) {
	if failure := checkFilter("Types", options.Types); failure != nil {
		return nil, failure
	}

	watching, cancel := context.WithCancel(ctx)
	w := &Watch{events: make(chan WatchEvent), cancel: cancel}
	s.cluster.watches.Store(w, nil)
	release := func() {
		w.cancel()
		s.cluster.watches.Delete(w)
	}

	mark, err := s.firstMark(watching, options)
	if err != nil {
		release()
		return nil, err
	}
	w.mark.Store(&mark)

	reader := &watchReader{cluster: s.cluster, parameters: options.filters(), mark: mark, events: w.events}
	go func() {
		defer close(w.events)
		defer release()

		if refusal := reader.run(watching); refusal != nil {
			w.err = refusal
		} else if ctx.Err() != nil {
			w.err = ctx.Err()
		} else {
			w.err = ErrWatchClosed
		}
	}()
	return w, nil
}

func (s *Service) firstMark(ctx context.Context, options WatchOptions) (string, error) {
	if options.After != "" {
		return options.After, nil
	}

	// The lookup names a topic or a user that a key with patterns may see.
	if options.Topic != "" && options.User == "" && options.Prefix == "" {
		topic := strings.Join(parsePattern(options.Topic), "-")
		state, err := s.WithConsistency(Consistency{}).Topic(ctx, topic)
		return fmt.Sprint(state.Revision), err
	}

	user := orDefault(options.User, orDefault(options.Prefix, "-"))
	state, err := s.WithConsistency(Consistency{}).User(ctx, user)
	return fmt.Sprint(state.Revision), err
}

func (o WatchOptions) filters() url.Values {
	var types []string
	for _, one := range o.Types {
		types = append(types, string(one))
	}

	filters := url.Values{}
	if len(types) > 0 {
		filters.Set("types", strings.Join(types, ","))
	}
	if o.User != "" {
		filters.Set("user", o.User)
	}
	if o.Prefix != "" {
		filters.Set("prefix", o.Prefix)
	}
	if o.Topic != "" {
		filters.Set("topic", o.Topic)
	}
	if o.OfflineAfter != 0 {
		filters.Set("offline_after_ms", fmt.Sprint(millis(o.OfflineAfter)))
	}
	return filters
}

// Next waits for the next event, through any outage. If this context ends first, the watch goes on
// and loses nothing. After the end of the watch, the error is [ErrWatchClosed], that of the context
// of the watch, or an [*Error] with the refusal of the cluster.
func (w *Watch) Next(ctx context.Context) (WatchEvent, error) {
	for ctx.Err() == nil {
		select {
		case event, isOpen := <-w.events:
			if !isOpen {
				return WatchEvent{}, w.err
			}

			w.mark.Store(&event.Mark)
			if event.Type != eventProgress {
				return event, nil
			}
		case <-ctx.Done():
		}
	}
	return WatchEvent{}, ctx.Err()
}

// Mark returns the position after the last event of Next. It also advances while Next waits and the
// filters hide all changes.
func (w *Watch) Mark() string { return *w.mark.Load() }

// Close ends the watch and its connection. It can be repeated.
func (w *Watch) Close() { w.cancel() }

// watchReader is the state of the goroutine that reads one stream after another.
type watchReader struct {
	cluster    *cluster
	parameters url.Values
	// mark is the position after the last event that Next has taken.
	mark   string
	events chan<- WatchEvent
}

// run returns a refusal of the cluster, or nil when the context ends.
func (r *watchReader) run(ctx context.Context) *Error {
	for fruitless := 0; ; fruitless++ {
		before := r.mark
		var retryAfter time.Duration
		switch failure := r.follow(ctx); {
		case failure == nil:
		case failure.Code == string(EventCompacted):
			r.pass(ctx, gapUpTo(failure.refusal.OldestRevision))
			// A busy cluster would compact further during a pause.
			if r.mark != before {
				continue
			}
		case failure.isTransient():
			retryAfter = failure.RetryAfter
		default:
			return failure
		}

		if r.mark != before {
			fruitless = 0
		}
		if !pause(ctx, longer(backoff(fruitless), retryAfter)) {
			return nil
		}
	}
}

// follow opens one stream, and passes its events on until the stream ends.
func (r *watchReader) follow(ctx context.Context) *Error {
	r.parameters.Set("from_revision", r.mark)
	watching := request{path: "/v1/watch?" + r.parameters.Encode(), accept: "application/x-ndjson"}

	var stream *exchange
	var source *route
	open := func(way *route, within time.Duration) (failure *Error) {
		source = way
		stream, failure = way.open(ctx, watching, within)
		return failure
	}
	if _, failure := r.cluster.failOver(ctx, r.cluster.deadline, 0, open); failure != nil {
		return failure
	}
	defer stream.close()

	r.passLines(ctx, silenceLimit{stream, r.cluster.watchSilence})
	if ctx.Err() == nil {
		r.cluster.avoid(source)
	}
	return nil
}

func (r *watchReader) passLines(ctx context.Context, stream io.Reader) {
	lines := bufio.NewScanner(stream)
	lines.Buffer(nil, eventBytesMax)
	for lines.Scan() && ctx.Err() == nil {
		if len(lines.Bytes()) == 0 {
			continue
		}

		event, ok := parseEvent(lines.Bytes())
		if !ok {
			return
		}
		r.pass(ctx, event)
	}
}

func (r *watchReader) pass(ctx context.Context, event WatchEvent) {
	select {
	case r.events <- event:
		r.mark = event.Mark
	case <-ctx.Done():
	}
}

// silenceLimit replaces the deadline of a response by a limit for each read. The time that the
// application takes for an event does not count.
type silenceLimit struct {
	stream *exchange
	limit  time.Duration
}

func (s silenceLimit) Read(buffer []byte) (int, error) {
	s.stream.expiry.Reset(s.limit)
	defer s.stream.expiry.Stop()
	return s.stream.response.Body.Read(buffer)
}
