// Writes of pushes to sockets: once, and with a result within the time of the push.

package switchboard

import (
	"bytes"
	"context"
	"encoding/json"
	"hash/maphash"
	"time"
)

const (
	// rememberedMax is the number of remembered writes, as in the gateways of Switchboard.
	rememberedMax = 65536
)

var fingerprintSeed = maphash.MakeSeed()

// status is the result of a push or a call for one connection.
type status string

const (
	statusAcked   status = "acked"
	statusWritten status = "written"
	statusGone    status = "gone"
	statusFenced  status = "fenced"
	statusSlow    status = "slow"
	statusRefused status = "refused"
	statusTimeout status = "timeout"
)

type receipt struct {
	Connection string          `json:"connection"`
	Status     status          `json:"status"`
	Reply      json.RawMessage `json:"reply,omitempty"`
	ReplyError string          `json:"reply_error,omitempty"`
}

// write is the job that passes one message to one socket.
type write struct {
	registration *Registration
	message      *Message
	bytes        int
	// ackDeadline is zero unless the sender waits for an acknowledgement, and the client has Ask.
	ackDeadline time.Time
	ackContext  context.Context
	cancelAck   context.CancelFunc

	key         writeKey
	fingerprint uint64
	// receipt has no status until the write is settled.
	receipt receipt
	// listeners are the deliveries that wait for the receipt: the first, and its repetitions.
	listeners []listener
}

// writeKey has the serial 0 for a push to the process itself.
type writeKey struct {
	id     string
	serial uint64
}

type listener struct {
	tally *tally
	index int
}

// tally collects the receipts of one delivery.
type tally struct {
	receipts []receipt
	open     int
	timer    *timer
	// done is nil after it has run.
	done func([]receipt)
}

// writeAll queues a push for sockets. done gets a receipt for each, at the timeout at the latest.
func (r *Registry) writeAll(d *delivery, targets []target, done func([]receipt)) {
	// One open receipt stands for this function, so that the tally does not end before the loop.
	t := &tally{receipts: make([]receipt, len(targets)), open: len(targets) + 1, done: done}
	waitsForSockets := d.Ack != AckNone && d.RatePerS == 0

	for index, one := range targets {
		t.receipts[index].Status = statusTimeout
		if w, known := r.writeOnce(d, one); w == nil {
			t.note(index, known)
		} else if !waitsForSockets {
			t.note(index, receipt{Status: statusWritten})
		} else {
			w.listeners = append(w.listeners, listener{t, index})
		}
	}

	t.open--
	if t.open == 0 {
		t.finish()
	} else {
		t.timer = r.after(d.timeout(), t.finish)
	}
}

// writeOnce returns a write without a result yet, or else the receipt.
func (r *Registry) writeOnce(d *delivery, to target) (*write, receipt) {
	reg := to.registration
	if blockedStatus := reg.refuseWrite(); blockedStatus != "" {
		return nil, receipt{Status: blockedStatus}
	}
	if d.DataError != "" {
		r.droppedWrites++
		return nil, receipt{Status: statusRefused}
	}

	key := writeKey{d.ID, reg.serial}
	switch earlier := r.recent.byKey[key]; {
	case earlier == nil:
	case earlier.fingerprint != d.fingerprint:
		return nil, receipt{Status: statusRefused}
	case earlier.receipt.Status != "":
		return nil, earlier.receipt
	default:
		return earlier, receipt{}
	}

	w := &write{registration: reg, message: to.message, bytes: to.message.size(), key: key, fingerprint: d.fingerprint}
	if _, canAsk := reg.client.(Asker); canAsk && d.Ack == AckClient && d.From == nil {
		w.ackDeadline = time.Now().Add(d.timeout())
	}

	if !w.enqueue() {
		return nil, receipt{Status: statusSlow}
	}
	if d.Keyed {
		r.recent.remember(w)
	}
	return w, receipt{}
}

// refuseWrite is blockedStatus for a push, whose loss the client has to learn of.
func (reg *Registration) refuseWrite() status {
	blockedStatus := reg.blockedStatus()
	if blockedStatus != "" && reg != nil {
		reg.registry.droppedWrites++
	}
	if blockedStatus == statusFenced {
		reg.tellMissedWithLease()
	}
	return blockedStatus
}

