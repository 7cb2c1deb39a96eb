// Registration of one socket: its life cycle, and when it may be served.

package switchboard

import (
	"container/list"
	"context"
	"strconv"
	"strings"
	"time"
)

const (
	// Close codes for a socket that can come back later, and for one that should not.
	closeTryAgain   = 1013
	closeSuperseded = 4004
	// closeConnectionLimit is the code of gateways for a user with too many connections.
	closeConnectionLimit = 4105
	// closeSlowConsumer is the code of gateways for a client that reads too slowly.
	closeSlowConsumer = 4130

	closeReasonBytesMax = 123
	remoteBytesMax      = 255

	// closeWait is the longest wait for the Close of a refused client.
	closeWait = time.Second
)

// endReason tells watches and the history why a connection has ended.
type endReason string

const (
	endUnnamed      endReason = ""
	endKicked       endReason = "kicked"
	endSuperseded   endReason = "superseded"
	endSlowConsumer endReason = "slow_consumer"
	endDrained      endReason = "drained"
)

// Policy limits the connections of a user in the whole cluster.
type Policy string

// Values of [Policy]. All but Multi make a connection exclusive.
const (
	Multi      Policy = "multi"       // several connections; the default
	NewestWins Policy = "newest_wins" // one connection, which a new one replaces
	OldestWins Policy = "oldest_wins" // one connection, and a new one is refused
)

// Scope says to what a [Policy] applies.
type Scope string

// Values of [Scope].
const (
	PerUser   Scope = "user" // the default
	PerDevice Scope = "device"
)

// RegisterOptions describe a socket. All are optional.
type RegisterOptions struct {
	Device string `json:"device,omitempty"`
	// Remote is the address of the client.
	Remote string `json:"remote,omitempty"`
	// Meta is shown in lookups. Its JSON form is an object of at most 4,096 bytes.
	Meta   any    `json:"meta,omitempty"`
	Policy Policy `json:"policy,omitempty"`
	Per    Scope  `json:"per,omitempty"`
	// Max is the number of connections in the cluster with Multi: 16 by default.
	Max uint32 `json:"max,omitempty"`
}

// Owner is the connection that has the place of a refused socket.
type Owner struct {
	Connection string `json:"connection"`
	Gateway    string `json:"gateway"`
	// URL is that of its server, if the server has one.
	URL     string `json:"url"`
	Device  string `json:"device"`
	Granted uint64 `json:"granted"`
	// Live is false if its session has ended, or if it waits for the place itself.
	Live bool `json:"live"`

	_ namedFields
}

// Registration is one socket in a [Registry].
type Registration struct {
	registry *Registry
	client   Client
	serial   uint64
	user     string
	// options has its Meta as a json.RawMessage, or none.
	options RegisterOptions
	arrived time.Time
	ctx     context.Context
	cancel  context.CancelFunc

	// err is the cause of the end, and nil while the registration is open.
	err   error
	owner *Owner
	// closed is set if the registry has ended the registration, and closes after Client.Close.
	closed chan struct{}
	// granted says whether the current session has the connection. since is the latest grant.
	granted bool
	since   uint64
	// served says whether the application may have confirmed the connection to its client.
	served bool
	// unsent is the register operation, until a batch takes it.
	unsent      *list.Element
	callbacks   callbackQueue
	memberships map[string]*membership
	calls       map[string]*openCall
	waiters     map[*waiter]struct{}
	// awaitsLease says that a write was fenced, and that the client does not know yet.
	awaitsLease bool
}

// waiter waits for a change of a registration, its topics or the lease. isDone runs after each, and
// must return true once the registration has ended.
type waiter struct{ isDone func() bool }

