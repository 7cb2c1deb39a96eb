// Addresses of a name: their order, and a connection to the first one that accepts it.

package switchboard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// headStart is the time for which an address is dialled alone, as in RFC 8305. It leaves the next
// address a part of the 250 ms in which a session has to replace its stream.
const headStart = 150 * time.Millisecond

// Resolver finds the addresses of a name. A [*net.Resolver] is one.
type Resolver interface {
	LookupHost(ctx context.Context, host string) (addresses []string, err error)
}

// host has the addresses behind one URL.
type host struct {
	// resolver is nil if dialContext gets the name itself.
	resolver    Resolver
	dialContext func(ctx context.Context, network, address string) (net.Conn, error)
	// isPrivateOnly says that requests have credentials, and no TLS.
	isPrivateOnly bool

	mu sync.Mutex
	// addresses are those of the latest lookup: in random order, with the failed ones at the end.
	addresses []string
}

// link is a connection with the address that was dialled, which a tunnel hides from RemoteAddr.
type link struct {
	net.Conn
	address string
}

func newHost(settings Settings, isPrivateOnly bool) *host {
	h := &host{resolver: settings.Resolver, dialContext: settings.DialContext, isPrivateOnly: isPrivateOnly}
	if h.dialContext == nil {
		h.dialContext = (&net.Dialer{}).DialContext
		if h.resolver == nil {
			h.resolver = net.DefaultResolver
		}
	}
	return h
}

// resolve looks the name up, and returns its addresses in the order of preference.
func (h *host) resolve(ctx context.Context, name string) ([]string, error) {
	if h.resolver == nil || name == "" || net.ParseIP(name) != nil {
		return []string{name}, nil
	}

	found, err := h.resolver.LookupHost(ctx, name)
	if err != nil {
		return nil, err
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	removed := without(h.addresses, found...)
	addresses := without(h.addresses, removed...)
	for _, address := range found {
		if !contains(addresses, address) {
			addresses = insertAtRandom(addresses, address)
		}
	}
	h.addresses = addresses
	return addresses, nil
}

func (h *host) addressCount() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.addresses)
}

// demote makes these addresses the last choice of later connections.
func (h *host) demote(addresses ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, address := range addresses {
		if contains(h.addresses, address) {
			h.addresses = append(without(h.addresses, address), address)
		}
	}
}

type dialResult struct {
	index      int
	connection net.Conn
	err        error
}

// connect returns the first connection to any of the addresses. Each dial starts when an earlier
// one fails, or after the head start of the previous one.
func (h *host) connect(ctx context.Context, addresses []string, port string, onDial func(string)) (*link, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan dialResult)
	started := 0
	err := errors.New("the name has no address to try")
	for failed := 0; failed < len(addresses); {
		var overdue <-chan time.Time
		if started < len(addresses) {
			onDial(addresses[started])
			go h.dial(ctx, net.JoinHostPort(addresses[started], port), started, results)
			started++
			overdue = time.After(headStart)
		}

		select {
		case result := <-results:
			if result.err == nil {
				h.demote(addresses[:result.index]...)
				return &link{result.connection, addresses[result.index]}, nil
			}
			err = result.err
			failed++
		case <-overdue:
		case <-ctx.Done():
			return nil, fmt.Errorf("no connection to %v in time", addresses[:started])
		}
	}
	return nil, err
}

// dial is the goroutine for one address. It closes a connection that comes too late.
func (h *host) dial(ctx context.Context, address string, index int, results chan<- dialResult) {
	connection, err := h.open(ctx, address)

	select {
	case results <- dialResult{index, connection, err}:
	case <-ctx.Done():
		if err == nil {
			connection.Close()
		}
	}
}

// open dials an address that may get the credentials.
func (h *host) open(ctx context.Context, address string) (net.Conn, error) {
	if err := h.checkExposure(address); err != nil {
		return nil, err
	}
	connection, err := h.dialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}

	// A dialer of the application may have resolved the name itself.
	if err := h.checkExposure(fmt.Sprint(connection.RemoteAddr())); err != nil {
		connection.Close()
		return nil, err
	}
	return connection, nil
}

func (h *host) checkExposure(hostAndPort string) error {
	// The address of a tunnel can have any form.
	if address, _, _ := net.SplitHostPort(hostAndPort); h.isPrivateOnly && isPublic(address) {
		return errExposure(address)
	}
	return nil
}

// without returns a new list.
func without(items []string, unwanted ...string) (rest []string) {
	for _, item := range items {
		if !contains(unwanted, item) {
			rest = append(rest, item)
		}
	}
	return rest
}

func insertAtRandom(items []string, item string) []string {
	index := randomBelow(len(items) + 1)
	items = append(items, "")
	copy(items[index+1:], items[index:])
	items[index] = item
	return items
}
