// Queues through which the registry calls the application.

package switchboard

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// Maximum content of a callbackQueue. It equals the credit of a carrier, so the backlog that a
// paused process reads at once fits.
const (
	callbackJobsMax  = 16384
	callbackBytesMax = 32 << 20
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

// callbackQueue runs jobs in order. It has a goroutine only while it has jobs.
type callbackQueue struct {
	jobs    []job
	bytes   int
	running bool
}

// enqueue returns false if the queue is full.
func (r *Registry) enqueue(q *callbackQueue, j job) bool {
	if len(q.jobs) >= callbackJobsMax || (len(q.jobs) > 0 && q.bytes+j.size() > callbackBytesMax) {
		return false
	}

	q.jobs = append(q.jobs, j)
	q.bytes += j.size()
	if !q.running {
		q.running = true
		go r.work(q)
	}
	return true
}

func (r *Registry) work(q *callbackQueue) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for len(q.jobs) > 0 {
		if next := q.pop(); next.begin() {
			r.mu.Unlock()
			err := r.guard(next)
			r.mu.Lock()
			next.end(err)
		}
	}

	q.jobs = nil
	q.running = false
}

func (q *callbackQueue) pop() job {
	next := q.jobs[0]
	q.jobs[0] = nil
	q.jobs = q.jobs[1:]
	q.bytes -= next.size()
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
