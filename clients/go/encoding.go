// Names and values as the cluster accepts them.

package switchboard

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Maximum sizes in bytes.
const (
	userBytesMax     = 255
	nameBytesMax     = 128
	appTopicBytesMax = 200
	textBytesMax     = 4096
)

// timeoutMax is the longest wait of a push or a disconnect, as in the API.
const timeoutMax = time.Minute

// marshal encodes a value without the escapes for HTML, which would count towards every limit.
func marshal(value any) (json.RawMessage, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}

	// The encoder passes any bytes of a json.RawMessage, and a carrier would close its stream.
	if !utf8.Valid(text.Bytes()) {
		return nil, errors.New("the JSON is not UTF-8")
	}
	// The encoder takes any depth from a value, but not from the json.RawMessage that it becomes.
	if text.Len() > 2*jsonDepthMax && !json.Valid(text.Bytes()) {
		return nil, errors.New(unreadable)
	}

	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), nil
}

// checkName checks a name of 1 to bytesMax bytes.
func checkName(field, name string, bytesMax int) *Error {
	if name == "" {
		return errorf(CodeBadRequest, "%s: missing or empty", field)
	}
	return checkOptionalName(field, name, bytesMax)
}

func checkNames(field string, names []string, bytesMax int) *Error {
	for _, name := range names {
		if failure := checkName(field, name, bytesMax); failure != nil {
			return failure
		}
	}
	return nil
}

// checkFilter refuses a list that would limit a request to nothing, because the request would go
// out without that list, and so without any limit.
func checkFilter[T any](field string, list []T) *Error {
	if list != nil && len(list) == 0 {
		return errorf(CodeBadRequest, "%s: the list is empty; skip the call, or pass nil for all", field)
	}
	return nil
}

func checkOptionalName(field, name string, bytesMax int) *Error {
	if len(name) > bytesMax {
		return errorf(CodeBadRequest, "%s: %.32q is too long: %d bytes; at most %d", field, name, len(name), bytesMax)
	}
	if !utf8.ValidString(name) || strings.IndexFunc(name, unicode.IsControl) >= 0 {
		return errorf(CodeBadRequest, "%s: %.32q is not UTF-8 without control characters", field, name)
	}
	return nil
}

func checkTimeout(timeout time.Duration) *Error {
	if timeout < 0 || timeout > timeoutMax {
		return errorf(CodeBadRequest, "Timeout: not within 0 and %v", timeoutMax)
	}
	return nil
}

func firstError(failures ...*Error) *Error {
	for _, failure := range failures {
		if failure != nil {
			return failure
		}
	}
	return nil
}

// segment encodes a name as one segment of a path.
func segment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return strings.ReplaceAll(url.QueryEscape(name), "+", "%20")
}

// millis rounds up, so that no positive time becomes the default.
func millis(duration time.Duration) int64 {
	if duration%time.Millisecond > 0 {
		return duration.Milliseconds() + 1
	}
	return duration.Milliseconds()
}

func fromMillis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

func randomHex(byteCount int) string {
	random := make([]byte, byteCount)
	if _, err := rand.Read(random); err != nil {
		panic("switchboard: the system has no random numbers: " + err.Error())
	}
	return hex.EncodeToString(random)
}

// orDefault replaces the zero value of a setting.
func orDefault[T comparable](value, fallback T) T {
	var zero T
	if value == zero {
		return fallback
	}
	return value
}

// mustMarshal encodes a body of the library. Each json.RawMessage in it comes from marshal.
func mustMarshal(body any) []byte {
	text, err := marshal(body)
	if err != nil {
		panic("switchboard: a checked body has no JSON form: " + err.Error())
	}
	return text
}

// truncate shortens a text to whole characters.
func truncate(text string, bytesMax int) string {
	if len(text) <= bytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:bytesMax], "")
}