// Register registers the user of a new socket in the background. Call [Registration.Unregister]
// when the socket closes. The error is [ErrClosed], or an [*Error] for an invalid argument.
func (r *Registry) Register(user string, client Client, options RegisterOptions) (*Registration, error) {
	// The cluster refuses a whole batch for one malformed operation.
	failure := firstError(checkName("user", user, userBytesMax), options.check(), options.encodeMeta())
	if failure != nil {
		return nil, failure
	}
	if client == nil {
		return nil, errorf(CodeBadRequest, "client: nil")
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.phase == phaseClosing {
		return nil, ErrClosed
	}

	r.start()
	r.lastSerial++
	reg := &Registration{registry: r, client: client, serial: r.lastSerial, user: user, options: options}
	reg.arrived = time.Now()
	reg.ctx, reg.cancel = context.WithCancel(context.Background())
	r.registrations[reg.serial] = reg

	reg.unsent = r.session.unsent.PushBack(reg)
	r.syncChanges()
	return reg, nil
}

func (o *RegisterOptions) check() *Error {
	if !contains([]Policy{"", Multi, NewestWins, OldestWins}, o.Policy) {
		return errorf(CodeBadRequest, "Policy: none of multi, newest_wins, oldest_wins")
	}
	if !contains([]Scope{"", PerUser, PerDevice}, o.Per) {
		return errorf(CodeBadRequest, "Per: neither user nor device")
	}
	return firstError(
		checkOptionalName("Device", o.Device, nameBytesMax),
		checkOptionalName("Remote", o.Remote, remoteBytesMax),
	)
}

// encodeMeta replaces Meta with its JSON, because the application may change the value later.
func (o *RegisterOptions) encodeMeta() *Error {
	meta, err := marshal(o.Meta)
	switch {
	case err != nil:
		return errorf(CodeBadRequest, "Meta: %v", err)
	case string(meta) == "null":
		o.Meta = nil
	case meta[0] != '{' || len(meta) > textBytesMax:
		return errorf(CodeBadRequest, "Meta: not a JSON object of at most %d bytes", textBytesMax)
	default:
		o.Meta = meta
	}
	return nil
}

// Unregister takes a closed socket out of the directory and out of its topics. It can be repeated.
func (reg *Registration) Unregister() {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()

	why := endUnnamed
	if reg.registry.session.draining {
		why = endDrained
	}
	reg.end(ErrClosed, why)
	reg.registry.syncChanges()
}

// MayServe waits until the user is registered, so that every later push finds the socket, and this
// server may serve the user. Call it before you greet a client, and before you handle each message.
// It returns false if the registration or the context ends first.
//
// If the cluster decides nothing for 3 s, a user with the policy [Multi] is served unregistered,
// and the client gets Missed after its registration. While the cluster refuses the key, a socket
// that it has never granted waits.
func (reg *Registration) MayServe(ctx context.Context) bool { return reg.wait(ctx, reg.beginServing) }

// Registered waits like MayServe, but through any outage: it returns true only for a registered
// user.
func (reg *Registration) Registered(ctx context.Context) bool { return reg.wait(ctx, reg.isRegistered) }

// Send puts a message of your server into the write queue of the socket, from which Client.Push
// gets it. It returns false if the registration has ended, or if the socket must not be served now.
func (reg *Registration) Send(message Message) bool {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()

	w := &write{registration: reg, message: &message, bytes: message.size()}
	return reg.blockedStatus() == "" && w.enqueue()
}

// Connection returns the ID of the connection, and "" while the directory does not have it. A new
// session gives the socket a new ID.
func (reg *Registration) Connection() string {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	if !reg.granted {
		return ""
	}
	return "c-" + strings.TrimPrefix(reg.registry.session.id, "s-") + "-" + strconv.FormatUint(reg.serial, 10)
}

// Since returns the revision of the latest grant, which is higher for each new owner of a user.
func (reg *Registration) Since() uint64 {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	return reg.since
}

// Owner returns the connection that has the place after a refusal with conflict, and otherwise nil.
func (reg *Registration) Owner() *Owner {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	return reg.owner
}

// Done returns a channel that closes when the registration ends.
func (reg *Registration) Done() <-chan struct{} { return reg.ctx.Done() }

// Err returns nil while the registration is open, an [*Error] if the cluster has refused it, and
// otherwise [ErrClosed].
func (reg *Registration) Err() error {
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()
	return reg.err
}

// wait takes the lock. It returns false if the registration or the context ends first.
func (reg *Registration) wait(ctx context.Context, holds func() bool) bool {
	defer reg.awaitClose(ctx)
	reg.registry.mu.Lock()
	defer reg.registry.mu.Unlock()

	for reg.err == nil && !holds() {
		woken := make(chan struct{})
		w := reg.await(func() bool {
			if reg.err == nil && !holds() {
				return false
			}
			close(woken)
			return true
		})
		if w == nil {
			continue
		}

		reg.registry.mu.Unlock()
		err := waitFor(ctx, woken)
		reg.registry.mu.Lock()
		if err != nil {
			delete(reg.waiters, w)
			return false
		}
	}

	return reg.err == nil
}

// awaitClose takes the lock. It lets a client get its close code before the caller gives the socket
// up.
func (reg *Registration) awaitClose(ctx context.Context) {
	reg.registry.mu.Lock()
	closed := reg.closed
	reg.registry.mu.Unlock()

	if closed != nil {
		ctx, cancel := context.WithTimeout(ctx, closeWait)
		defer cancel()
		_ = waitFor(ctx, closed)
	}
}

// await runs isDone now, and after each change until it returns true. It returns nil if it is done.
func (reg *Registration) await(isDone func() bool) *waiter {
	if isDone() {
		return nil
	}

	w := &waiter{isDone}
	reg.keep(w)
	return w
}

func (reg *Registration) keep(w *waiter) {
	if reg.waiters == nil {
		reg.waiters = map[*waiter]struct{}{}
	}
	reg.waiters[w] = struct{}{}
	reg.registry.waiting[reg] = struct{}{}
}

// wake runs the waiters. It takes them out first, because one of them may end the registration.
func (reg *Registration) wake() {
	waiters := reg.waiters
	reg.waiters = nil
	delete(reg.registry.waiting, reg)

	for w := range waiters {
		if !w.isDone() {
			reg.keep(w)
		}
	}
}

func (r *Registry) wakeAll() {
	waiting := r.waiting
	r.waiting = map[*Registration]struct{}{}
	for reg := range waiting {
		reg.wake()
	}
	r.announceChange()
}

func (reg *Registration) isRegistered() bool { return reg.granted && reg.registry.hasLease() }

// blockedStatus returns the status of a write that must not begin now, and otherwise "". A
// registration can be nil.
func (reg *Registration) blockedStatus() status {
	switch {
	case reg == nil || reg.err != nil:
		return statusGone
	case orDefault(reg.options.Policy, Multi) != Multi && !reg.isRegistered():
		return statusFenced
	}
	return ""
}

// beginServing reports whether the application may serve the socket, and notes that it does.
func (reg *Registration) beginServing() bool {
	if reg.registry.session.isKeyRefused && reg.since == 0 {
		return false
	}
	if reg.blockedStatus() != "" || !(reg.served || reg.registry.session.isOutage) {
		return false
	}
	reg.served = true
	return true
}

// enqueue closes a socket whose queue is full, and then returns false.
func (reg *Registration) enqueue(j job) bool {
	if reg.err != nil {
		return false
	}

	if !reg.registry.enqueue(&reg.callbacks, j) {
		reg.registry.logRarely("slow", "closing a socket of %q, because it reads too slowly", reg.user)
		reg.evict(ErrClosed, endSlowConsumer, closeSlowConsumer, "slow_consumer")
		return false
	}
	return true
}

// missedNotice is the job that calls Client.Missed.
type missedNotice struct{ registration *Registration }

func (missedNotice) size() int     { return 0 }
func (n missedNotice) begin() bool { return n.registration.err == nil }
func (n missedNotice) run() error  { n.registration.client.Missed(); return nil }
func (missedNotice) end(error)     {}

func (reg *Registration) tellMissed() {
	if jobs := reg.callbacks.jobs; len(jobs) > 0 {
		if _, isQueued := jobs[len(jobs)-1].(missedNotice); isQueued {
			return
		}
	}
	reg.enqueue(missedNotice{reg})
}

// tellMissedWithLease tells the client of a fenced write when it may be served again. A socket
// without a grant gets the notice with that grant.
func (reg *Registration) tellMissedWithLease() {
	if reg.awaitsLease || !reg.granted {
		return
	}

	reg.awaitsLease = true
	reg.await(func() bool {
		reg.awaitsLease = reg.granted && reg.blockedStatus() == statusFenced
		if !reg.awaitsLease && reg.granted {
			reg.tellMissed()
		}
		return !reg.awaitsLease
	})
}

// evict stops serving a socket, and then closes it.
func (reg *Registration) evict(cause error, why endReason, code int, reason string) {
	if reg.err == nil {
		reg.end(cause, why)
		closed := make(chan struct{})
		reg.closed = closed
		reg.registry.spawn(func() {
			defer close(closed)
			reg.client.Close(code, truncate(reason, closeReasonBytesMax))
		})
		reg.registry.syncSoon()
	}
}

func (reg *Registration) end(cause error, why endReason) {
	if reg.err != nil {
		return
	}

	r := reg.registry
	reg.err = cause
	reg.granted = false
	reg.cancel()
	delete(r.registrations, reg.serial)
	delete(r.session.pending, reg)

	// A socket that comes and goes during an outage leaves nothing in the queue.
	if reg.unsent != nil {
		r.session.unsent.Remove(reg.unsent)
		reg.unsent = nil
	} else {
		r.session.unsent.PushBack(unregistration{reg.serial, why})
	}

	for _, m := range reg.memberships {
		m.end(ErrClosed)
	}

	// Each job finds the registration ended, and reports that nothing was written.
	for len(reg.callbacks.jobs) > 0 {
		reg.callbacks.pop().begin()
	}
	reg.disconnectCalls()
	reg.wake()
}

// find returns the socket with this connection ID, or nil.
func (r *Registry) find(connection string) *Registration {
	epoch, serialText, _ := strings.Cut(strings.TrimPrefix(connection, "c-"), "-")
	serial, err := strconv.ParseUint(serialText, 10, 64)
	if err != nil || epoch != strings.TrimPrefix(r.session.id, "s-") {
		return nil
	}
	return r.registrations[serial]
}
