// Registry of the users of a WebSocket server of your own: settings, start and end.
//
// One mutex guards all state of a registry, of its registrations and of its streams. Exported
// methods, timers and goroutines take it; other methods expect it unless they say otherwise. No
// holder of the mutex waits for the network or calls the application.

package switchboard

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"
)

const (
	defaultLease    = 10 * time.Second
	leaseMin        = 3 * time.Second
	leaseMax        = time.Minute
	defaultCallsMax = 10000

	// Maximum waits of Close: for the results of pushes, for the end of the session, for the log.
	flushPushesTime = 2 * time.Second
	endSessionTime  = 3 * time.Second
	flushLogTime    = time.Second
)

// RegistrySettings configure a [Registry]. Only Settings.APIs is required.
type RegistrySettings struct {
	Settings
	// Application is the name under which operators see all processes of this program: by default
	// OTEL_SERVICE_NAME, or the name of the main package.
	Application string
	// Name is that of this process, unique in the cluster: HOST-PID-RANDOM by default.
	Name string
	// URL is the one for clients, which other servers get as that of an [Owner].
	URL string
	// Lease is the time after which a silent process leaves the directory: 3 s to 1 minute, and
	// 10 s by default.
	Lease time.Duration
	// Reattach is the time from a closed session stream to the end of the session: by default
	// 250 ms on a direct connection to a gateway, and the lease behind a proxy.
	Reattach time.Duration
	// CallsMax is the maximum number of open calls to all sockets: 10,000 by default.
	CallsMax int
	// OnDrain sends all clients away, when an operator drains this process. It has its own
	// goroutine.
	OnDrain func()
	// OnMessage gets the pushes to the session of this process, one at a time and in order.
	OnMessage func(Message)
	// OnClusterLost runs when the stream has ended and no gateway takes a new one, or when the lease
	// has lapsed. It alternates with OnClusterRegained, and the two run one at a time.
	OnClusterLost func(error)
	// OnClusterRegained runs when the registry has a stream and a lease again.
	OnClusterRegained func()
	// Logger gets failures and recoveries. It takes a *slog.Logger.
	Logger Logger
	// ErrorLog gets those lines if there is no Logger. The default is the standard logger.
	ErrorLog *log.Logger
}

// Registry is the session of one server process in the directory. It starts at its first use, and
// lasts until [Registry.Close].
type Registry struct {
	settings RegistrySettings
	service  *Service
	nonce    string
	// ctx ends with the registry.
	ctx    context.Context
	cancel context.CancelFunc
	// closed is closed when the first Close returns.
	closed chan struct{}

	mu    sync.Mutex
	phase phase
	// changed is closed when the session, its carrier or its open pushes change. Its first waiter
	// makes it.
	changed       chan struct{}
	lastSerial    uint64
	registrations map[uint64]*Registration
	// waiting has the registrations with waiters.
	waiting   map[*Registration]struct{}
	openCalls int
	messages  callbackQueue
	carrier   carrierState
	session   sessionState
	topics    topicState
	members   memberState
	rooms     roomState
	pushes    pushQueue
	losses    lossState
	recent    recentWrites
	log       logState
	health    healthState

	queuedWrites  int
	droppedWrites uint64
}

type phase int

const (
	phaseIdle phase = iota
	phaseRunning
	phaseClosing
)

// NewRegistry checks the settings. It opens no connection and starts no goroutine yet.
func NewRegistry(settings RegistrySettings) (*Registry, error) {
	service, err := NewService(settings.Settings)
	if err != nil {
		return nil, err
	}

	settings.Application = orDefault(settings.Application, defaultApplication())
	settings.Name = orDefault(settings.Name, defaultName())
	settings.Lease = orDefault(settings.Lease, defaultLease)
	settings.CallsMax = orDefault(settings.CallsMax, defaultCallsMax)
	if settings.Logger == nil {
		settings.Logger = plainLogger{orDefault(settings.ErrorLog, log.Default())}
	}
	if failure := settings.check(); failure != nil {
		return nil, failure
	}

	r := &Registry{
		settings:      settings,
		service:       service,
		nonce:         randomHex(16),
		closed:        make(chan struct{}),
		registrations: map[uint64]*Registration{},
		waiting:       map[*Registration]struct{}{},
		carrier:       carrierState{next: service.cluster.random(), wakeSearch: make(chan struct{}, 1)},
		session:       sessionState{pending: map[*Registration]struct{}{}},
		topics:        topicState{byName: map[string]*topic{}, watchers: map[string]map[*watcher]struct{}{}},
		losses:        lossState{owed: map[missedReceiver]bool{}},
		log:           logState{reported: map[string]bool{}, latest: map[string]time.Time{}},
		health:        healthState{state: StateConnecting},
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r, nil
}

func defaultName() string {
	// Without a host name, the other parts still make the name unique.
	host, _ := os.Hostname()
	host = strings.ToValidUTF8(host, "")
	return fmt.Sprintf("%s-%d-%s", truncate(orDefault(host, "host"), 64), os.Getpid(), randomHex(4))
}

func (s RegistrySettings) check() *Error {
	if s.Lease < leaseMin || s.Lease > leaseMax {
		return errorf(CodeBadRequest, "Lease: not within %v and %v", leaseMin, leaseMax)
	}
	if s.Reattach < 0 || s.Reattach > leaseMax {
		return errorf(CodeBadRequest, "Reattach: not within 0 and %v", leaseMax)
	}
	if s.CallsMax < 0 {
		return errorf(CodeBadRequest, "CallsMax: negative")
	}
	return firstError(checkName("Name", s.Name, nameBytesMax), checkOptionalName("URL", s.URL, textBytesMax))
}

// Start opens the session in the background. Register, Ready and each push do that, too.
func (r *Registry) Start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.start()
}

