// Queues through which the registry calls the application.

package switchboard

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// Maximum content of an outbox. It equals the credit of a carrier, so the backlog that a paused
// process reads at once fits.
const (
	outboxJobsMax  = 16384
	outboxBytesMax = 32 << 20
)

var errPanicked = errors.New("the application has panicked")

// job is one call of the application. Only run is called without the lock.
type job interface {
	size() int
	// begin returns false if the job is obsolete.
	begin() bool
	run() error
	end(err error)
}

// notice is a job without a condition and without a result.
type notice func()

func (notice) size() int    { return 0 }
func (notice) begin() bool  { return true }
func (n notice) run() error { n(); return nil }
func (notice) end(error)    {}

// outbox runs jobs in order. It has a goroutine only while it has jobs.
type outbox struct {
	jobs    []job
	bytes   int
	running bool
}

// enqueue returns false if the outbox is full.
func (r *Registry) enqueue(o *outbox, j job) bool {
	if len(o.jobs) >= outboxJobsMax || (len(o.jobs) > 0 && o.bytes+j.size() > outboxBytesMax) {
		return false
	}
	o.jobs = append(o.jobs, j)
	o.bytes += j.size()
	if !o.running {
		o.running = true
		go r.work(o)
	}
	return true
}

func (r *Registry) work(o *outbox) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(o.jobs) > 0 {
		if next := o.pop(); next.begin() {
			r.mu.Unlock()
			err := r.guard(next)
			r.mu.Lock()
			next.end(err)
		}
	}
	o.jobs, o.running = nil, false
}

func (o *outbox) pop() job {
	next := o.jobs[0]
	o.jobs[0] = nil
	o.jobs = o.jobs[1:]
	o.bytes -= next.size()
	return next
}

// guard runs a job. As in net/http, a panic of the application ends only that job.
func (r *Registry) guard(j job) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = errPanicked
			line := fmt.Sprintf("a callback has panicked: %v\n%s", cause, debug.Stack())
			r.mu.Lock()
			defer r.mu.Unlock()
			r.logRarely("panic", "%s", line)
		}
	}()
	return j.run()
}

// spawn calls the application outside of any queue.
func (r *Registry) spawn(callback func()) { go r.guard(notice(callback)) }
