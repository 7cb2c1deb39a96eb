// Names with several addresses, dialers, and the time of an attempt.

package switchboard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// blackHole stands for an address that drops every SYN.
const blackHole = "black hole"

// zone resolves every name to the URLs of a test, which its dialer takes as addresses.
type zone struct {
	apis atomic.Pointer[[]string]
}

func zoneOf(apis ...string) *zone {
	z := &zone{}
	z.apis.Store(&apis)
	return z
}

func (z *zone) LookupHost(context.Context, string) ([]string, error) { return *z.apis.Load(), nil }

func (z *zone) dial(ctx context.Context, network, address string) (net.Conn, error) {
	api, _, _ := net.SplitHostPort(address)
	if api == blackHole {
		<-ctx.Done()
		return nil, ctx.Err()
	}

	_, listener, _ := strings.Cut(api, "://")
	return (&net.Dialer{}).DialContext(ctx, network, listener)
}

func (z *zone) settings() Settings {
	settings := patient("http://localhost:8100")
	settings.Resolver = z
	settings.DialContext = z.dial
	return settings
}

// inOrder replaces the random order of the addresses by that of the zone.
func (z *zone) inOrder(service *Service) *Service {
	service.cluster.endpoints[0].host.addresses = *z.apis.Load()
	return service
}

func TestRequestsAndCallsTryAllAddressesOfAName(t *testing.T) {
	s := begin(t)
	stopping, _ := s.answeringAPI(503, `{"error":{"code":"unavailable","applied":"no"},"reason":"stopping"}`)
	z := zoneOf(blackHole, s.refusingAPI(), stopping, s.apis[0])
	result := must(z.inOrder(s.serviceWith(z.settings())).Push(s.ctx, ToUser("nobody"), Push{}))
	s.equal(result.Outcome, OutcomeOffline)

	// This answer allows one round only.
	cutOff, _ := s.answeringAPI(503, `{"error":{"code":"unavailable","applied":"no"},"reason":"unreachable"}`)
	z = zoneOf(cutOff, s.apis[0])
	answer, _ := z.inOrder(s.serviceWith(z.settings())).Call(s.ctx, ToUser("nobody"), Call{Event: "job"})
	s.equal(answer.Reason, "offline")
}

func TestRequestsAndStreamsPassAnAddressThatNeverAnswers(t *testing.T) {
	s := begin(t)
	z := zoneOf(s.silentAPI(), s.apis[0])
	settings := z.settings()
	settings.Attempt = scaled(500 * time.Millisecond)
	on := s.server(RegistrySettings{Settings: settings})
	z.inOrder(on.Service())
	on.Start()

	must(z.inOrder(s.serviceWith(settings)).User(s.ctx, "nobody"))
	s.ok(on.Ready(s.ctx))
}

func TestCallsWithADeadlineLeaveAnAddressThatNeverAnswers(t *testing.T) {
	s := begin(t)
	service := s.serviceAt(s.silentAPI(), s.apis[0])
	s.eventually("a call is answered", func() bool {
		ctx, cancel := context.WithTimeout(s.ctx, scaled(300*time.Millisecond))
		defer cancel()
		result, _ := service.Call(ctx, ToUser("nobody"), Call{Event: "job"})
		return result.Reason == "offline"
	})
}

func TestEachConnectionResolvesTheNameAgain(t *testing.T) {
	s := begin(t)
	former := s.relayTo(s.apis[0])
	z := zoneOf(former.url)
	on := s.server(RegistrySettings{Settings: z.settings()})
	s.connect(on, RegisterOptions{})
	must(on.Service().User(s.ctx, "nobody"))

	z.apis.Store(&[]string{s.relayTo(s.apis[1]).url})
	former.cut()
	c := s.connect(on, RegisterOptions{})
	s.equal(must(on.Service().User(s.ctx, c.user)).Online, true)
}

func TestTheFirstGatewayIsRandom(t *testing.T) {
	s := begin(t)
	urls := map[string]bool{}
	addresses := map[string]bool{}
	settings := zoneOf("a", "b", "c").settings()
	settings.APIs = []string{"http://a.test", "http://b.test", "http://c.test"}
	for turn := 0; turn < 300; turn++ {
		first := must(NewRegistry(RegistrySettings{Settings: settings})).carrier.next
		urls[first.base] = true
		addresses[must(first.host.resolve(s.ctx, "a.test"))[0]] = true
	}
	s.equal([]int{len(urls), len(addresses)}, []int{3, 3})
}

func TestTLSAndHostKeepTheName(t *testing.T) {
	s := begin(t)
	proxy := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, r.TLS.ServerName+" "+r.Host, http.StatusNotFound)
	}))
	s.Cleanup(proxy.Close)

	// The certificate of httptest has this name.
	settings := zoneOf(s.refusingAPI(), proxy.URL).settings()
	settings.APIs = []string{"https://example.com"}
	settings.TLS = proxy.Client().Transport.(*http.Transport).TLSClientConfig
	on := s.server(RegistrySettings{Settings: settings})
	_, err := on.Service().User(s.ctx, "nobody")
	s.fails(err, "not_found", "example.com example.com")

	on.Start()
	s.eventually("the stream has the name, too", func() bool {
		return strings.Contains(fmt.Sprint(on.Status().Error), "example.com example.com")
	})
}

// tunnel is a connection without an address of its own.
type tunnel struct{ net.Conn }

func (tunnel) LocalAddr() net.Addr { return nil }

func TestADialerGetsTheNameAndCarriesEverything(t *testing.T) {
	s := begin(t)
	gateway := strings.TrimPrefix(s.relayTo(s.apis[0]).url, "http://")
	settings := patient("http://localhost")
	settings.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != "localhost:80" {
			return nil, errors.New("no tunnel to " + address)
		}
		connection, err := (&net.Dialer{}).DialContext(ctx, network, gateway)
		return tunnel{connection}, err
	}

	on := s.server(RegistrySettings{Settings: settings})
	c := s.connect(on, RegisterOptions{})
	s.deliver(on.Service(), ToUser(c.user), Push{Event: "tunnelled"})
	s.gets(c, "tunnelled")
}

func TestTheDeadlineEndsAResponseThatTrickles(t *testing.T) {
	s := begin(t)
	for _, status := range []int{200, 503} {
		status := status
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(status)
			for pause(r.Context(), 20*time.Millisecond) {
				fmt.Fprint(w, " ")
				w.(http.Flusher).Flush()
			}
		}))
		s.Cleanup(proxy.Close)

		hurried := s.serviceWith(Settings{APIs: []string{proxy.URL}, Deadline: 200 * time.Millisecond})
		_, err := hurried.User(s.ctx, "nobody")
		s.fails(err, CodeUnavailable, proxy.URL)
		s.ok(s.ctx.Err())
	}
}
