// Pushes that a registry gives up. The log counts them, and the cluster tells their receivers.

package switchboard

import (
	"context"
	"net/http"
	"time"
)

const (
	// noticePause precedes each notice, so that further losses join it.
	noticePause = time.Second
	// lastNoticesTime is the time for the notices at the close.
	lastNoticesTime = time.Second
	// owedMax bounds the receivers that wait for a notice. Beyond it, everybody gets one.
	owedMax        = 10000
	noticeNamesMax = 1000
)

// missedReceiver is a name in one field of a notice.
type missedReceiver struct{ field, name string }

var everybody = missedReceiver{field: "all"}

type lossState struct {
	// unreported counts the losses since the latest line in the log.
	unreported  int
	cause       *Error
	reportTimer *timer
	// owed has the receivers whose notice is not on its way.
	owed        map[missedReceiver]bool
	noticeTimer *timer
	isNotifying bool
}

// reportLoss takes a failed push once no stream has it. Until then, it may still arrive.
func (r *Registry) reportLoss(to Receiver, cause *Error) {
	// The cluster itself tells late receivers of a push that never arrives.
	if cause == nil || !cause.isTransient() || cause.Status == http.StatusGatewayTimeout {
		return
	}

	r.losses.unreported++
	r.losses.cause = cause
	if !r.losses.reportTimer.isRunning() {
		r.logLosses()
	}

	r.losses.owe(to.missedReceivers())
	r.scheduleNotices()
}

func (r *Registry) logLosses() {
	l := &r.losses
	l.reportTimer.stop()
	if l.unreported == 0 {
		return
	}

	noun := "pushes"
	if l.unreported == 1 {
		noun = "push"
	}
	r.logf(Logger.Warn, "%d %s may be lost: %s", l.unreported, noun, l.cause.Message)
	l.unreported = 0
	l.reportTimer = r.after(repeatAfter, r.logLosses)
}

func (r *Registry) scheduleNotices() {
	l := &r.losses
	if len(l.owed) == 0 || l.isNotifying || l.noticeTimer.isRunning() || r.ctx.Err() != nil {
		return
	}

	l.noticeTimer = r.after(noticePause, func() {
		r.sendNotices(r.ctx)
		r.scheduleNotices()
	})
}

// sendNotices notifies the receivers so far, and releases the lock meanwhile.
func (r *Registry) sendNotices(ctx context.Context) {
	l := &r.losses
	cluster := r.service.cluster
	l.isNotifying = true

	for left := len(l.owed); left > 0 && len(l.owed) > 0; left -= noticeNamesMax {
		receivers := l.take()
		r.mu.Unlock()
		_, _, failure := cluster.repeat(ctx, noticeFor(receivers), cluster.deadline, 0)
		r.mu.Lock()

		if failure != nil && failure.isTransient() {
			l.owe(receivers)
			break
		}
		if failure != nil {
			r.logUntold(failure)
		}
	}

	l.isNotifying = false
	r.announceChange()
}

// closeLosses follows the end of the registry's context, which interrupts an open notice.
func (r *Registry) closeLosses(ctx context.Context) {
	l := &r.losses
	r.logLosses()
	l.reportTimer.stop()
	l.noticeTimer.stop()

	ctx, cancel := context.WithTimeout(ctx, lastNoticesTime)
	defer cancel()
	if r.waitUntil(ctx, func() bool { return !l.isNotifying }) {
		r.sendNotices(ctx)
	}
	if l.isNotifying || len(l.owed) > 0 {
		r.logUntold(ErrClosed)
	}
}

func (r *Registry) logUntold(cause error) {
	r.logRarely("notice", "the receivers of lost pushes get no notice: %v", cause)
}

func (l *lossState) owe(receivers []missedReceiver) {
	for _, receiver := range receivers {
		l.owed[receiver] = true
	}
	if len(l.owed) > owedMax || l.owed[everybody] {
		l.owed = map[missedReceiver]bool{everybody: true}
	}
}

// take removes the receivers of one notice.
func (l *lossState) take() (receivers []missedReceiver) {
	for receiver := range l.owed {
		if len(receivers) == noticeNamesMax {
			break
		}
		receivers = append(receivers, receiver)
		delete(l.owed, receiver)
	}
	return receivers
}

func noticeFor(receivers []missedReceiver) request {
	notice := request{path: "/v1/push:missed", body: []byte(`{"all":true}`)}
	if receivers[0] == everybody {
		return notice
	}

	names := map[string][]string{}
	for _, receiver := range receivers {
		names[receiver.field] = append(names[receiver.field], receiver.name)
	}
	notice.body = mustMarshal(names)
	return notice
}

// missedReceivers is empty for a push to a session, which reaches no client.
func (r Receiver) missedReceivers() (receivers []missedReceiver) {
	switch r.kind {
	case "user", "connection", "topic":
		return []missedReceiver{{r.kind + "s", r.name}}
	case "all":
		return []missedReceiver{everybody}
	}

	for _, topic := range r.topics {
		receivers = append(receivers, missedReceiver{"topics", topic})
	}
	return receivers
}
