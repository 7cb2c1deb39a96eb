// Deliveries of a carrier: their receivers and their results.

package switchboard

import (
	"encoding/json"
	"time"
)

// defaultWriteTimeout applies to a push without timeout_ms: 2 s, less the way back.
const defaultWriteTimeout = 1900 * time.Millisecond

// Kinds of deliveries.
const (
	kindConnections = "connections"
	kindTopic       = "topic"
	kindTopics      = "topics"
	kindAll         = "all"
	kindSession     = "session"
	kindCall        = "call"
	kindMissed      = "missed"
	kindRelease     = "release"
)

// delivery is the body of a deliver frame.
type delivery struct {
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Keyed says that the sender may repeat the push.
	Keyed bool `json:"keyed"`
	Message
	// DataError comes from readable.
	DataError string `json:"data_error"`
	Ack       Ack    `json:"ack"`
	TimeoutMs int64  `json:"timeout_ms"`
	RatePerS  int64  `json:"rate_per_s"`

	Connections []string `json:"connections"`
	Topics      []string `json:"topics"`
	All         bool     `json:"all"`
	Session     string   `json:"session"`
	Devices     []string `json:"devices"`
	Except      []string `json:"except"`
	// Cutoff is the time after which a new client does not get a broadcast, by the carrier's clock.
	Cutoff *uint64 `json:"cutoff"`

	// A call has the field Connection of a release, too.
	release
	Granted uint64 `json:"granted"`

	// fingerprint identifies the content of a push that its sender may repeat.
	fingerprint uint64
}

// receiptList is the result of a push to connections.
type receiptList struct {
	Results []receipt `json:"results"`
}

// shrunk leaves the replies out.
func (l receiptList) shrunk() any {
	results := append([]receipt{}, l.Results...)
	for index := range results {
		if results[index].Reply != nil {
			results[index].Reply = nil
			results[index].ReplyError = CodeTooLarge
		}
	}
	return json.RawMessage(mustMarshal(receiptList{results}))
}

// writeCounts is the result of a broadcast, and of a push to the session.
type writeCounts struct {
	Delivered int `json:"delivered"`
	Failed    int `json:"failed,omitempty"`
	Excepted  int `json:"excepted,omitempty"`
	Acked     int `json:"acked,omitempty"`
}

// target is a socket with the message that it gets. The registration is nil for an unknown one.
type target struct {
	registration *Registration
	message      *Message
}

// prepare adds the parts of the frame outside of the body. It runs without the lock.
func (d *delivery) prepare(frame incoming) {
	d.Trace = frame.Trace
	if frame.payload != nil {
		d.Binary = frame.payload
	}
	if d.Binary != nil {
		d.Data = nil
	}
	if d.Topic != "" {
		d.Topics = []string{d.Topic}
	}
	if d.Keyed {
		d.fingerprint = fingerprintOf(&d.Message)
	}
}

func (d *delivery) timeout() time.Duration {
	return orDefault(fromMillis(d.TimeoutMs), defaultWriteTimeout)
}

func (d *delivery) start(r *Registry, from responder) {
	if d.DataError != "" && d.Kind != kindCall {
		r.logUnreadable()
	}

	switch d.Kind {
	case kindConnections:
		r.pushToConnections(d, from)
	case kindTopic, kindTopics, kindAll:
		r.broadcast(d, from)
	case kindSession:
		from.answer(r.takeMessage(d))
	case kindCall:
		r.takeCall(d, from)
	case kindRelease:
		r.release(d.release)
		from.answer(emptyResult)
	case kindMissed:
		r.tellMissed(d)
		from.answer(emptyResult)
	default:
		from.answer(emptyResult)
	}
}

func (r *Registry) pushToConnections(d *delivery, from responder) {
	targets := make([]target, len(d.Connections))
	for index, id := range d.Connections {
		targets[index] = target{r.find(id), &d.Message}
	}

	r.writeAll(d, targets, func(receipts []receipt) {
		for index, id := range d.Connections {
			receipts[index].Connection = id
		}
		from.answer(receiptList{receipts})
	})
}

func (r *Registry) broadcast(d *delivery, from responder) {
	excepted := make(map[*Registration]bool, len(d.Except))
	for _, id := range d.Except {
		excepted[r.find(id)] = true
	}

	var counts writeCounts
	var targets []target
	cutoffMs := from.stream.clock.pastCutoff(d.Cutoff, clockNow())
	r.eachReceiver(d, cutoffMs, func(one target) {
		switch {
		case len(d.Devices) > 0 && !contains(d.Devices, one.registration.options.Device):
		case excepted[one.registration]:
			counts.Excepted++
		default:
			targets = append(targets, one)
		}
	})

	r.writeAll(d, targets, func(receipts []receipt) {
		for _, one := range receipts {
			switch one.Status {
			case statusAcked:
				counts.Acked++
				counts.Delivered++
			case statusWritten:
				counts.Delivered++
			default:
				counts.Failed++
			}
		}
		from.answer(counts)
	})
}

// eachReceiver visits each receiver of a broadcast once, under the first topic that it had at the
// local time cutoffMs.
func (r *Registry) eachReceiver(d *delivery, cutoffMs uint64, visit func(target)) {
	if d.All {
		for _, reg := range r.registrations {
			if cutoffMs == noCutoff || clockAt(reg.arrived) <= cutoffMs {
				visit(target{reg, &d.Message})
			}
		}
		return
	}

	seen := map[*Registration]bool{}
	for _, name := range d.Topics {
		message := d.Message
		message.Topic = name
		for m := range r.topics.members(name) {
			if m.beganMs > cutoffMs {
				continue
			}
			if !seen[m.registration] {
				visit(target{m.registration, &message})
			}
			if len(d.Topics) > 1 {
				seen[m.registration] = true
			}
		}
	}
}

func (r *Registry) tellMissed(notice *delivery) {
	affected := map[*Registration]bool{}
	for _, id := range notice.Connections {
		affected[r.find(id)] = true
	}
	delete(affected, nil)
	r.eachReceiver(notice, noCutoff, func(one target) {
		affected[one.registration] = true
	})

	for reg := range affected {
		reg.tellMissed()
	}
}

// processMessage is the job that calls RegistrySettings.OnMessage.
type processMessage struct {
	notice
	bytes int
}

func (m processMessage) size() int { return m.bytes }

// takeMessage handles a push to the process itself.
func (r *Registry) takeMessage(d *delivery) writeCounts {
	listener := r.settings.OnMessage
	key := writeKey{id: d.ID}
	earlier := r.recent.byKey[key]
	if earlier != nil && earlier.fingerprint == d.fingerprint {
		return writeCounts{Delivered: 1}
	}
	if earlier != nil || listener == nil || d.DataError != "" {
		return writeCounts{Failed: 1}
	}

	if !r.enqueue(&r.messages, processMessage{func() { listener(d.Message) }, d.size()}) {
		r.logRarely("messages", "refusing pushes to the session, because OnMessage is too slow")
		return writeCounts{Failed: 1}
	}

	if d.Keyed {
		r.recent.remember(&write{key: key, fingerprint: d.fingerprint})
	}
	return writeCounts{Delivered: 1}
}
