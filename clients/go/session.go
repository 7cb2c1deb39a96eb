// Session of a registry in the directory.
//
// One sync at a time sends all changes, renews the lease, and brings back which sockets to close.
// A batch is repeated until it has results, so no change is lost, and none takes effect twice.

package switchboard

import (
	"container/list"
	"context"
	"encoding/json"
	"sort"
	"time"
)

const (
	// outageTime is the time without results after which users with the policy multi are served
	// unregistered.
	outageTime = 3 * time.Second
	// grantPoll is the interval of syncs while a user waits for another server.
	grantPoll = 100 * time.Millisecond
	// Pauses before the repetition of a failed sync.
	firstRetry   = 100 * time.Millisecond
	longestRetry = 500 * time.Millisecond
	// Maximum of operations in a batch, and of their metadata. A busy cluster must apply a batch
	// within 1 s, and each repetition takes as long.
	batchMax          = 500
	batchMetaBytesMax = 128 << 10
)

type sessionState struct {
	id         string
	serveUntil time.Time
	// renewEvery is the interval of renewals, by which the lease outlasts serveUntil.
	renewEvery time.Duration
	// answered is the time of the latest response.
	answered time.Time
	revision uint64
	draining bool
	// unsent has the changes that no batch has taken yet: *Registration, unregistration, *topic,
	// *userMembership and memberReport.
	unsent list.List
	// taken has the operations without results. Its first batchSize are the batch number seq.
	taken     []operation
	batchSize int
	seq       uint64
	// pending has the registrations that wait for another server to release their user.
	pending map[*Registration]struct{}

	// open is the sync that waits for its response.
	open *openSync
	// failures counts the failed syncs in a row.
	failures int
	// nextSync renews the lease, or repeats a failed sync.
	nextSync    *timer
	outageTimer *timer
	isOutage    bool
	// isKeyRefused says that the latest answer of the cluster was a refusal of the key. Bans are
	// then unknown, so only sockets with a grant are served.
	isKeyRefused bool
}

// unregistration is a socket to unregister.
type unregistration struct {
	serial uint64
	reason endReason
}

func (d unregistration) operation() operation {
	return operation{Op: "unregister", Serial: d.serial, Reason: d.reason}
}

type operation struct {
	Op     string `json:"op"`
	Serial uint64 `json:"serial,omitempty"`
	User   string `json:"user,omitempty"`
	// With Since, a later session does not take the user from a newer socket.
	Since uint64 `json:"since,omitempty"`
	*RegisterOptions
	Topics  []string      `json:"topics,omitempty"`
	Reason  endReason     `json:"reason,omitempty"`
	Topic   string        `json:"topic,omitempty"`
	Version *memberReport `json:"version,omitempty"`

	// The result of a register goes to registration, and that of a join to topic or member.
	registration *Registration
	topic        *topic
	member       *userMembership
}

type operationResult struct {
	Granted uint64    `json:"granted"`
	Pending bool      `json:"pending"`
	Error   *apiError `json:"error"`
}

type syncRequest struct {
	Seq     uint64      `json:"seq,omitempty"`
	Ops     []operation `json:"ops,omitempty"`
	Pending []uint64    `json:"pending,omitempty"`
	// MemberRules asks for the patterns.
	MemberRules bool `json:"member_rules,omitempty"`
}

type openSync struct {
	syncRequest
	// sent is the moment from which the lease counts.
	sent    time.Time
	overdue *timer
}

type syncResponse struct {
	Session      string            `json:"session"`
	ServeMs      int64             `json:"serve_ms"`
	RenewEveryMs int64             `json:"renew_every_ms"`
	Results      []operationResult `json:"results"`
	Error        *apiError         `json:"error"`
	Granted      []uint64          `json:"granted"`
	Requests     []release         `json:"requests"`
	Draining     bool              `json:"draining"`
	Revision     uint64            `json:"revision"`
	MemberRules  memberRulesNotice `json:"member_rules"`
}

type release struct {
	Connection string `json:"connection"`
	Code       int    `json:"code"`
	Reason     string `json:"reason"`
}

// renewalOf reads the response to an attach or a sync.
func renewalOf(r response) (syncResponse, *Error) {
	var answer syncResponse
	if failure := r.failure(false); failure != nil {
		return answer, failure
	}
	if json.Unmarshal(r.body, &answer) != nil || answer.Session == "" {
		return answer, errForeign(false)
	}
	return answer, nil
}

