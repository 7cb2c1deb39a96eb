// Log of a registry: a line for each failure, not for each attempt.

package switchboard

import (
	"fmt"
	"time"
)

// repeatAfter is the minimum time between two lines about the same kind of failure.
const repeatAfter = 10 * time.Second

// failureUnavailable is the kind of all failures that the cluster or the network must mend.
const failureUnavailable = "unavailable"

type logState struct {
	lines callbackQueue
	// reported has the kinds of failures that were logged since the latest recovery.
	reported map[string]bool
	// latest has the time of the latest line of each kind. The number of kinds is fixed.
	latest map[string]time.Time
}

// logf passes a line to the logger, which belongs to the application and may block.
func (r *Registry) logf(format string, arguments ...any) {
	line := "switchboard: " + fmt.Sprintf(format, arguments...)
	r.enqueue(&r.log.lines, notice(func() { r.settings.ErrorLog.Print(line) }))
}

// logRarely logs a failure that the application can cause at any rate.
func (r *Registry) logRarely(kind, format string, arguments ...any) {
	if latest, ok := r.log.latest[kind]; !ok || time.Since(latest) >= repeatAfter {
		r.log.latest[kind] = time.Now()
		r.logf(format, arguments...)
	}
}

// logOnce logs a lasting failure once.
func (r *Registry) logOnce(kind, format string, arguments ...any) {
	if !r.log.reported[kind] {
		r.log.reported[kind] = true
		r.logf(format, arguments...)
	}
}

func (r *Registry) logRecovery() {
	if len(r.log.reported) > 0 {
		r.log.reported = map[string]bool{}
		r.logf("recovered: connected again through %s, with the session %s", r.carrier.current.name(), r.session.id)
	}
}

// flushLog returns a channel that closes when the logger has all earlier lines.
func (r *Registry) flushLog() <-chan struct{} {
	flushed := make(chan struct{})
	if !r.enqueue(&r.log.lines, notice(func() { close(flushed) })) {
		close(flushed)
	}
	return flushed
}
