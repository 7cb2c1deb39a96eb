// Errors of the library, and their origin in a response.

package switchboard

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// Codes of an [Error] that the library gives. All others are those of the HTTP API.
const (
	// CodeUnavailable says that the request had no effect, and may succeed later.
	CodeUnavailable = "unavailable"
	// CodeUnknown says that the request may have taken effect.
	CodeUnknown = "unknown"
	// CodeBadRequest says that an argument is invalid.
	CodeBadRequest = "bad_request"
	// CodeTooLarge says that an argument exceeds a limit.
	CodeTooLarge = "too_large"
)

var (
	// ErrClosed says that the registration or its registry has ended.
	ErrClosed = errors.New("the registration or its registry is closed")
	// ErrLeft says that the socket left a topic before its join was confirmed.
	ErrLeft = errors.New("the socket has left the topic")
	// ErrWatchClosed says that the watch or its service was closed.
	ErrWatchClosed = errors.New("the watch is closed")
)

// excerptMax is the maximum length of a foreign response in a message, in characters.
const excerptMax = 200

// foreignCodes are the codes for responses that are not from Switchboard, but from a proxy.
var foreignCodes = map[int]string{
	401: "unauthorized", 403: "forbidden", 404: "not_found", 413: CodeTooLarge, 429: "rate_limited",
}

// Error is the failure of a request.
type Error struct {
	Code    string
	Message string
	// Status is the HTTP status of a refusal, and 0 without a response.
	Status int
	// RetryAfter is the pause that the cluster asks for.
	RetryAfter time.Duration
	// Body is the body of a refusal.
	Body json.RawMessage

	refusal refusal
	cause   error
	// isForeign says that the response is not from Switchboard.
	isForeign bool
}

func (e *Error) Error() string { return e.Code + ": " + e.Message }

// Unwrap returns the error of the network or of the context, if there is one.
func (e *Error) Unwrap() error { return e.cause }

// isTransient reports whether another attempt, at this process or another, can succeed.
func (e *Error) isTransient() bool { return e.Code == CodeUnavailable || e.Code == CodeUnknown }

// refusesKey reports whether a response refuses the key or its app. A proxy may answer 404 during
// an outage.
func (e *Error) refusesKey() bool {
	return e.Status == 401 || e.Status == 403 || (e.Status == 404 && !e.isForeign)
}

// HandlerError is a failure that a client has answered to a call.
type HandlerError struct {
	// Code is that of the handler, or failed, no_handler, too_large or invalid.
	Code    string          `json:"code"`
	Message string          `json:"message"`
	Data    json.RawMessage `json:"data,omitempty"`

	_ namedFields
}

func (e *HandlerError) Error() string { return e.Code + ": " + e.Message }

// apiError is the field `error` of a response, or of the result of an operation.
type apiError struct {
	Code      string `json:"code"`
	Message   string `json:"message"`
	Temporary bool   `json:"temporary"`
	Applied   string `json:"applied"`
	Owner     *Owner `json:"owner"`
}

// refusal is the body of a response with an error.
type refusal struct {
	Error          apiError    `json:"error"`
	Reason         string      `json:"reason"`
	Connection     string      `json:"connection"`
	Connections    []Candidate `json:"connections"`
	Queued         int         `json:"queued"`
	AsOfRevision   *uint64     `json:"as_of_revision"`
	OldestRevision uint64      `json:"oldest_revision"`
}

func errorf(code, format string, arguments ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, arguments...)}
}

// errorOf reads a response with an error, whoever sent it. changes says whether the request can
// have an effect.
func errorOf(status int, body []byte, changes bool) *Error {
	var parsed refusal
	// A field of another type leaves the other fields intact, and any other text leaves no code.
	_ = json.Unmarshal(body, &parsed)
	isForeign := parsed.Error.Code == ""
	if isForeign {
		message := fmt.Sprintf("status %d, not from Switchboard: %.*q", status, excerptMax, body)
		parsed = refusal{Error: apiError{Code: foreignCode(status), Message: message}}
	}

	failure := parsed.asError(changes)
	failure.Status = status
	failure.Body = body
	failure.isForeign = isForeign
	return failure
}

func foreignCode(status int) string {
	if code, ok := foreignCodes[status]; ok {
		return code
	}
	if status >= 500 {
		// The proxy may have passed the request on.
		return "timeout"
	}
	return CodeBadRequest
}

func (r refusal) asError(changes bool) *Error {
	code := r.Error.Code
	applied := r.Error.Applied
	switch {
	case applied == "unknown", applied == "" && changes && code == "timeout":
		code = CodeUnknown
	case code == "timeout", code == "rate_limited":
		code = CodeUnavailable
	}
	return &Error{Code: code, Message: r.Error.Message, refusal: r}
}

// unsettled is the error of a request without a response. sent says whether the request may have
// taken effect.
func unsettled(sent bool, cause error) *Error {
	if sent {
		return &Error{Code: CodeUnknown, Message: cause.Error(), cause: cause}
	}
	return &Error{Code: CodeUnavailable, Message: cause.Error(), cause: cause}
}
