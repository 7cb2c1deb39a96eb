// One request to one process.

package switchboard

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// endpoint is the HTTP API of one process.
type endpoint struct {
	// base is the URL without credentials and without a slash at its end.
	base      string
	header    http.Header
	transport *http.Transport
}

// request is a POST if it has a body, and otherwise a GET.
type request struct {
	// method is GET by default, and POST with a body.
	method         string
	path           string
	body           []byte
	idempotencyKey string
	// changes says whether the request can have an effect.
	changes bool
}

func newEndpoint(address string, settings Settings, transport *http.Transport) (*endpoint, *Error) {
	parsed, err := url.Parse(address)
	if err != nil || (parsed.Scheme != "http" && parsed.Scheme != "https") || parsed.Host == "" {
		return nil, errorf(CodeBadRequest, "APIs: each is a URL that begins with http:// or https://")
	}

	header := http.Header{}
	key := strings.TrimSpace(settings.Key)
	if parsed.User != nil {
		password, _ := parsed.User.Password()
		credentials := base64.StdEncoding.EncodeToString([]byte(parsed.User.Username() + ":" + password))
		header.Set("Authorization", "Basic "+credentials)
	}
	if key != "" && parsed.User != nil {
		header.Set("X-API-Key", key)
	} else if key != "" {
		header.Set("Authorization", "Bearer "+key)
	}
	if settings.App != "" {
		header.Set("Switchboard-App", settings.App)
	}

	base := parsed.Scheme + "://" + parsed.Host + strings.TrimSuffix(parsed.EscapedPath(), "/")
	return &endpoint{base: base, header: header, transport: transport}, nil
}

// send sends a request once, and returns the JSON of a successful response.
func (e *endpoint) send(ctx context.Context, r request, within time.Duration) ([]byte, *Error) {
	if err := ctx.Err(); err != nil {
		return nil, unsettled(false, err)
	}

	attempt, cancel := context.WithTimeout(ctx, within)
	defer cancel()

	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	response, body, err := e.roundTrip(httptrace.WithClientTrace(attempt, trace), r)
	if err != nil {
		if ctx.Err() != nil {
			err = ctx.Err()
		} else if attempt.Err() != nil {
			err = fmt.Errorf("no response within %v", within.Round(time.Millisecond))
		}
		return nil, unsettled(r.changes && connected.Load(), err)
	}

	if response.StatusCode/100 != 2 {
		failure := errorOf(response.StatusCode, body, r.changes)
		if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 31); err == nil {
			failure.RetryAfter = time.Duration(seconds) * time.Second
		}
		return nil, failure
	}

	if !json.Valid(body) && (response.StatusCode != http.StatusNoContent || r.method != http.MethodDelete) {
		return nil, unsettled(r.changes, fmt.Errorf("a response that is not JSON: %.*q", excerptMax, body))
	}
	return body, nil
}

// roundTrip uses the transport without an http.Client, so it follows no redirect.
func (e *endpoint) roundTrip(ctx context.Context, r request) (*http.Response, []byte, error) {
	method := orDefault(r.method, http.MethodGet)
	if r.body != nil {
		method = orDefault(r.method, http.MethodPost)
	}
	outgoing, err := http.NewRequestWithContext(ctx, method, e.base+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, nil, err
	}

	// With GetBody, the transport would repeat a push by itself, and hide that a response was lost.
	outgoing.GetBody = nil
	outgoing.Header = e.header.Clone()
	outgoing.Header.Set("Content-Type", "application/json")
	if r.idempotencyKey != "" {
		outgoing.Header.Set("Idempotency-Key", r.idempotencyKey)
	}

	response, err := e.transport.RoundTrip(outgoing)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	return response, readable(body), err
}
