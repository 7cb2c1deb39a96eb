// Frames of the session stream, and their form on the wire.

package switchboard

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"strconv"
	"unicode/utf8"

	"github.com/gorilla/websocket"
)

const (
	// envelopeBytesMax is enough for all of a frame but its body and its payload.
	envelopeBytesMax = 128
	// arrayBytesMax is the carrier's limit for a message with several frames.
	arrayBytesMax = 64 << 10
)

// hello is the first frame of a carrier.
type hello struct {
	Type          string  `json:"type"`
	Gateway       string  `json:"gateway"`
	HeartbeatMs   int64   `json:"heartbeat_ms"`
	FrameBytesMax int     `json:"frame_bytes_max"`
	PushesMax     int     `json:"pushes_max"`
	PushBytesMax  int     `json:"push_bytes_max"`
	Clock         *uint64 `json:"clock"`
	// Session is false on a stream without a session, and otherwise nil.
	Session *bool `json:"session"`
}

func (h hello) isValid() bool {
	return h.Type == "hello" && h.HeartbeatMs > 0 && h.FrameBytesMax > 0 && h.PushesMax > 0 && h.PushBytesMax > 0
}

// incoming is any later frame of a carrier.
type incoming struct {
	Type   string          `json:"type"`
	Seq    uint64          `json:"seq"`
	Re     uint64          `json:"re"`
	Status int             `json:"status"`
	Body   json.RawMessage `json:"body"`
	Clock  *uint64         `json:"clock"`
	Trace
	// payload is that of a binary frame, and nil in a text frame.
	payload []byte
}

func parseFrame(messageType int, message []byte) (frame incoming, err error) {
	if messageType == websocket.BinaryMessage {
		if len(message) < 4 || uint64(binary.BigEndian.Uint32(message)) > uint64(len(message)-4) {
			return frame, errors.New("a binary frame is shorter than its length says")
		}
		end := 4 + int(binary.BigEndian.Uint32(message))
		frame.payload = message[end:]
		message = message[4:end]
	}

	if err = json.Unmarshal(message, &frame); err != nil {
		err = json.Unmarshal(readable(message), &frame)
	}
	return frame, err
}

// appendFrames reads a text message, which is one frame or an array of frames.
func appendFrames(frames []incoming, message []byte) ([]incoming, error) {
	rest := bytes.TrimSpace(message)
	if bytes.HasPrefix(rest, []byte("[")) {
		rest = bytes.TrimSuffix(rest[1:], []byte("]"))
	}

	for len(rest) > 0 {
		frame, end := scanResponse(rest)
		if end == 0 {
			var err error
			end, _ = measureValue(rest, 0)
			frame, err = parseFrame(websocket.TextMessage, rest[:end])
			// An unknown frame can have a field of another type.
			if _, isOtherType := err.(*json.UnmarshalTypeError); err != nil && !isOtherType {
				return nil, err
			}
		}
		frames = append(frames, frame)
		rest = bytes.TrimPrefix(rest[end:], []byte(","))
	}
	return frames, nil
}

// scanResponse reads a response in the carrier's usual spelling from the start of a text, several
// times faster than encoding/json. end is 0 for any other frame. The body remains unchecked.
func scanResponse(text []byte) (frame incoming, end int) {
	re, at := scanNumber(text, 0, `{"type":"response","re":`)
	status, at := scanNumber(text, at, `,"status":`)
	const bodyField = `,"body":`
	if re == 0 || status == 0 || !bytes.HasPrefix(text[at:], []byte(bodyField)) {
		return frame, 0
	}

	start := at + len(bodyField)
	end, _ = measureValue(text, start)
	if end == len(text) || text[end] != '}' {
		return frame, 0
	}
	return incoming{Type: "response", Re: re, Status: int(status), Body: text[start:end:end]}, end + 1
}

// scanNumber reads the digits behind a prefix, and returns 0 without that prefix.
func scanNumber(text []byte, start int, prefix string) (number uint64, end int) {
	if !bytes.HasPrefix(text[start:], []byte(prefix)) {
		return 0, start
	}

	for end = start + len(prefix); end < len(text) && '0' <= text[end] && text[end] <= '9'; end++ {
		number = 10*number + uint64(text[end]-'0')
	}
	return number, end
}

// appendField appends a field and a comma to an object. The text has no control characters.
func appendField(object []byte, name, text string) []byte {
	object = append(append(append(object, '"'), name...), `":"`...)
	// The loop replaces bytes that are not UTF-8, for which a carrier would close its stream.
	for _, character := range text {
		if character == '"' || character == '\\' {
			object = append(object, '\\')
		}
		object = utf8.AppendRune(object, character)
	}
	return append(object, `",`...)
}

// outgoing is a frame of the process. The writer encodes it without the lock, so nothing changes
// its body.
type outgoing struct {
	kind string
	// number is the value of the field numberName: id, re, seq or watch.
	numberName string
	number     uint64
	// beganMs is the time at which the application asked for a broadcast, and nil in other frames.
	beganMs *uint64
	// body is nil, a json.RawMessage from marshal, or a value that marshal accepts.
	body any
	// payload makes the frame a binary one, unless it is nil.
	payload []byte
}

// shrinker is a result that has a shorter form for a frame that would be too large.
type shrinker interface{ shrunk() any }

func (f outgoing) encode(frameBytesMax int) (messageType int, message []byte) {
	body := f.encodeBody(frameBytesMax - envelopeBytesMax)

	message = make([]byte, 4, envelopeBytesMax+len(body)+len(f.payload))
	message = append(message, `{"type":"`+f.kind+`","`+f.numberName+`":`...)
	message = strconv.AppendUint(message, f.number, 10)
	message = f.appendTimes(message)
	if body != nil {
		message = append(append(message, `,"body":`...), body...)
	}
	message = append(message, '}')

	if f.payload == nil {
		return websocket.TextMessage, message[4:]
	}
	binary.BigEndian.PutUint32(message, uint32(len(message)-4))
	return websocket.BinaryMessage, append(message, f.payload...)
}

// appendTimes adds the fields from which the carrier derives the cutoffs of broadcasts.
func (f outgoing) appendTimes(message []byte) []byte {
	if f.kind == "sync" {
		message = strconv.AppendUint(append(message, `,"clock":`...), clockNow(), 10)
	}
	if f.beganMs != nil {
		message = strconv.AppendUint(append(message, `,"began":`...), *f.beganMs, 10)
	}
	return message
}

func (f outgoing) encodeBody(bytesMax int) []byte {
	if text, isEncoded := f.body.(json.RawMessage); isEncoded || f.body == nil {
		return text
	}

	body := f.body
	for {
		text := mustMarshal(body)
		shorter, canShrink := body.(shrinker)
		if len(text) <= bytesMax || !canShrink {
			return text
		}
		body = shorter.shrunk()
	}
}

// emptyResult answers a frame that the library does not know.
var emptyResult = json.RawMessage("{}")
