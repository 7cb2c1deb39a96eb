// Tokens, keys, apps and TLS, with clusters that the tests start.

package switchboard

import (
	"bufio"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

// run starts a program with only its own variables, and returns its first line with this text.
func (s *scene) run(program *exec.Cmd, text string) string {
	s.Helper()
	errorLog := &logBuffer{}
	program.Stderr = errorLog
	output := must(program.StdoutPipe())
	s.ok(program.Start())
	s.Cleanup(func() {
		// The test may have stopped the program.
		_ = program.Process.Signal(syscall.SIGTERM)
		defer time.AfterFunc(waitLimit, func() { _ = program.Process.Kill() }).Stop()
		_ = program.Wait()
		if s.Failed() {
			s.Logf("log of %s:\n%s", program.Path, errorLog)
		}
	})
	found := make(chan string, 1)
	go func() {
		lines := bufio.NewScanner(output)
		for lines.Scan() && !strings.Contains(lines.Text(), text) {
		}
		found <- lines.Text()
	}()
	return receive(s, found)
}

type gatewayAddresses struct{ API, Clients string }

// ownCluster starts one node and one gateway, with their files below a folder.
func (s *scene) ownCluster(folder string, flags ...string) (gateway gatewayAddresses, node string) {
	s.Helper()
	gateways, node := s.ownGateways(folder, append(flags, "--gateways=1")...)
	return gateways[0], node
}

func (s *scene) ownGateways(folder string, flags ...string) (gateways []gatewayAddresses, node string) {
	s.Helper()
	flags = append([]string{"dev", "--ports=auto", "--directories=1", "--lease=60s"}, flags...)
	var ready struct{ Gateways, Directories []gatewayAddresses }
	program := exec.Command(programPath, flags...)
	program.Env = []string{"TMPDIR=" + folder}
	s.ok(json.Unmarshal([]byte(s.run(program, `"ready":true`)), &ready))
	return ready.Gateways, ready.Directories[0].API
}

func (s *scene) writeFile(content []byte) string {
	path := filepath.Join(s.TempDir(), "file")
	s.ok(os.WriteFile(path, content, 0o600))
	return path
}

func TestAGatewayAcceptsTokensOfEachKindOfKey(t *testing.T) {
	s := begin(t)
	_, edwards, err := ed25519.GenerateKey(rand.Reader)
	s.ok(err)
	secret := []byte(randomHex(20))
	all := []SignerSettings{{Secret: secret}}
	files := []string{}
	for _, key := range []crypto.Signer{
		edwards, must(rsa.GenerateKey(rand.Reader, 2048)),
		must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader)),
	} {
		private := pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}
		public := pem.Block{Type: "PUBLIC KEY", Bytes: must(x509.MarshalPKIXPublicKey(key.Public()))}
		all = append(all, SignerSettings{PrivateKey: pem.EncodeToMemory(&private)})
		files = append(files, s.writeFile(pem.EncodeToMemory(&public)))
	}
	gateway, _ := s.ownCluster(s.TempDir(), "--client-token-hmac-secret-file="+s.writeFile(secret),
		"--client-token-public-key-file="+strings.Join(files, ","), "--client-token-audience=chat")
	service := s.serviceAt("http://" + gateway.API)
	connects := func(token string) bool {
		address := "ws://" + gateway.Clients + "/ws?token=" + token
		socket, _, err := (&websocket.Dialer{}).DialContext(s.ctx, address, nil)
		if err != nil {
			return false
		}
		s.Cleanup(func() { socket.Close() })
		s.ok(socket.SetReadDeadline(time.Now().Add(waitLimit)))
		var first struct{ Type string }
		return socket.ReadJSON(&first) == nil && first.Type == "welcome"
	}
	var signer *TokenSigner
	for _, settings := range all {
		settings.Audience = "chat"
		signer = must(NewTokenSigner(settings))
		user := unique("user")
		token := must(signer.Connection(user, Rights{Device: "web", Meta: map[string]int{"level": 7}}))
		s.eventually("the token connects", func() bool { return connects(token) })
		connection := must(service.User(s.ctx, user)).Connections[0]
		s.equal([]any{connection.Device, string(connection.Meta)}, []any{"web", `{"level":7}`})
	}
	s.equal(connects(must(signer.Connection("late", Rights{TTL: -time.Minute}))), false)

	s.equal(connects(must(signer.Subscription("alice", "room:7", TopicRights{}))), false)

	var app struct{ Secret string }
	created := must(http.Post("http://"+gateway.API+"/v1/apps", "application/json", strings.NewReader(`{"id":"shop"}`)))
	defer created.Body.Close()
	s.ok(json.NewDecoder(created.Body).Decode(&app))
	ofApp := must(NewTokenSigner(SignerSettings{Secret: []byte(app.Secret), App: "shop", Audience: "chat"}))
	s.eventually("the token of an app connects", func() bool { return connects(must(ofApp.Connection("ann", Rights{}))) })

	for word, settings := range map[string]SignerSettings{
		"exactly one": {}, "32": {Secret: []byte("short")}, "PEM": {PrivateKey: secret},
	} {
		_, err := NewTokenSigner(settings)
		s.fails(err, CodeBadRequest, word)
	}
}

func TestASecuredCluster(t *testing.T) {
	s := begin(t)
	folder := s.TempDir()
	gateway, node := s.ownCluster(folder, "--secure", "--batch-ops-max=16")
	data := must(filepath.Glob(filepath.Join(folder, "switchboard-dev-*")))[0]
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(data, "credentials/ca.pem"))))
	settings := patient("https://" + gateway.API)
	settings.Key = string(must(os.ReadFile(filepath.Join(data, "credentials/key"))))
	settings.TLS = &tls.Config{RootCAs: authorities}
	s.streamsKeepTheRightsOfKeys(settings)

	// Only the cluster knows that this key has no app, and so has the lower limit for topics.
	on := s.server(RegistrySettings{Settings: settings})
	long := strings.Repeat("t", 150)
	c := s.connect(on, RegisterOptions{})
	refused := c.StartJoin(long)
	for turn := 0; turn < 40; turn++ {
		c.StartJoin(unique("room"))
	}
	s.ok(c.Join(s.ctx, "last"))
	s.settled(on)
	// On a stalled machine, the join has returned before the refusal.
	if err := refused.Wait(s.ctx); err != nil {
		s.fails(err, CodeBadRequest, "topic")
	}
	s.logs(on, "a join is refused")
	s.deliver(s.serviceWith(settings), ToTopic("last"), Push{Event: "default app"})
	s.gets(c, "default app")

	inApp := settings
	inApp.App = "1"
	tenant := s.connect(s.server(RegistrySettings{Settings: inApp}), RegisterOptions{}, long)
	s.deliver(s.serviceWith(inApp), ToTopic(long), Push{Event: "app"})
	s.gets(tenant, "app")

	wrongKey := settings
	untrusting := settings
	atNode := settings
	wrongKey.Key = "wrong"
	untrusting.TLS = nil
	atNode.APIs = []string{"https://" + node}
	_, err := s.serviceWith(wrongKey).User(s.ctx, "alice")
	s.fails(err, "unauthorized", "")
	for words, mistaken := range map[string]Settings{
		"refuses the key": wrongKey, "certificate": untrusting, "directory node": atNode,
	} {
		s.eventually("the log says "+words, func() bool {
			// On a stalled machine the first round times out, and its line stays the only one.
			on := s.server(RegistrySettings{Settings: mistaken})
			on.Start()
			s.logs(on, "trying again")
			return strings.Contains(on.log.String(), words)
		})
	}
}
