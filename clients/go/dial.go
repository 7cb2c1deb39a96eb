// Opening of a stream, with or without a session.

package switchboard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

// readBufferBytes limits no frame: a response has the replies of any number of clients.
const readBufferBytes = 32 << 10

// dialStream opens a WebSocket, and reads its hello.
func (way *route) dialStream(
	ctx context.Context, query string, header http.Header, within time.Duration,
) (*websocket.Conn, hello, *Error) {
	deadline := time.Now().Add(within)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	dialer := websocket.Dialer{
		NetDialContext:  way.connect,
		TLSClientConfig: way.transport.TLSClientConfig,
		ReadBufferSize:  readBufferBytes,
		// A longer message takes several writes.
		WriteBufferSize: arrayBytesMax,
	}
	address := "ws" + strings.TrimPrefix(way.base, "http") + "/v1/sessions:stream" + query

	socket, refusal, err := dialer.DialContext(ctx, address, header)
	if err != nil && refusal != nil {
		// The dialer has the start of the body in memory, so reading it does not fail.
		body, _ := io.ReadAll(refusal.Body)
		failure := errorOf(refusal.StatusCode, body, false)
		failure.Message = fmt.Sprintf("%d %s: %s", failure.Status, failure.refusal.Error.Code, failure.Message)
		return nil, hello{}, failure
	}
	if err != nil {
		return nil, hello{}, unsettled(false, err)
	}

	first, err := readHello(socket, deadline)
	if err != nil {
		socket.Close()
		return nil, hello{}, unsettled(false, fmt.Errorf("no hello of a carrier: %w", err))
	}
	return socket, first, nil
}

func readHello(socket *websocket.Conn, deadline time.Time) (first hello, err error) {
	if err := socket.SetReadDeadline(deadline); err != nil {
		return first, err
	}
	if err := socket.ReadJSON(&first); err != nil {
		return first, err
	}
	if !first.isValid() {
		return first, errors.New("another first frame")
	}
	return first, socket.SetReadDeadline(time.Time{})
}

// closeCode returns the code of the close frame that has ended a read, and 0 without one.
func closeCode(err error) int {
	closure := &websocket.CloseError{}
	errors.As(err, &closure)
	return closure.Code
}