func (r *Registry) hasLease() bool { return time.Now().Before(r.session.serveUntil) }

// mayLive reports whether the directory may still have the session.
func (s *sessionState) mayLive() bool { return time.Now().Before(s.serveUntil.Add(s.renewEvery)) }

// queueIf keeps a change in the queue while it is needed. It takes the place of the change, which
// is nil outside the queue, and returns the new one.
func (s *sessionState) queueIf(isNeeded bool, change any, place *list.Element) *list.Element {
	if isNeeded && place == nil {
		return s.unsent.PushBack(change)
	}
	if !isNeeded && place != nil {
		s.unsent.Remove(place)
		return nil
	}
	return place
}

// syncChanges sends the queued changes, unless a failed sync has its pause.
func (r *Registry) syncChanges() {
	if r.session.unsent.Len() > 0 && r.session.failures == 0 {
		r.sync()
	}
}

// syncSoon is syncChanges for a caller in the middle of a change.
func (r *Registry) syncSoon() {
	if s := &r.session; s.open == nil && s.failures == 0 {
		s.nextSync.stop()
		s.nextSync = r.after(0, r.sync)
	}
}

// sync sends a sync, unless one is open or there is no stream for it.
func (r *Registry) sync() {
	s := &r.session
	carrier := r.carrier.current
	if s.open != nil || r.phase != phaseRunning || !carrier.holdsSession() {
		return
	}

	s.nextSync.stop()
	r.expectResults()

	open := &openSync{syncRequest: r.nextRequest(), sent: time.Now()}
	open.overdue = r.after(r.settings.Lease/4, r.findCarrier)
	s.open = open
	carrier.request(outgoing{kind: "sync", body: open.syncRequest}, func(answer response) {
		if s.open == open {
			s.dropOpenSync()
			r.syncAnswered(open, answer)
		}
	})
}

func (r *Registry) nextRequest() (request syncRequest) {
	s := &r.session
	if len(s.taken) == 0 {
		s.taken = r.takeUnsent()
		s.batchSize = len(s.taken)
	}

	if s.batchSize > 0 {
		request.Seq = s.seq
		request.Ops = withoutLateTakeovers(s.taken[:s.batchSize])
	}

	request.MemberRules = r.members.isStale

	// The order of a map varies, so each of many waiting registrations gets its turn.
	for reg := range s.pending {
		request.Pending = append(request.Pending, reg.serial)
		if len(request.Pending) == batchMax {
			break
		}
	}
	return request
}

func (r *Registry) takeUnsent() (operations []operation) {
	unsent := &r.session.unsent
	metaBytes := 0
	var byUser socketsByUser

	for unsent.Len() > 0 && len(operations) < batchMax && metaBytes < batchMetaBytesMax {
		if reg, isSocket := unsent.Front().Value.(*Registration); isSocket && reg.awaitsAnswer() {
			break
		}

		switch change := unsent.Remove(unsent.Front()).(type) {
		case *topic:
			operations = append(operations, change.take(r))
		case *userMembership:
			operations = append(operations, change.take(r))
		case memberReport:
			operations = append(operations, change.operation())
		case unregistration:
			operations = append(operations, change.operation())
		case *Registration:
			if change.isLateTakeover() {
				if byUser == nil {
					byUser = r.socketsByUser()
				}
				operations = append(operations, byUser.supersede(change)...)
			}

			meta, _ := change.options.Meta.(json.RawMessage)
			change.unsent = nil
			metaBytes += len(meta)
			operations = append(operations, operation{
				Op: "register", Serial: change.serial, User: change.user, Since: change.since,
				RegisterOptions: &change.options, registration: change,
			})
		}
	}
	return operations
}

