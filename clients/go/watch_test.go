// Watches, through failures of their streams.

package switchboard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// arrivals selects the users with a new prefix who come online.
func arrivals() WatchOptions {
	return WatchOptions{Prefix: unique("a b+é"), Types: []EventType{EventUserOnline}}
}

func (s *scene) arrive(on server, user string) *socket {
	s.Helper()
	c := newSocket(user)
	s.register(on, c, c, RegisterOptions{Device: "web"})
	return c
}

// reports checks the next event of a watch.
func (s *scene) reports(watch *Watch, kind EventType, user string) WatchEvent {
	s.Helper()
	event, err := watch.Next(s.ctx)
	s.ok(err)
	s.equal([]any{event.Type, event.User, event.Mark}, []any{kind, user, watch.Mark()})
	return event
}

func TestAWatchResumesWithinARevision(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	user := unique("user")
	watch := must(s.service.Watch(s.ctx, WatchOptions{User: user}))

	brief, cancel := context.WithTimeout(s.ctx, time.Millisecond)
	defer cancel()
	_, err := watch.Next(brief)
	s.equal(err, context.DeadlineExceeded)

	s.arrive(on, unique("other"))
	c := s.arrive(on, user)
	opened := s.reports(watch, EventConnectionOpened, user)
	s.equal(
		[]any{opened.Connection, opened.Gateway, opened.Granted, opened.Device, opened.At.IsZero()},
		[]any{c.Connection(), on.Name(), c.Since(), "web", false},
	)

	watch.Close()
	c.Unregister()
	resumed := must(s.serviceAt(s.apis[1]).Watch(s.ctx, WatchOptions{User: user, After: watch.Mark()}))
	s.reports(resumed, EventUserOnline, user)
	s.equal(s.reports(resumed, EventConnectionClosed, user).Reason, "closed")
	s.reports(resumed, EventUserOffline, user)
}

func TestAnEventHasTheCauseOfTheEndOfAServer(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	s.arrive(on, unique("user"))
	name := on.Name()
	watch := must(s.service.Watch(s.ctx, WatchOptions{Types: []EventType{EventGatewayDown}}))

	s.ok(on.Close(s.ctx))
	event := must(watch.Next(s.ctx))
	for event.Gateway != name {
		event = must(watch.Next(s.ctx))
	}
	s.equal(event.Cause, "closed")
}

func TestAWatchOutlastsCutAndSilentStreams(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	first := s.relayTo(s.apis[0])
	second := s.relayTo(s.apis[1])
	second.cut()

	options := arrivals()
	options.After = fmt.Sprint(must(s.service.User(s.ctx, "nobody")).Revision)
	service := s.serviceWith(Settings{APIs: []string{first.url, second.url}, Deadline: scaled(time.Second)})
	service.cluster.watchSilence = scaled(300 * time.Millisecond)
	watch := must(service.Watch(s.ctx, options))
	s.reports(watch, EventUserOnline, s.arrive(on, options.Prefix+"before").user)

	first.cut()
	during := s.arrive(on, options.Prefix+"cut")
	second.mend()
	s.reports(watch, EventUserOnline, during.user)

	second.isDeaf.Store(true)
	first.mend()
	s.reports(watch, EventUserOnline, s.arrive(on, options.Prefix+"silent").user)
}

func TestAWatchOutlastsItsDeadlineAndHalfLines(t *testing.T) {
	s := begin(t)
	var dials atomic.Int64
	refuse := func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		return nil, errors.New("no network")
	}
	// This deadline leaves no time for a second round.
	hurried := s.serviceWith(Settings{APIs: s.apis[:1], DialContext: refuse, Deadline: firstPause / 2})
	must(hurried.Watch(s.ctx, WatchOptions{After: "1"}))
	s.eventually("the watch tries again", func() bool { return dials.Load() > 1 })

	halting, _ := s.answeringAPI(200, "\n"+`{"type":"progress","revision":7}`+"\n"+`{"type":"user.online","revision":8`)
	refusing, _ := s.answeringAPI(401, "")
	watch := must(s.serviceAt(halting, refusing).Watch(s.ctx, WatchOptions{After: "1"}))
	_, err := watch.Next(s.ctx)
	s.fails(err, "unauthorized", "")
	s.equal(watch.Mark(), "7")
}

func TestAWatchReportsAGapAndGoesOn(t *testing.T) {
	s := begin(t)
	options := arrivals()
	// The cluster answers a mark of another cluster like one that it no longer retains.
	options.After = fmt.Sprint(must(s.service.User(s.ctx, "nobody")).Revision + 1e9)
	watch := must(s.service.Watch(s.ctx, options))

	gap := s.reports(watch, EventCompacted, "")
	s.equal(gap.Mark, fmt.Sprint(gap.OldestRevision))
	s.reports(watch, EventUserOnline, s.arrive(s.server(RegistrySettings{}), options.Prefix).user)

	compacting, _ := s.answeringAPI(410, `{"error":{"code":"compacted"},"oldest_revision":880}`)
	watch = must(s.serviceAt(compacting).Watch(s.ctx, WatchOptions{After: "1"}))
	s.equal(s.reports(watch, EventCompacted, "").Mark, "880")
}

func TestAWatchWithAGracePeriodHidesAReload(t *testing.T) {
	s := begin(t)
	on := s.server(RegistrySettings{})
	options := arrivals()
	options.OfflineAfter = 5 * time.Minute
	watch := must(s.service.Watch(s.ctx, options))

	s.arrive(on, options.Prefix).Unregister()
	s.settled(on)
	s.arrive(on, options.Prefix)
	s.equal(strings.Contains(s.reports(watch, EventUserOnline, options.Prefix).Mark, "~"), true)
	s.reports(watch, EventUserOnline, s.arrive(on, options.Prefix+"other").user)
}

func TestEachEndOfAWatchHasItsError(t *testing.T) {
	s := begin(t)
	ctx, cancel := context.WithCancel(s.ctx)
	cancelled := must(s.service.Watch(ctx, arrivals()))
	closed := must(s.service.Watch(s.ctx, arrivals()))
	orphaned := must(s.service.Watch(s.ctx, arrivals()))
	endsWith := func(watch *Watch, want error) {
		s.Helper()
		_, err := watch.Next(s.ctx)
		s.equal(errors.Is(err, want), true)
	}

	cancel()
	endsWith(cancelled, context.Canceled)
	closed.Close()
	endsWith(closed, ErrWatchClosed)
	s.service.Close()
	endsWith(orphaned, ErrWatchClosed)

	_, err := must(s.service.Watch(s.ctx, WatchOptions{Types: []EventType{"user.asleep"}})).Next(s.ctx)
	s.fails(err, CodeBadRequest, "")
	s.service.cluster.watches.Range(func(_, _ any) bool {
		s.Error("the service holds a watch that has ended")
		return false
	})
}
