// Timers that run under the lock of a registry.

package switchboard

import "time"

// timer never runs after stop, even if it already waits for the lock. A nil timer is stopped.
type timer struct {
	inner   *time.Timer
	stopped bool
}

func (r *Registry) after(duration time.Duration, then func()) *timer {
	t := &timer{}
	t.inner = time.AfterFunc(duration, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !t.stopped {
			t.stopped = true
			then()
		}
	})
	return t
}

func (t *timer) isRunning() bool { return t != nil && !t.stopped }

func (t *timer) stop() {
	if t.isRunning() {
		t.stopped = true
		t.inner.Stop()
	}
}