func (r *Registry) syncAnswered(open *openSync, raw response) {
	answer, failure := renewalOf(raw)
	if failure != nil {
		r.syncFailed(open, failure)
		return
	}

	r.renew(open.sent, answer)

	missed := map[*Registration]struct{}{}
	isApplied := answer.Error == nil && len(answer.Results) == len(open.Ops)
	if isApplied && len(open.Ops) > 0 {
		r.session.seq++
		r.settleBatch(answer.Results, missed)
	}

	for index, serial := range open.Pending {
		if reg := r.registrations[serial]; reg != nil && index < len(answer.Granted) {
			reg.settle(operationResult{Granted: answer.Granted[index]}, missed)
		}
	}

	for reg := range missed {
		reg.tellMissed()
	}

	if isApplied {
		r.syncSucceeded(fromMillis(answer.RenewEveryMs))
	} else if answer.Error != nil {
		r.syncFailed(open, errorf(CodeUnavailable, "%s", answer.Error.Message))
	} else {
		r.syncFailed(open, errForeign(false))
	}
	r.wakeAll()
}

// renew applies the part that the responses to attach and sync have in common.
func (r *Registry) renew(sent time.Time, answer syncResponse) {
	s := &r.session
	r.acceptKey()
	s.answered = time.Now()
	r.extendLease(sent.Add(fromMillis(answer.ServeMs)))
	s.revision = answer.Revision
	s.renewEvery = fromMillis(answer.RenewEveryMs)
	r.noteMemberRules(answer.MemberRules)

	if answer.Draining && !s.draining && r.settings.OnDrain != nil {
		r.spawn(r.settings.OnDrain)
	}
	s.draining = answer.Draining

	for _, request := range answer.Requests {
		r.release(request)
	}
}

// acceptKey restarts the time of an outage, or waiting sockets would be served before their
// results.
func (r *Registry) acceptKey() {
	if s := &r.session; s.isKeyRefused {
		s.isKeyRefused = false
		s.isOutage = false
		s.outageTimer.stop()
		r.expectResults()
	}
}

func (r *Registry) release(request release) {
	why := endKicked
	if request.Code == closeSuperseded {
		why = endSuperseded
	}

	if reg := r.find(request.Connection); reg != nil {
		reg.evict(ErrClosed, why, request.Code, request.Reason)
	}
}

func (r *Registry) syncSucceeded(renewEvery time.Duration) {
	s := &r.session
	s.failures = 0
	s.isOutage = false
	s.outageTimer.stop()
	r.carrierWorks()
	r.advanceMembers()

	if len(s.taken) > 0 || s.unsent.Len() > 0 || r.members.needsSync() {
		r.sync()
		return
	}

	if len(s.pending) > 0 || renewEvery < grantPoll {
		renewEvery = grantPoll
	}
	s.nextSync.stop()
	s.nextSync = r.after(renewEvery, r.sync)
}

func (r *Registry) syncFailed(open *openSync, failure *Error) {
	s := &r.session
	carrier := r.carrier.current
	switch failure.Status {
	case 410:
		r.revokeLease(failure)
		carrier.isDetached = true
	case 412:
		carrier.isDetached = true
	case 400, 413:
		if len(open.Ops) > 0 {
			r.splitBatch(failure)
			r.sync()
			return
		}
	}

	// A lost stream or session has its own line, if the next attach does not mend it.
	if carrier.holdsSession() && s.failures > 0 {
		r.logOnce(Logger.Warn, failureUnavailable, "the cluster confirms no changes; trying again: %s: %s",
			carrier.name(), failure.Message)
	}

	s.failures++
	s.nextSync.stop()
	s.nextSync = r.after(shorter(time.Duration(s.failures)*firstRetry, longestRetry), r.sync)
	r.findCarrier()
}

// splitBatch handles a batch that was refused as a whole, as for a lower --batch-ops-max or a topic
// beyond the limit of the key's app. Halves are tried until the refused operation is alone.
func (r *Registry) splitBatch(failure *Error) {
	if s := &r.session; s.batchSize > 1 {
		s.batchSize /= 2
		return
	}

	r.settleBatch([]operationResult{{Error: &apiError{Code: failure.Code, Message: failure.Message}}}, nil)
	r.wakeAll()
}

// settleBatch applies the results of the batch, and adds the sockets that may have missed pushes to
// a set.
func (r *Registry) settleBatch(results []operationResult, missed map[*Registration]struct{}) {
	s := &r.session
	batch := s.taken[:s.batchSize]
	s.taken = s.taken[s.batchSize:]
	if len(s.taken) == 0 {
		s.taken = nil
	}
	s.batchSize = len(s.taken)

	for index, op := range batch {
		switch result := results[index]; {
		case op.registration != nil:
			op.registration.settle(result, missed)
		case op.topic != nil && result.Error != nil:
			r.refuseJoin(op.topic, *result.Error)
		case op.topic != nil:
			op.topic.confirmJoin(missed)
		case op.member != nil && result.Error != nil:
			op.member.refuse(r, *result.Error)
		case op.member != nil:
			op.member.confirm(r)
		}
	}
}