func (r *Registry) start() {
	if r.phase == phaseIdle {
		r.phase = phaseRunning
		r.findCarrier()
	}
}

// Ready waits until the process has a session with a lease. The error is [ErrClosed], or that of
// the context.
func (r *Registry) Ready(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.start()
	if !r.waitUntil(ctx, func() bool { return r.phase == phaseClosing || r.hasLease() }) {
		return ctx.Err()
	}
	if r.phase == phaseClosing {
		return ErrClosed
	}
	return nil
}

// Name returns the name of this process in the cluster.
func (r *Registry) Name() string { return r.settings.Name }

// Session returns the ID of the latest session, and "" before the first one.
func (r *Registry) Session() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.session.id
}

// Draining reports whether an operator drains this process, which then should accept no clients.
func (r *Registry) Draining() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.session.draining
}

// Service returns a client of the HTTP API with the settings of the registry, as for lookups.
func (r *Registry) Service() *Service { return r.service }

// Call calls a client of any server, like [Service.Call]. The key needs the role push.
func (r *Registry) Call(ctx context.Context, to Receiver, call Call) (CallResult, error) {
	return r.service.Call(ctx, to, call)
}

// Close stops serving everybody, and takes this process out of the directory. It closes no socket
// of a client. It waits up to 2 s for the results of pushes and 3 s for the cluster; the context
// can shorten that. After an error, the users may be online until the lease ends.
func (r *Registry) Close(ctx context.Context) error {
	r.mu.Lock()
	if r.phase == phaseClosing {
		r.mu.Unlock()
		return waitFor(ctx, r.closed)
	}

	defer close(r.closed)
	err := r.shutDown(ctx)
	flushed := r.flushLog()
	r.mu.Unlock()

	r.service.Close()
	ctx, cancel := context.WithTimeout(ctx, flushLogTime)
	defer cancel()
	// A logger that blocks is no failure of the registry.
	_ = waitFor(ctx, flushed)
	return err
}

func (r *Registry) shutDown(ctx context.Context) error {
	r.phase = phaseClosing
	r.health.close()
	r.announceChange()
	for _, registration := range r.registrations {
		registration.end(ErrClosed, endUnnamed)
	}

	flushing, cancel := context.WithTimeout(ctx, flushPushesTime)
	defer cancel()
	r.waitUntil(flushing, func() bool { return r.pushes.unfinished == 0 })

	ending, cancel := context.WithTimeout(ctx, endSessionTime)
	defer cancel()
	err := r.endSession(ending)

	r.cancel()
	r.session.stopTimers()
	r.members.retryTimer.stop()
	r.closeStreams()
	r.abandonPushes()
	r.closeLosses(ctx)
	return err
}

// waitUntil releases the lock while it waits. It returns false if the context ends first.
func (r *Registry) waitUntil(ctx context.Context, holds func() bool) bool {
	for !holds() {
		if r.changed == nil {
			r.changed = make(chan struct{})
		}
		changed := r.changed

		r.mu.Unlock()
		err := waitFor(ctx, changed)
		r.mu.Lock()
		if err != nil {
			return holds()
		}
	}
	return true
}

func (r *Registry) announceChange() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// waitFor waits until a channel is closed, without the lock. A closed channel wins over an ended
// context.
func waitFor(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
	case <-ctx.Done():
		if !isClosed(done) {
			return ctx.Err()
		}
	}
	return nil
}

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
