// Conversion of a carrier's clock.

package switchboard

import (
	"math"
	"testing"
)

func reading(ms uint64) *uint64 { return &ms }

func expectLocalTime(t *testing.T, got, want uint64) {
	t.Helper()
	if got != want {
		t.Errorf("local time %d, want %d", got, want)
	}
}

func TestClockIgnoresDelayedReadings(t *testing.T) {
	var clock remoteClock
	clock.observe(reading(5000), 100)
	clock.observe(reading(5400), 9000)
	expectLocalTime(t, clock.local(5400), 600)
	expectLocalTime(t, clock.local(5001), 102)

	clock.observe(reading(14000), 9100)
	expectLocalTime(t, clock.local(13000), 8100)
	expectLocalTime(t, clock.local(14000), 9100)
}

func TestClockOfSlowCarrierMakesNoFrameLate(t *testing.T) {
	var clock remoteClock
	for nowMs := uint64(0); nowMs < 3600000; nowMs += 500 {
		remoteMs := reading(nowMs * 4 / 5)
		if cutoffMs := clock.pastCutoff(remoteMs, nowMs); cutoffMs != noCutoff {
			t.Fatalf("a frame of %d ms has the cutoff %d", nowMs, cutoffMs)
		}
		clock.observe(remoteMs, nowMs)
	}
}

func TestClockAppliesOnlyPastCutoffs(t *testing.T) {
	var clock remoteClock
	clock.observe(nil, 50)
	expectLocalTime(t, clock.pastCutoff(reading(5000), 9000), noCutoff)

	clock.observe(reading(5000), 100)
	expectLocalTime(t, clock.pastCutoff(nil, 9000), noCutoff)
	expectLocalTime(t, clock.pastCutoff(reading(5400), 600), noCutoff)
	expectLocalTime(t, clock.pastCutoff(reading(5400), 601), 600)
}

func TestClockDoesNotOverflow(t *testing.T) {
	var clock remoteClock
	clock.observe(reading(5000), 7)
	expectLocalTime(t, clock.local(0), 0)
	expectLocalTime(t, clock.local(math.MaxUint64), noCutoff)
}
