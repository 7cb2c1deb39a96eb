// Frames of a Service, against a carrier that the test plays: for moments that no cluster can hold.

package switchboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

// playedCarrier is the far end of the stream of a service.
type playedCarrier struct {
	*scene
	socket *websocket.Conn
	stream *serviceStream
	client *Service
}

type sentFrame struct {
	ID   uint64
	Body struct{ User string }
}

func (s *scene) playCarrier(pushesMax int) playedCarrier {
	s.Helper()
	sockets := make(chan *websocket.Conn, 100)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if socket, err := (&websocket.Upgrader{}).Upgrade(w, r, nil); err == nil {
			hasSession := false
			_ = socket.WriteJSON(hello{
				Type: "hello", HeartbeatMs: millis(patience), FrameBytesMax: 1 << 20, PushesMax: pushesMax,
				PushBytesMax: 1 << 20, Session: &hasSession,
			})
			sockets <- socket
		}
	}))
	s.Cleanup(proxy.Close)

	c := playedCarrier{scene: s, client: s.serviceAt(proxy.URL, s.refusingAPI())}
	s.eventually("a stream is open", func() bool {
		cluster := c.client.cluster
		cluster.streamAt(cluster.roundFrom(cluster.endpoints[0]).next(), time.Now())
		c.stream = streamOf(c.client)
		return c.stream != nil
	})
	// On a stalled machine, earlier handshakes have timed out.
	for c.socket == nil || c.socket.RemoteAddr().String() != c.stream.socket.LocalAddr().String() {
		socket := receive(s, sockets)
		s.Cleanup(func() { socket.Close() })
		c.socket = socket
	}
	s.ok(c.socket.SetReadDeadline(time.Now().Add(waitLimit)))
	return c
}

type attemptEnd struct {
	body    []byte
	failure *Error
}

// push starts one attempt, and returns when the stream has it.
func (c playedCarrier) push(ctx context.Context, user string, within time.Duration) <-chan attemptEnd {
	c.Helper()
	lastID := func() uint64 { return c.stream.lastID }
	before := locked(c.stream, lastID)
	ended := make(chan attemptEnd, 1)
	go func() {
		cluster := c.client.cluster
		r, _ := Push{Data: strings.Repeat("x", 1000)}.request(receiverFields{}, user)
		way := cluster.roundFrom(cluster.endpoints[0]).next()
		body, failure := cluster.attemptOperation(ctx, way, c.client.pushOf(ToUser(user), r), within)
		ended <- attemptEnd{body, failure}
	}()
	c.eventually("the stream has the push", func() bool { return locked(c.stream, lastID) > before })
	return ended
}

func (c playedCarrier) read() (frames []sentFrame) {
	c.Helper()
	_, message, err := c.socket.ReadMessage()
	c.ok(err)
	c.equal(len(message) <= arrayBytesMax, true)
	c.ok(json.Unmarshal(message, &frames))
	return frames
}

func (c playedCarrier) send(frames ...string) {
	c.Helper()
	c.ok(c.socket.WriteMessage(websocket.TextMessage, []byte("["+strings.Join(frames, ",")+"]")))
}

func responseFrame(id uint64, status int, body string) string {
	return fmt.Sprintf(`{"type":"response","re":%d,"status":%d,"body":%s}`, id, status, body)
}

func TestFramesBeyondTheLimitWaitAndThenShareWrites(t *testing.T) {
	s := begin(t)
	const limit = 80
	c := s.playCarrier(limit)
	var responses []string
	for len(responses) < limit {
		c.push(s.ctx, "first", patience)
		responses = append(responses, responseFrame(c.read()[0].ID, 200, "{}"))
	}

	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	cancelled := c.push(ctx, "cancelled", patience)
	for count := 0; count < limit; count++ {
		c.push(s.ctx, "second", patience)
	}
	expired := c.push(s.ctx, "expired", 50*time.Millisecond)
	cancel()
	s.equal(errors.Is(receive(s, cancelled).failure, context.Canceled), true)
	s.fails(receive(s, expired).failure, CodeUnavailable, "no response within")

	c.send(responses...)
	frames := append(c.read(), c.read()...)
	s.equal(len(frames), limit)
	for index, frame := range frames {
		s.equal(frame.Body.User, "second")
		responses[index] = responseFrame(frame.ID, 200, "{}")
	}

	// The expired attempt has retired the stream.
	c.send(responses...)
	_, _, err := c.socket.ReadMessage()
	s.equal(closeCode(err), websocket.CloseAbnormalClosure)
}

