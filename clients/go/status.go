// State of a registry for health checks, and the events of a lost and a regained cluster.

package switchboard

import (
	"encoding/json"
	"time"
)

// State is the relation of a [Registry] to its cluster.
type State string

// Values of [State].
const (
	StateConnecting   State = "connecting"   // before the first session
	StateConnected    State = "connected"    // also during a change of the carrier
	StateDisconnected State = "disconnected" // from OnClusterLost to OnClusterRegained
	StateClosed       State = "closed"       // from the start of Close
)

// Status is a snapshot of a [Registry].
type Status struct {
	State State `json:"state"`
	// Healthy says that the registry is connected, and that its lease holds.
	Healthy bool `json:"healthy"`
	// Session is the ID of the latest session.
	Session string `json:"session,omitempty"`
	// Carrier is the name of the gateway that has the session stream, and "" without a stream.
	Carrier string `json:"carrier,omitempty"`
	// Error is the latest cause while the registry is connecting or disconnected.
	Error error `json:"-"`

	Registrations int `json:"registrations"`
	// PendingChanges counts the registrations, joins and leaves without an answer of the cluster.
	PendingChanges int `json:"pendingChanges"`
	// QueuedPushes and QueuedPushBytes count the outgoing pushes without a result.
	QueuedPushes    int `json:"queuedPushes"`
	QueuedPushBytes int `json:"queuedPushBytes"`
	// QueuedWrites counts the messages that wait for their sockets, or are being written.
	QueuedWrites int `json:"queuedWrites"`

	// Reconnects is the total of session streams after the first one.
	Reconnects uint64 `json:"reconnects"`
	// DroppedWrites is the total of messages that a registered socket did not get.
	DroppedWrites uint64 `json:"droppedWrites"`

	_ namedFields
}

// MarshalJSON gives the error as its text.
func (s Status) MarshalJSON() ([]byte, error) {
	type fields Status
	form := struct {
		fields
		Error string `json:"error,omitempty"`
	}{fields: fields(s)}

	if s.Error != nil {
		form.Error = s.Error.Error()
	}
	return json.Marshal(form)
}

type healthState struct {
	state State
	// cause is the latest failure while the registry is not connected.
	cause    error
	leaseEnd *timer
	// events keeps OnClusterLost and OnClusterRegained in order.
	events callbackQueue
	// isLossTold says that the latest event in that queue was OnClusterLost.
	isLossTold bool
}

// Status returns the present state and the counters. It waits for neither the network nor a client,
// and does not start the registry.
func (r *Registry) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.checkLease()
	snapshot := Status{
		State:           r.health.state,
		Healthy:         r.health.state == StateConnected,
		Session:         r.session.id,
		Error:           r.health.cause,
		Registrations:   len(r.registrations),
		QueuedPushes:    r.pushes.unfinished,
		QueuedPushBytes: r.pushes.unfinishedBytes,
		QueuedWrites:    r.queuedWrites,
		Reconnects:      r.carrier.reconnects,
		DroppedWrites:   r.droppedWrites,
	}

	if r.phase != phaseClosing {
		snapshot.PendingChanges = r.session.unsent.Len() + len(r.session.taken)
	}
	if carrier := r.carrier.current; carrier.holdsSession() {
		snapshot.Carrier = carrier.hello.Gateway
	}
	return snapshot
}

// extendLease takes the end of the lease from a response.
func (r *Registry) extendLease(until time.Time) {
	// After a pause of the process, the response can overtake the timer.
	r.checkLease()
	r.session.serveUntil = until

	h := &r.health
	if h.state == StateClosed {
		return
	}

	h.leaseEnd.stop()
	h.leaseEnd = r.after(time.Until(until), r.checkLease)
	if r.hasLease() {
		h.state = StateConnected
		h.cause = nil
		r.tellState()
	}
}

// revokeLease ends the lease of a session that the cluster has ended.
func (r *Registry) revokeLease(cause *Error) {
	r.session.serveUntil = time.Time{}
	r.loseCluster(cause)
}

func (r *Registry) checkLease() {
	if r.health.state == StateConnected && !r.hasLease() {
		r.loseCluster(errorf(CodeUnavailable, "the lease of the session %s has lapsed", r.session.id))
	}
}

// loseCluster notes a failure that leaves the registry without a stream or without a lease.
func (r *Registry) loseCluster(cause *Error) {
	h := &r.health
	if h.state == StateClosed {
		return
	}

	h.cause = cause
	if h.state == StateConnected {
		h.state = StateDisconnected
		r.tellState()
	}
}

// tellState queues the event of a changed state. Events alternate even if a blocked callback has
// filled the queue.
func (r *Registry) tellState() {
	h := &r.health
	isLost := h.state == StateDisconnected
	if isLost == h.isLossTold {
		return
	}

	cause := h.cause
	event := func() {
		if isLost && r.settings.OnClusterLost != nil {
			r.settings.OnClusterLost(cause)
		} else if !isLost && r.settings.OnClusterRegained != nil {
			r.settings.OnClusterRegained()
		}
	}
	if r.enqueue(&h.events, notice(event)) {
		h.isLossTold = isLost
	}
}

func (h *healthState) close() {
	h.state = StateClosed
	h.cause = nil
	h.leaseEnd.stop()
	h.events.jobs = nil
}