// settle notes the result of a registration.
func (reg *Registration) settle(result operationResult, missed map[*Registration]struct{}) {
	switch {
	case reg.err != nil:
	case result.Error != nil:
		code := closeSuperseded
		if result.Error.Code == "connection_limit" {
			code = closeConnectionLimit
		} else if result.Error.Temporary || (result.Error.Code == "conflict" && reg.isTakeover()) {
			// A late takeover may have been the newest socket.
			code = closeTryAgain
		}

		reg.owner = result.Error.Owner
		reg.evict(errorf(result.Error.Code, "%s", result.Error.Message), endUnnamed, code, result.Error.Code)
	case result.Granted != 0:
		// Between two sessions, and before the first grant, no push was sent here.
		if reg.served && !reg.granted {
			missed[reg] = struct{}{}
		}
		reg.granted = true
		reg.served = true
		reg.since = result.Granted
		delete(reg.registry.session.pending, reg)
		reg.followRules()
	case result.Pending:
		reg.registry.session.pending[reg] = struct{}{}
	}
}

// expectResults begins an outage unless a sync succeeds in time.
func (r *Registry) expectResults() {
	if s := &r.session; !s.isOutage && !s.outageTimer.isRunning() {
		s.outageTimer = r.after(outageTime, func() {
			s.isOutage = true
			r.wakeAll()
		})
	}
}

// attached continues the session, or a new one, on a new stream.
func (r *Registry) attached(sent time.Time, answer syncResponse) {
	r.session.dropOpenSync()
	if answer.Session != r.session.id {
		r.restart(answer.Session)
	}

	r.renew(sent, answer)
	r.sync()
	r.wakeAll()
}

// restart joins all topics and registers all sockets in a new session.
func (r *Registry) restart(id string) {
	s := &r.session
	if s.id != "" && r.phase == phaseRunning {
		r.logOnce(Logger.Warn, "session "+s.id, "the session %s has ended, as when this process is blocked or cut off "+
			"for longer than its lease of %v; registering %d sockets again", s.id, r.settings.Lease, len(r.registrations))
	}

	s.id = id
	s.seq = 1
	s.taken = nil
	s.batchSize = 0
	s.pending = map[*Registration]struct{}{}
	s.unsent.Init()

	r.members.retryTimer.stop()
	r.members = memberState{}
	r.rejoinTopics()

	all := make([]*Registration, 0, len(r.registrations))
	for _, reg := range r.registrations {
		all = append(all, reg)
	}
	// A session takes only growing serials.
	sort.Slice(all, func(a, b int) bool { return all[a].serial < all[b].serial })

	for _, reg := range all {
		reg.granted = false
		reg.unsent = s.unsent.PushBack(reg)
		// The connections of these calls have ended with their session.
		reg.disconnectCalls()
	}
}

// endSession frees the places of all sockets, which would otherwise be taken for a lease.
func (r *Registry) endSession(ctx context.Context) error {
	var tried *stream
	hasNewStream := func() bool { return r.carrier.current != tried && r.carrier.current.holdsSession() }

	ended := r.session.id == ""
	for !ended {
		if !r.waitUntil(ctx, func() bool { return ended || hasNewStream() }) {
			message := "the session " + r.session.id + " was not ended, so it may last until its lease is over"
			return &Error{Code: CodeUnavailable, Message: message, cause: ctx.Err()}
		}
		if ended {
			break
		}

		tried = r.carrier.current
		tried.request(outgoing{kind: "end", body: map[string]bool{"fenced": true}}, func(answer response) {
			if answer.status == 204 || answer.status == 410 {
				ended = true
				r.cancel()
			} else {
				r.findCarrier()
			}
			r.announceChange()
		})
	}
	return nil
}

// dropOpenSync ignores the response to the open sync, if one comes.
func (s *sessionState) dropOpenSync() {
	if s.open != nil {
		s.open.overdue.stop()
		s.open = nil
	}
}

func (s *sessionState) stopTimers() {
	s.dropOpenSync()
	s.nextSync.stop()
	s.outageTimer.stop()
}
