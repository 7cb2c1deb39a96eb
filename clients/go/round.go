// Rounds of attempts: one at each address of each URL.

package switchboard

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
)

// round is a queue of routes. The further addresses of a name follow the other URLs, because two
// addresses of one name may lead to the same process.
type round struct{ routes []*route }

// route is the way of one attempt to an endpoint. Its address is known once it has a connection.
type route struct {
	*endpoint
	transport *http.Transport
	// excluded has the addresses that have failed in this round.
	excluded []string

	// The transport dials in a goroutine that can outlast the attempt.
	mu      sync.Mutex
	dialled []string
	link    *link
}

// routeKey finds the route in the context of a request.
type routeKey struct{}

func (c *cluster) roundFrom(first *endpoint) *round {
	r := &round{}
	for _, one := range c.from(first) {
		r.routes = append(r.routes, &route{endpoint: one})
	}
	return r
}

func (r *round) hasNext() bool { return len(r.routes) > 0 }

func (r *round) next() *route {
	way := r.routes[0]
	r.routes = r.routes[1:]
	way.transport = way.pool.Load()
	return way
}

// addRest queues another attempt at the endpoint of a failed one, if its name has more addresses.
func (r *round) addRest(failed *route) {
	used := failed.addresses()
	excluded := append(used, failed.excluded...)
	if len(used) > 0 && len(excluded) < failed.host.addressCount() {
		r.routes = append(r.routes, &route{endpoint: failed.endpoint, excluded: excluded})
	}
}

// connect resolves the name, and opens a connection.
func (way *route) connect(ctx context.Context, _, nameAndPort string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(nameAndPort)
	if err != nil {
		return nil, err
	}
	addresses, err := way.host.resolve(ctx, name)
	if err != nil {
		return nil, err
	}

	connection, err := way.host.connect(ctx, without(addresses, way.excluded...), port, way.noteDial)
	if err != nil {
		return nil, err
	}

	way.mu.Lock()
	defer way.mu.Unlock()
	way.dialled = []string{connection.address}
	return connection, nil
}

func (way *route) noteDial(address string) {
	way.mu.Lock()
	defer way.mu.Unlock()
	way.dialled = append(way.dialled, address)
}

// noteConnection takes the connection that carries a request, which may be one from the pool.
func (way *route) noteConnection(connection net.Conn) {
	way.mu.Lock()
	defer way.mu.Unlock()
	way.link = linkOf(connection)
}

func linkOf(connection net.Conn) *link {
	if secured, ok := connection.(*tls.Conn); ok {
		connection = secured.NetConn()
	}
	return connection.(*link)
}

// mayHaveSent reports whether the request had a connection.
func (way *route) mayHaveSent() bool {
	way.mu.Lock()
	defer way.mu.Unlock()
	return way.link != nil
}

// addresses returns that of the connection, and without a connection all that were dialled.
func (way *route) addresses() []string {
	way.mu.Lock()
	defer way.mu.Unlock()

	if way.link != nil {
		return []string{way.link.address}
	}
	return append([]string{}, way.dialled...)
}

// demote sends later connections to the other addresses of the name.
func (way *route) demote() { way.host.demote(way.addresses()...) }

// retirePool keeps later requests off the connections that exist, if the name has other addresses.
// Open requests go on.
func (way *route) retirePool() {
	if way.host.addressCount() > 1 && way.pool.CompareAndSwap(way.transport, way.transport.Clone()) {
		way.transport.CloseIdleConnections()
		way.streams.retire()
	}
}