func TestOnlyAWrittenPushOnABrokenStreamIsUnknown(t *testing.T) {
	s := begin(t)
	for closure, code := range map[int]string{1001: CodeUnavailable, 1008: CodeUnknown, closeKeyRevoked: CodeUnknown} {
		c := s.playCarrier(1)
		written := c.push(s.ctx, "written", patience)
		waiting := c.push(s.ctx, "waiting", patience)
		c.read()
		s.ok(c.socket.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(closure, "")))
		s.fails(receive(s, written).failure, code, fmt.Sprint(closure))
		s.fails(receive(s, waiting).failure, CodeUnavailable, fmt.Sprint(closure))
	}
}

func TestAStreamThatTakesNoMoreFramesAnswersItsOpenOnes(t *testing.T) {
	s := begin(t)
	for _, retire := range []func(playedCarrier){
		func(c playedCarrier) {
			c.send(`{"type":"move"}`)
			cluster := c.client.cluster
			s.eventually("the next URL is preferred", func() bool { return cluster.preferred.Load() == cluster.endpoints[1] })
		},
		func(c playedCarrier) {
			refused := c.push(s.ctx, "refused", patience)
			c.send(responseFrame(c.read()[0].ID, 503, noEffect))
			s.equal(receive(s, refused).failure.RetryAfter, time.Second)
		},
		func(c playedCarrier) {
			locked(c.stream, func() any {
				c.stream.lastFrame = time.Now().Add(-3 * patience)
				c.stream.scheduleCheck(time.Now())
				return nil
			})
		},
	} {
		c := s.playCarrier(10)
		open := c.push(s.ctx, "open", patience)
		id := c.read()[0].ID
		retire(c)
		s.eventually("the stream is retired", func() bool { return streamOf(c.client) == nil })

		c.send(responseFrame(id, 200, "7"))
		s.equal(receive(s, open), attemptEnd{body: []byte("7")})
		s.closes(c.stream)
	}
}

func TestAnOddFrameSpoilsNoOtherResponse(t *testing.T) {
	s := begin(t)
	c := s.playCarrier(10)
	deep := c.push(s.ctx, "deep", patience)
	flat := c.push(s.ctx, "flat", patience)
	reordered := c.push(s.ctx, "reordered", patience)
	reply := strings.Repeat("[", jsonDepthMax) + strings.Repeat("]", jsonDepthMax)
	c.send(
		`{"type":"novelty","status":"new","re":[]}`,
		responseFrame(99, 200, "{}"),
		responseFrame(1, 200, `{"results":[{"reply":`+reply+`}]}`),
		`{"type":"response","re":2,"status":200,"body":{"a":"}],\""},"more":{}}`,
		` {"body":[], "status":200, "re":3, "type":"response"} `,
	)
	s.equal(string(receive(s, deep).body), `{"results":[{"reply_error":"invalid"}]}`)
	s.equal(string(receive(s, flat).body), `{"a":"}],\""}`)
	s.equal(string(receive(s, reordered).body), "[]")
}

func TestAHandshakeThatHangsLeavesTimeForTheRoute(t *testing.T) {
	s := begin(t)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if websocket.IsWebSocketUpgrade(r) {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"online":true}`)
	}))
	s.Cleanup(proxy.Close)

	s.eventually("a lookup with less time than the handshake succeeds", func() bool {
		service := s.serviceAt(proxy.URL)
		must(service.User(s.ctx, "first"))
		ctx, cancel := context.WithTimeout(s.ctx, helloTime*9/10)
		defer cancel()
		user, _ := service.User(ctx, "second")
		return user.Online
	})
}
