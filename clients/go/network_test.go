// Faults between the library and the cluster.

package switchboard

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/gorilla/websocket"
)

// refusingAPI returns the URL of a port that the test holds, and that takes no connection.
func (s *scene) refusingAPI() string {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd := must(syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0))
	syscall.CloseOnExec(fd)
	s.Cleanup(func() { syscall.Close(fd) })
	s.ok(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	return fmt.Sprint("http://127.0.0.1:", must(syscall.Getsockname(fd)).(*syscall.SockaddrInet4).Port)
}

// silentAPI returns the URL of a port that takes connections and never answers, like a frozen process.
func (s *scene) silentAPI() string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	s.Cleanup(func() { listener.Close() })
	return "http://" + listener.Addr().String()
}

// answeringAPI returns the URL of a proxy that answers all requests itself, and their counter.
func (s *scene) answeringAPI(status int, body string) (string, *atomic.Int64) {
	var requests atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set("Location", s.apis[0])
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}))
	s.Cleanup(proxy.Close)
	return proxy.URL, &requests
}

// losingAPI returns the URL of a proxy that passes requests on. It loses the response to each POST,
// after it has run then. It refuses streams, so that each push is a POST.
func (s *scene) losingAPI(then func()) string {
	forward := httputil.NewSingleHostReverseProxy(must(url.Parse(s.apis[0])))
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if websocket.IsWebSocketUpgrade(r) {
			http.NotFound(w, r)
			return
		}
		if r.Method != http.MethodPost {
			forward.ServeHTTP(w, r)
			return
		}
		forward.ServeHTTP(httptest.NewRecorder(), r)
		then()
		panic(http.ErrAbortHandler)
	}))
	s.Cleanup(proxy.Close)
	return proxy.URL
}

// filter is a proxy that passes on either streams or other requests, and counts both.
type filter struct {
	url      string
	streams  atomic.Int64
	requests atomic.Int64
}

const noEffect = `{"error":{"code":"unavailable","message":"not this way","applied":"no"}}`

func (s *scene) onlyStreamsTo(api string) *filter { return s.filterTo(api, true) }

func (s *scene) noStreamsTo(api string) *filter { return s.filterTo(api, false) }

func (s *scene) filterTo(api string, passesStreams bool) *filter {
	f := &filter{}
	forward := httputil.NewSingleHostReverseProxy(must(url.Parse(api)))
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	forward.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isStream := websocket.IsWebSocketUpgrade(r)
		if isStream {
			f.streams.Add(1)
		} else {
			f.requests.Add(1)
		}

		if isStream == passesStreams {
			forward.ServeHTTP(w, r)
		} else {
			http.Error(w, noEffect, http.StatusServiceUnavailable)
		}
	}))
	s.Cleanup(proxy.Close)
	f.url = proxy.URL
	return f
}

// relay passes the bytes of streams to a gateway, until the test breaks it. It names a longer
// heartbeat in each hello, so that a gateway on a stalled machine does not count as silent.
type relay struct {
	url string

	mu sync.Mutex
	// links has the sockets of each open connection: to the library, and to the gateway.
	links [][2]net.Conn
	isCut bool
	// isDeaf drops all bytes of the gateway.
	isDeaf atomic.Bool
}

func (s *scene) relayTo(api string) *relay {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	r := &relay{url: "http://" + listener.Addr().String()}
	s.Cleanup(func() {
		listener.Close()
		r.cut()
	})
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			r.link(near, strings.TrimPrefix(api, "http://"))
		}
	}()
	return r
}

func (r *relay) link(near net.Conn, address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isCut {
		near.Close()
		return
	}
	far, err := net.Dial("tcp", address)
	if err != nil {
		near.Close()
		return
	}
	r.links = append(r.links, [2]net.Conn{near, far})
	pass := func(to io.Writer, from net.Conn) {
		_, _ = io.Copy(to, from)
		near.Close()
		far.Close()
	}
	go pass(far, near)
	go pass(downstream{r, near}, far)
}

type downstream struct {
	relay *relay
	to    io.Writer
}

func (d downstream) Write(data []byte) (int, error) {
	if d.relay.isDeaf.Load() {
		return len(data), nil
	}
	return d.to.Write(bytes.Replace(data, []byte(`"heartbeat_ms":1000`), []byte(`"heartbeat_ms":9999`), 1))
}

// cut closes all connections, and takes no new one until mend.
func (r *relay) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, link := range r.links {
		link[0].Close()
		link[1].Close()
	}
	r.links = nil
	r.isCut = true
}

// cutOff cuts a relay, and waits until the registry has noticed that.
func (s *scene) cutOff(on server, way *relay) {
	s.Helper()
	way.cut()
	s.eventually("the registry has no stream", func() bool {
		on.mu.Lock()
		defer on.mu.Unlock()
		return len(on.carrier.streams) == 0
	})
}

func (r *relay) mend() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isCut = false
	r.isDeaf.Store(false)
}
