// Trace context of pushes and calls.

package switchboard

import (
	"net/http"
	"strings"
	"unicode"
)

// Trace is the W3C trace context of a push or a call. It is empty if the sender has none.
type Trace struct {
	Parent string `json:"traceparent"`
	State  string `json:"tracestate"`
}

// addTo leaves out a value that no header can hold, because an invalid context fails no request.
func (t Trace) addTo(header http.Header) {
	if fitsHeader(t.Parent) {
		header.Set("Traceparent", t.Parent)
	}
	if fitsHeader(t.State) {
		header.Set("Tracestate", t.State)
	}
}

// appendTo is addTo for a frame.
func (t Trace) appendTo(frame []byte) []byte {
	if fitsHeader(t.Parent) {
		frame = appendField(frame, "traceparent", strings.Trim(t.Parent, " "))
	}
	if fitsHeader(t.State) {
		frame = appendField(frame, "tracestate", strings.Trim(t.State, " "))
	}
	return frame
}

func fitsHeader(value string) bool {
	return value != "" && len(value) <= textBytesMax && strings.IndexFunc(value, unicode.IsControl) < 0
}
