// Monotonic clocks of this process and of a carrier, for the cutoffs of broadcasts.
//
// A frame can wait in a buffer for seconds, and must not reach a client that has subscribed
// meanwhile. Every estimate errs towards a later cutoff, which costs nobody a message.

package switchboard

import (
	"math"
	"time"
)

// noCutoff is a local time that never comes.
const noCutoff uint64 = math.MaxUint64

var clockOrigin = time.Now()

// clockAt returns a time of this process on its monotonic clock, in ms.
func clockAt(moment time.Time) uint64 { return uint64(moment.Sub(clockOrigin).Milliseconds()) }

func clockNow() uint64 { return clockAt(time.Now()) }

// remoteClock is the clock of the carrier of one stream. It keeps the reading with the least delay.
type remoteClock struct {
	hasReading bool
	remoteMs   uint64
	// arrivalMs is the local time at which the reading has arrived.
	arrivalMs uint64
}

// observe takes the clock of a frame, which can be nil.
func (c *remoteClock) observe(remoteMs *uint64, arrivalMs uint64) {
	if remoteMs != nil && arrivalMs <= c.local(*remoteMs) {
		*c = remoteClock{hasReading: true, remoteMs: *remoteMs, arrivalMs: arrivalMs}
	}
}

// local returns the latest local time at which the carrier's clock shows remoteMs, and noCutoff
// before the first reading.
func (c *remoteClock) local(remoteMs uint64) uint64 {
	if !c.hasReading {
		return noCutoff
	}

	if remoteMs < c.remoteMs {
		earlierMs := c.remoteMs - remoteMs
		if earlierMs > c.arrivalMs {
			return 0
		}
		return c.arrivalMs - earlierMs
	}

	// The sum below would overflow.
	laterMs := remoteMs - c.remoteMs
	if laterMs > math.MaxInt64 {
		return noCutoff
	}

	// As for leases, one clock may run at 0.8 of the rate of another.
	return c.arrivalMs + laterMs + (laterMs+3)/4
}

// pastCutoff converts the cutoff of a broadcast, which can be nil. It returns noCutoff unless that
// time has passed, because only then can a client be too new.
func (c *remoteClock) pastCutoff(remoteMs *uint64, nowMs uint64) uint64 {
	if remoteMs != nil {
		if cutoffMs := c.local(*remoteMs); cutoffMs < nowMs {
			return cutoffMs
		}
	}
	return noCutoff
}
