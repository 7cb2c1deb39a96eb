// Publishing, logouts, bans and message rules, in a cluster with client tokens.

package switchboard

import (
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

func TestRightsOfClientsAndMessageRules(t *testing.T) {
	s := begin(t)
	secret := []byte(randomHex(20))
	gateway, _ := s.ownCluster(s.TempDir(), "--client-token-hmac-secret-file="+s.writeFile(secret))
	service := s.serviceAt("http://" + gateway.API)
	signer := must(NewTokenSigner(SignerSettings{Secret: secret}))
	const user = "a/b +é"
	next := func(socket *websocket.Conn) (frame struct{ Type, Code any }) {
		s.ok(socket.ReadJSON(&frame))
		return frame
	}
	connect := func() *websocket.Conn {
		token := must(signer.Connection(user, Rights{Publish: []string{"room:*"}}))
		socket, _, err := (&websocket.Dialer{}).DialContext(s.ctx, "ws://"+gateway.Clients+"/ws?token="+token, nil)
		s.ok(err)
		s.Cleanup(func() { socket.Close() })
		s.ok(socket.SetReadDeadline(time.Now().Add(waitLimit)))
		s.equal(next(socket).Type, "welcome")
		return socket
	}

	plain := s.connect(s.server(RegistrySettings{Settings: patient("http://" + gateway.API)}), RegisterOptions{}, "room:7")
	socket := connect()
	for topic, answer := range map[string]string{"room:7": "ok", "hall": "error"} {
		s.ok(socket.WriteJSON(map[string]any{"type": "publish", "id": 1, "topic": topic}))
		s.equal(next(socket).Type, answer)
	}

	// A socket that is no PeerReceiver gets only the push of the service.
	s.deliver(service, ToTopic("room:7"), Push{Event: "genuine"})
	s.gets(plain, "genuine")

	until := time.Now().Add(time.Hour).Truncate(time.Second).UTC()
	logout := must(service.Logout(s.ctx, user, LogoutOptions{Until: until}))
	s.equal([]any{logout.User, logout.Until}, []any{user, until})
	s.equal(next(socket).Code, 4001.0)

	socket = connect()
	banned := must(service.Ban(s.ctx, user, BanOptions{Until: until, Reason: "spam", Timeout: patience}))
	s.equal(banned.Ban, Ban{User: user, Until: until, Reason: "spam", Revision: banned.Revision})
	s.equal(next(socket).Code, 4003.0)
	forever := must(service.Ban(s.ctx, "mallory", BanOptions{})).Ban
	s.equal(forever.Until.IsZero(), true)
	s.equal(must(service.Bans(s.ctx)), []Ban{banned.Ban, forever})
	for _, wasBanned := range []bool{true, false} {
		_, found, err := service.BanOf(s.ctx, user)
		s.ok(err)
		s.equal([]bool{found, must(service.Unban(s.ctx, user))}, []bool{wasBanned, wasBanned})
	}

	for _, preset := range must(service.MessageRules(s.ctx)) {
		s.equal(must(service.DeleteMessageRule(s.ctx, preset.Name)), true)
	}
	rule := MessageRule{Name: "rooms", Topics: []string{"room:*"}, Count: 5, Age: 59500 * time.Millisecond}
	stored := MessageRule{
		Name: "rooms", Topics: rule.Topics, Users: []string{}, Count: 5, Age: time.Minute, Bytes: 1 << 20,
	}
	s.equal(must(service.SetMessageRule(s.ctx, rule)), stored)
	s.equal(must(service.MessageRules(s.ctx)), []MessageRule{stored})
	s.equal(must(service.SetMessageRule(s.ctx, MessageRule{Name: "rooms", Users: []string{"*"}})).Topics, rule.Topics)
	s.equal(must(service.SetMessageRule(s.ctx, MessageRule{Name: "rooms", Users: []string{}})), stored)
	for _, existed := range []bool{true, false} {
		s.equal(must(service.DeleteMessageRule(s.ctx, "rooms")), existed)
	}
	_, err := service.SetMessageRule(s.ctx, MessageRule{Name: "empty"})
	s.fails(err, CodeBadRequest, "pattern")
}
