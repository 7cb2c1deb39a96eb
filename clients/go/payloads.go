// Payloads that the cluster accepts and encoding/json refuses: those with more than 10,000 levels.

package switchboard

import "encoding/json"

const (
	// jsonDepthMax is the limit of encoding/json.
	jsonDepthMax = 10000
	// payloadDepthMax leaves room for the levels around a payload.
	payloadDepthMax = jsonDepthMax - 16
)

// unreadable is the message of the error for a call whose data or reply is too deep.
const unreadable = "the JSON has more levels than Go reads"

// payloadFields have JSON of clients and applications. Metadata is too short to be too deep.
var payloadFields = []string{`"data"`, `"reply"`}

// readable returns JSON of the cluster in which no payload is too deep. Such a field NAME becomes
// "NAME_error":"invalid", so that only its own push or call fails.
func readable(text []byte) []byte {
	if len(text) < 2*payloadDepthMax || json.Valid(text) {
		return text
	}

	var kept []byte
	copied := 0
	for at := 0; at < len(text); at++ {
		if text[at] != '"' {
			continue
		}

		start := at
		at = closingQuote(text, at)
		if at+1 >= len(text) || text[at+1] != ':' || !contains(payloadFields, string(text[start:at+1])) {
			continue
		}

		end, depth := measureValue(text, at+2)
		if depth > payloadDepthMax {
			kept = append(kept, text[copied:at]...)
			kept = append(kept, `_error":"invalid"`...)
			copied = end
		}
		at = end
	}
	return append(kept, text[copied:]...)
}

// closingQuote returns the index of the end of a string, or the length of a text that ends before.
func closingQuote(text []byte, opening int) int {
	for at := opening + 1; at < len(text); at++ {
		switch text[at] {
		case '\\':
			at++
		case '"':
			return at
		}
	}
	return len(text)
}

// measureValue returns the index behind the value of a field, and the number of its levels.
func measureValue(text []byte, start int) (end, deepest int) {
	depth := 0
	for at := start; at < len(text); at++ {
		if depth == 0 && (text[at] == ',' || text[at] == '}') {
			return at, deepest
		}

		switch text[at] {
		case '"':
			at = closingQuote(text, at)
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
		if depth > deepest {
			deepest = depth
		}
	}
	return len(text), deepest
}

func (r *Registry) logUnreadable() {
	r.logRarely("payload", "refusing a push or a call that Go can't read: %s", unreadable)
}
