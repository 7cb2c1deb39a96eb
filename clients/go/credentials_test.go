// Secrets, tokens, and the ways of a key. No test here connects to a public address.

package switchboard

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	firstSecret  = "first-first-first-first-first-first-"
	secondSecret = "second-second-second-second-second-"
	hiddenKey    = "swk_hush"
	remedy       = "use https://"

	publicHosts = `1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.0.1 172.15.255.255
		172.32.0.0 192.0.1.0 192.169.0.0 198.17.255.255 198.20.0.0 223.255.255.255 [2000::1]
		[3fff::1] [::ffff:203.0.113.7] [64:ff9b::cb00:7107]`
	privateHosts = `0.0.0.0 10.255.255.255 100.64.0.0 100.127.255.255 127.0.0.1 169.254.0.1 172.16.0.0
		172.31.255.255 192.0.0.255 192.168.0.1 198.18.0.0 198.19.255.255 224.0.0.0 255.255.255.255
		[::1] [fd00::1] [fe80::1] [4000::1] [::ffff:10.0.0.1] [64:ff9b::a00:1]`
)

func claimsOf(token string) (claims map[string]any) {
	payload := must(base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1]))
	if err := json.Unmarshal(payload, &claims); err != nil {
		panic(err)
	}
	return claims
}

func TestTheFirstSecretOfAFileSignsAndAnyOtherValueIsTheSecretItself(t *testing.T) {
	s := begin(t)
	file := "\ufeff#" + secondSecret + "\r\n\r\n  " + firstSecret + "  # since May\r\n" + secondSecret + "\r\n"
	for secret, expected := range map[string]string{
		file:                             firstSecret,
		firstSecret + "#7\n":             firstSecret + "#7",
		"a phrase " + firstSecret + "\n": "a phrase " + firstSecret,
		" #" + firstSecret:               " #" + firstSecret,
		"\xff\n" + firstSecret:           "\xff\n" + firstSecret,
	} {
		token := must(must(NewTokenSigner(SignerSettings{Secret: []byte(secret)})).Connection("alice", Rights{}))
		dot := strings.LastIndex(token, ".")
		signature := must(hmacSigner([]byte(expected))([]byte(token[:dot])))
		s.equal(token[dot+1:], base64.RawURLEncoding.EncodeToString(signature))
	}
}

func TestAnUnfitLineIsAnErrorWithItsNumberAndWithoutItsText(t *testing.T) {
	s := begin(t)
	for _, form := range []string{
		";X", "//X", "-----X", "{{X", "${X", "<%X", "a\x00X", "two X", `"X"`, "'X'", "X:", strings.Repeat("=", 40), "second-",
	} {
		file := "# tokens\n" + firstSecret + "\n" + strings.ReplaceAll(form, "X", secondSecret) + "\n"
		_, err := NewTokenSigner(SignerSettings{Secret: []byte(file)})
		s.fails(err, CodeBadRequest, "Secret: line 3 ")
		s.equal(strings.Contains(err.Error(), "second-"), false)
	}

	_, err := NewTokenSigner(SignerSettings{Secret: []byte("#" + firstSecret + "\n")})
	s.fails(err, CodeBadRequest, "no secret")
}

func TestTokensHaveATopicRightsToPresenceAndAPlausibleLifetime(t *testing.T) {
	s := begin(t)
	signer := must(NewTokenSigner(SignerSettings{Secret: []byte(firstSecret)}))

	claims := claimsOf(must(signer.Subscription("alice", "dm:*", TopicRights{})))
	s.equal([]any{claims["topic"], claims["subscribe"], claims["presence"]}, []any{"dm:*", nil, nil})
	s.equal(claimsOf(must(signer.Subscription("alice", "dm:*", TopicRights{Presence: true})))["presence"], true)
	_, err := signer.Subscription("alice", "", TopicRights{})
	s.fails(err, CodeBadRequest, "topic")

	s.equal(claimsOf(must(signer.Connection("alice", Rights{Presence: true})))["presence"], true)
	s.equal(claimsOf(must(signer.Connection("alice", Rights{PresenceIn: []string{"a*"}})))["presence"], []any{"a*"})

	must(signer.Connection("alice", Rights{TTL: 400 * 24 * time.Hour}))
	_, err = signer.Connection("alice", Rights{TTL: 401 * 24 * time.Hour})
	s.fails(err, CodeBadRequest, "400 days")
}

