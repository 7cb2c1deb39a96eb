// One request to one process.

package switchboard

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// endpoint is one URL of the HTTP API. Each address of its host can be another process.
type endpoint struct {
	// base is the URL without credentials and without a slash at its end.
	base   string
	header http.Header
	host   *host
	// pool has the connections for requests.
	pool atomic.Pointer[http.Transport]
	// streams has the connection for lookups and pushes.
	streams streamSlot
}

// request is a POST if it has a body, and otherwise a GET.
type request struct {
	// method is GET by default, and POST with a body.
	method         string
	path           string
	body           []byte
	idempotencyKey string
	accept         string
	trace          Trace
	// changes says whether the request can have an effect.
	changes bool
}

func newEndpoint(address string, settings Settings, attempt time.Duration) (*endpoint, *Error) {
	parsed, err := url.Parse(address)
	if err != nil || (parsed.Scheme != "http" && parsed.Scheme != "https") || parsed.Host == "" {
		return nil, errorf(CodeBadRequest, "APIs: each is a URL that begins with http:// or https://")
	}

	header := http.Header{}
	key := settings.Key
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

	isPrivateOnly := parsed.Scheme == "http" && (key != "" || parsed.User != nil)
	if isPrivateOnly && isPublic(parsed.Hostname()) {
		return nil, errorf(CodeBadRequest, "APIs: %v", errExposure(parsed.Hostname()))
	}

	base := parsed.Scheme + "://" + parsed.Host + strings.TrimSuffix(parsed.EscapedPath(), "/")
	e := &endpoint{base: base, header: header, host: newHost(settings, isPrivateOnly)}
	e.pool.Store(newTransport(settings.TLS, attempt))
	return e, nil
}

func newTransport(config *tls.Config, attempt time.Duration) *http.Transport {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, attempt)
		defer cancel()
		return ctx.Value(routeKey{}).(*route).connect(ctx, network, address)
	}

	return &http.Transport{
		DialContext:         dial,
		TLSClientConfig:     withoutHTTP2(config),
		TLSHandshakeTimeout: attempt,
		IdleConnTimeout:     idleTime,
		MaxIdleConnsPerHost: idleConnectionsMax,
	}
}

// withoutHTTP2 copies a configuration, to which another HTTP client may have added that protocol.
func withoutHTTP2(config *tls.Config) *tls.Config {
	config = config.Clone()
	if config != nil {
		config.NextProtos = nil
	}
	return config
}

// exchange is a request whose response is being read.
type exchange struct {
	response *http.Response
	cancel   context.CancelFunc
	// expiry cancels the exchange at the end of the attempt, whichever step it has reached.
	expiry *time.Timer
	within time.Duration
}

// send sends a request once, and returns the JSON of a successful response.
func (way *route) send(ctx context.Context, r request, within time.Duration) ([]byte, *Error) {
	e, failure := way.open(ctx, r, within)
	if failure != nil {
		return nil, failure
	}
	defer e.close()

	body, err := io.ReadAll(e.response.Body)
	if err != nil {
		return nil, unsettled(r.changes, e.cause(ctx, err))
	}

	body = readable(body)
	if !json.Valid(body) && (e.response.StatusCode != http.StatusNoContent || r.method != http.MethodDelete) {
		return nil, unsettled(r.changes, fmt.Errorf("a response that is not JSON: %.*q", excerptMax, body))
	}
	return body, nil
}

// open sends a request once, and returns after the head of a successful response.
func (way *route) open(ctx context.Context, r request, within time.Duration) (*exchange, *Error) {
	if err := ctx.Err(); err != nil {
		return nil, unsettled(false, err)
	}

	attempt, cancel := context.WithCancel(ctx)
	e := &exchange{cancel: cancel, expiry: time.AfterFunc(within, cancel), within: within}
	var err error
	e.response, err = way.roundTrip(attempt, r)
	if err == nil && e.response.StatusCode/100 == 2 {
		return e, nil
	}

	defer e.close()
	if err != nil {
		return nil, unsettled(r.changes && way.mayHaveSent(), e.cause(ctx, err))
	}
	return nil, e.readRefusal(ctx, r.changes)
}

func (e *exchange) readRefusal(ctx context.Context, changes bool) *Error {
	body, err := io.ReadAll(e.response.Body)
	if err != nil {
		return unsettled(changes, e.cause(ctx, err))
	}

	failure := errorOf(e.response.StatusCode, readable(body), changes)
	if seconds, err := strconv.ParseUint(e.response.Header.Get("Retry-After"), 10, 31); err == nil {
		failure.RetryAfter = time.Duration(seconds) * time.Second
	}
	return failure
}

// cause tells the end of the caller's context, and that of the attempt, from other errors.
func (e *exchange) cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if hasExpired := !e.expiry.Stop(); hasExpired {
		return errNoResponse(e.within)
	}
	return err
}

func errNoResponse(within time.Duration) error {
	return fmt.Errorf("no response within %v", within.Round(time.Millisecond))
}

func (e *exchange) close() {
	e.expiry.Stop()
	e.cancel()
	if e.response != nil {
		e.response.Body.Close()
	}
}

// roundTrip uses the transport without an http.Client, so it follows no redirect.
func (way *route) roundTrip(ctx context.Context, r request) (*http.Response, error) {
	ctx = context.WithValue(ctx, routeKey{}, way)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(info httptrace.GotConnInfo) { way.noteConnection(info.Conn) },
	})

	method := orDefault(r.method, http.MethodGet)
	if r.body != nil {
		method = orDefault(r.method, http.MethodPost)
	}
	outgoing, err := http.NewRequestWithContext(ctx, method, way.base+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}

	// With GetBody, the transport would repeat a push by itself, and hide that a response was lost.
	outgoing.GetBody = nil
	outgoing.Header = way.header.Clone()
	outgoing.Header.Set("Content-Type", "application/json")
	if r.idempotencyKey != "" {
		outgoing.Header.Set("Idempotency-Key", r.idempotencyKey)
	}
	if r.accept != "" {
		outgoing.Header.Set("Accept", r.accept)
	}
	r.trace.addTo(outgoing.Header)

	return way.transport.RoundTrip(outgoing)
}
