// Log of a registry: a line for each failure, not for each attempt.

package switchboard

import (
	"fmt"
	"log"
	"time"
)

// repeatAfter is the minimum time between two lines about the same kind of failure.
const repeatAfter = 10 * time.Second

// failureUnavailable is the kind of all failures that the cluster or the network must mend.
const failureUnavailable = "unavailable"

// Logger is a structured log with levels. A *slog.Logger is one. The attributes are keys and values
// in turn.
type Logger interface {
	Info(message string, attributes ...any)
	Warn(message string, attributes ...any)
	Error(message string, attributes ...any)
}

// logLevel is a method of a Logger.
type logLevel func(logger Logger, message string, attributes ...any)

// plainLogger writes only the messages.
type plainLogger struct{ lines *log.Logger }

func (l plainLogger) Info(message string, _ ...any)  { l.lines.Print(message) }
func (l plainLogger) Warn(message string, _ ...any)  { l.lines.Print(message) }
func (l plainLogger) Error(message string, _ ...any) { l.lines.Print(message) }

type logState struct {
	lines callbackQueue
	// reported has the kinds of failures that were logged since the latest recovery.
	reported map[string]bool
	// latest has the time of the latest line of each kind. The number of kinds is fixed.
	latest map[string]time.Time
}

// logf passes a line to the logger, which belongs to the application and may block.
func (r *Registry) logf(level logLevel, format string, arguments ...any) {
	line := "switchboard: " + fmt.Sprintf(format, arguments...)
	attributes := []any{"registry", r.settings.Name, "session", r.session.id, "state", string(r.health.state)}
	r.enqueue(&r.log.lines, notice(func() { level(r.settings.Logger, line, attributes...) }))
}

// logRarely logs a failure that the application can cause at any rate.
func (r *Registry) logRarely(kind, format string, arguments ...any) {
	if latest, ok := r.log.latest[kind]; !ok || time.Since(latest) >= repeatAfter {
		r.log.latest[kind] = time.Now()
		r.logf(Logger.Warn, format, arguments...)
	}
}

// logOnce logs a lasting failure once.
func (r *Registry) logOnce(level logLevel, kind, format string, arguments ...any) {
	if !r.log.reported[kind] {
		r.log.reported[kind] = true
		r.logf(level, format, arguments...)
	}
}

func (r *Registry) logRecovery() {
	if len(r.log.reported) > 0 {
		r.log.reported = map[string]bool{}
		r.logf(Logger.Info, "recovered: connected again through %s, with the session %s",
			r.carrier.current.name(), r.session.id)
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