func TestCredentialsWithoutTLSAreRefusedForAPublicAddress(t *testing.T) {
	s := begin(t)
	for _, host := range strings.Fields(publicHosts) {
		_, err := NewService(Settings{APIs: []string{"http://" + host}, Key: hiddenKey})
		s.fails(err, CodeBadRequest, remedy)
		_, err = NewService(Settings{APIs: []string{"http://proxy:hush@" + host}})
		s.fails(err, CodeBadRequest, remedy)

		s.serviceWith(Settings{APIs: []string{"https://" + host}, Key: hiddenKey})
		s.serviceAt("http://" + host)
	}
	for _, host := range strings.Fields(privateHosts) {
		s.serviceWith(Settings{APIs: []string{"http://" + host}, Key: hiddenKey})
	}
}

// publicPipe is the closed end of a pipe that poses as a connection to a public address.
type publicPipe struct{ net.Conn }

func (publicPipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(203, 0, 113, 7), Port: 80} }

func TestRequestsAndStreamsWithAKeyUseNoPublicAddressOfAName(t *testing.T) {
	s := begin(t)
	var dials atomic.Int64
	resolved := Settings{APIs: []string{"http://gateways.invalid"}, Key: hiddenKey, Deadline: time.Second}
	resolved.Resolver = zoneOf("203.0.113.7")
	resolved.DialContext = func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		return nil, errors.New("the stub dials nothing")
	}

	byDialer := resolved
	byDialer.Resolver = nil
	byDialer.DialContext = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		return publicPipe{near}, far.Close()
	}

	for _, settings := range []Settings{resolved, byDialer} {
		_, err := s.serviceWith(settings).User(s.ctx, "alice")
		s.fails(err, CodeUnavailable, remedy)
		on := s.server(RegistrySettings{Settings: settings})
		on.Start()
		s.logs(on, remedy)
	}
	s.equal(dials.Load(), int64(0))

	mixed := patient("http://gateways.invalid")
	mixed.Key = hiddenKey
	z := zoneOf("203.0.113.7", s.apis[0])
	mixed.Resolver = z
	mixed.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if strings.HasPrefix(address, "203.") {
			return resolved.DialContext(ctx, network, address)
		}
		return z.dial(ctx, network, address)
	}
	must(z.inOrder(s.serviceWith(mixed)).User(s.ctx, "alice"))
	s.equal(dials.Load(), int64(0))
}

func TestAKeyComesFromTheContentOfItsFileFollowsNoRedirectAndShowsNowhere(t *testing.T) {
	s := begin(t)
	api, _ := s.answeringAPI(307, "")
	settings := patient(api)
	settings.Key = "# chat\n" + hiddenKey + "\n"
	service := s.serviceWith(settings)
	s.equal(service.cluster.endpoints[0].header.Get("Authorization"), "Bearer "+hiddenKey)

	_, err := service.User(s.ctx, "alice")
	s.fails(err, CodeBadRequest, "307")
	on := s.server(RegistrySettings{Settings: settings})
	registration := must(on.Register("alice", newSocket("alice"), RegisterOptions{}))
	s.logs(on, "307")

	signing := SignerSettings{Secret: []byte("hush" + firstSecret)}
	for _, value := range []any{
		settings, RegistrySettings{Settings: settings}, service, on.Registry, registration, on.Status(), err, on.log.String(),
		signing, must(NewTokenSigner(signing)),
	} {
		for _, verb := range []string{"%+v", "%#v", "%s"} {
			s.equal(strings.Contains(fmt.Sprintf(verb, value), "hush"), false)
		}
	}

	settings.Key += hiddenKey
	_, err = NewService(settings)
	s.fails(err, CodeBadRequest, "several keys")
}

func TestThe404OfAProxyIsAnOutageAndNoRefusalOfTheKey(t *testing.T) {
	s := begin(t)
	api, _ := s.answeringAPI(404, "no route")
	on := s.server(RegistrySettings{Settings: patient(api)})
	s.equal(must(on.Register("alice", newSocket("alice"), RegisterOptions{})).MayServe(s.ctx), true)
}