func (t *tally) note(index int, result receipt) {
	if t.done == nil {
		return
	}

	t.receipts[index] = result
	t.open--
	if t.open == 0 {
		t.finish()
	}
}

func (t *tally) finish() {
	t.timer.stop()
	done := t.done
	receipts := t.receipts
	t.done = nil
	t.receipts = nil
	done(receipts)
}

// enqueue returns false if the queue of the socket is full.
func (w *write) enqueue() bool {
	r := w.registration.registry
	if !w.registration.enqueue(w) {
		r.droppedWrites++
		return false
	}

	r.queuedWrites++
	return true
}

func (w *write) size() int { return w.bytes }

// begin checks the lease once more, because the write may have waited in the queue.
func (w *write) begin() bool {
	reg := w.registration
	if blockedStatus := reg.refuseWrite(); blockedStatus != "" {
		reg.registry.recent.forget(w)
		w.settle(receipt{Status: blockedStatus})
		w.release()
		return false
	}

	if !w.ackDeadline.IsZero() {
		w.ackContext, w.cancelAck = context.WithDeadline(reg.ctx, w.ackDeadline)
	}
	return true
}

func (w *write) run() error {
	reg := w.registration
	if w.message.From != nil {
		if receiver, ok := reg.client.(PeerReceiver); ok {
			return receiver.Published(reg.ctx, *w.message)
		}
		// A socket that takes no published messages misses nothing, so its write succeeds.
		return nil
	}

	if w.ackDeadline.IsZero() {
		return reg.client.Push(reg.ctx, *w.message)
	}

	return reg.client.(Asker).Ask(w.ackContext, *w.message, func(reply any) {
		result := receipt{Status: statusAcked}
		if text, err := marshal(reply); err != nil {
			result.ReplyError = "invalid"
		} else if reply != nil {
			result.Reply = text
		}

		reg.registry.mu.Lock()
		defer reg.registry.mu.Unlock()
		w.settle(result)
	})
}

func (w *write) end(err error) {
	reg := w.registration
	w.release()

	switch {
	case err != nil:
		reg.registry.droppedWrites++
		w.settle(receipt{Status: statusGone})
	case w.ackDeadline.IsZero():
		w.settle(receipt{Status: statusWritten})
	default:
		reg.await(func() bool {
			if reg.err != nil {
				w.settle(receipt{Status: statusGone})
			}
			return w.ackContext.Err() != nil
		})
	}
}

// release ends the wait for the socket. A remembered write must hold neither it nor the payload.
func (w *write) release() {
	w.registration.registry.queuedWrites--
	w.registration = nil
	w.message = nil
}

func (w *write) settle(result receipt) {
	if w.receipt.Status != "" {
		return
	}

	w.receipt = result
	if w.cancelAck != nil {
		w.cancelAck()
	}

	for _, l := range w.listeners {
		l.tally.note(l.index, result)
	}
	w.listeners = nil
}

// recentWrites remembers the newest writes of pushes that may come again.
type recentWrites struct {
	byKey map[writeKey]*write
	// ring has the writes in order, from oldest on.
	ring   []*write
	oldest int
}

func (r *recentWrites) remember(w *write) {
	if r.byKey == nil {
		r.byKey = map[writeKey]*write{}
	}

	if len(r.ring) < rememberedMax {
		r.ring = append(r.ring, w)
	} else {
		r.forget(r.ring[r.oldest])
		r.ring[r.oldest] = w
		r.oldest = (r.oldest + 1) % rememberedMax
	}
	r.byKey[w.key] = w
}

func (r *recentWrites) forget(w *write) {
	if r.byKey[w.key] == w {
		delete(r.byKey, w.key)
	}
}

// fingerprintOf hashes the event and the payload, without the spaces of its JSON.
func fingerprintOf(message *Message) uint64 {
	data := []byte(message.Data)
	var compact bytes.Buffer
	if bytes.ContainsAny(data, " \t\r\n") && json.Compact(&compact, data) == nil {
		data = compact.Bytes()
	}

	var hash maphash.Hash
	hash.SetSeed(fingerprintSeed)
	// Neither an event nor JSON has a zero byte.
	for _, part := range [][]byte{[]byte(message.Event), {0}, data, {0}, message.Binary} {
		hash.Write(part)
	}
	return hash.Sum64()
}
