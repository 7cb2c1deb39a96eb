// Tokens for clients, as JWTs.

package switchboard

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	_ "crypto/sha512" // SHA-384, for ES384
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"time"
)

const (
	// secretBytesMin is the length of the shortest secret that a gateway accepts.
	secretBytesMin = 32
	// ttlMax is the longest lifetime that a gateway accepts.
	ttlMax = 400 * 24 * time.Hour

	defaultConnectionTTL   = time.Hour
	defaultSubscriptionTTL = 5 * time.Minute
)

// SignerSettings have exactly one of Secret and PrivateKey.
type SignerSettings struct {
	// Secret is that of the gateways or of the App. Text with a line break is the content of a
	// secret file, whose first secret signs.
	Secret []byte
	// PrivateKey is an RSA, P-256, P-384 or Ed25519 key in PEM.
	PrivateKey []byte
	// KeyID is the kid of the key in a key set.
	KeyID    string
	App      string
	Audience string
	Issuer   string
}

// Rights are the claims of a token with which a user connects.
type Rights struct {
	// TTL is the lifetime of the token: 1 hour by default, and at most 400 days.
	TTL time.Duration `json:"-"`
	// Topics are those with which the connection starts.
	Topics []string `json:"topics,omitempty"`
	// Subscribe has patterns of topics to which the client can subscribe.
	Subscribe []string `json:"subscribe,omitempty"`
	// Publish has patterns of topics to which the client can publish.
	Publish []string `json:"publish,omitempty"`
	// Follow has patterns of users whom the client can follow.
	Follow []string `json:"follow,omitempty"`
	// Presence lets the client see the presence of all its topics, and set a status.
	Presence bool `json:"-"`
	// PresenceIn gives that right only for the topics that match these patterns.
	PresenceIn []string `json:"-"`
	Device     string   `json:"device,omitempty"`
	// Meta is shown in lookups. Its JSON form is an object.
	Meta   any    `json:"meta,omitempty"`
	Policy Policy `json:"policy,omitempty"`
	Per    Scope  `json:"per,omitempty"`
	// Handover is "wait" or "immediate".
	Handover string `json:"handover,omitempty"`
	Max      uint32 `json:"max,omitempty"`
}

// TopicRights are the claims of a token for one topic.
type TopicRights struct {
	// TTL is the lifetime of the token: 5 minutes by default, and at most 400 days.
	TTL time.Duration
	// Presence lets the client see the presence of the topic.
	Presence bool
}

// TokenSigner issues tokens. It needs no connection to the cluster.
type TokenSigner struct {
	header string
	claims claims
	sign   signFunc
}

type signFunc func(text []byte) ([]byte, error)

type claims struct {
	Subject  string  `json:"sub"`
	IssuedAt float64 `json:"iat"`
	Expires  int64   `json:"exp"`
	App      string  `json:"app,omitempty"`
	Audience string  `json:"aud,omitempty"`
	Issuer   string  `json:"iss,omitempty"`
	Topic    string  `json:"topic,omitempty"`
	// PresenceClaim is true, patterns, or nil.
	PresenceClaim any `json:"presence,omitempty"`
	Rights
}

// NewTokenSigner checks the settings, and reads the key.
func NewTokenSigner(settings SignerSettings) (*TokenSigner, error) {
	algorithm, sign, failure := signerOf(settings)
	if failure != nil {
		return nil, failure
	}

	header := map[string]string{"alg": algorithm, "typ": "JWT"}
	if settings.KeyID != "" {
		header["kid"] = settings.KeyID
	}
	return &TokenSigner{
		header: base64.RawURLEncoding.EncodeToString(mustMarshal(header)),
		claims: claims{App: settings.App, Audience: settings.Audience, Issuer: settings.Issuer},
		sign:   sign,
	}, nil
}

// Connection returns a token with which a user connects.
func (s *TokenSigner) Connection(user string, rights Rights) (string, error) {
	return s.token(user, "", rights)
}

// Subscription returns a token with which a connected user subscribes to exactly this topic. It
// opens no connection.
func (s *TokenSigner) Subscription(user, topic string, rights TopicRights) (string, error) {
	// Without this claim, the token would open a connection.
	if topic == "" {
		return "", errorf(CodeBadRequest, "topic: empty")
	}
	return s.token(user, topic, Rights{TTL: orDefault(rights.TTL, defaultSubscriptionTTL), Presence: rights.Presence})
}

func (s *TokenSigner) token(user, topic string, rights Rights) (string, error) {
	if failure := checkName("user", user, userBytesMax); failure != nil {
		return "", failure
	}
	if rights.TTL > ttlMax {
		return "", errorf(CodeBadRequest, "TTL: gateways accept at most 400 days; choose a shorter lifetime")
	}
	if rights.Presence && rights.PresenceIn != nil {
		return "", errorf(CodeBadRequest, "Presence, PresenceIn: set at most one of them")
	}

	now := time.Now()
	all := s.claims
	all.Subject = user
	all.Rights = rights
	all.Topic = topic
	if rights.Presence {
		all.PresenceClaim = true
	} else if len(rights.PresenceIn) > 0 {
		all.PresenceClaim = rights.PresenceIn
	}
	// Without iat, a gateway refuses every token of a user who was once logged out.
	all.IssuedAt = float64(now.UnixMilli()) / 1000
	all.Expires = now.Add(orDefault(rights.TTL, defaultConnectionTTL)).Add(time.Second - 1).Unix()

	payload, err := marshal(all)
	if err != nil {
		return "", errorf(CodeBadRequest, "Meta: %v", err)
	}

	signed := s.header + "." + base64.RawURLEncoding.EncodeToString(payload)
	signature, err := s.sign([]byte(signed))
	if err != nil {
		return "", err
	}
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature), nil
}

// EscapePattern returns the pattern that matches exactly this text. Use it for every name that goes
// into a pattern.
func EscapePattern(text string) (string, error) {
	if strings.Contains(text, "{user}") {
		return "", errorf(CodeBadRequest, "no pattern matches the text {user} itself")
	}
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`).Replace(text), nil
}

func signerOf(settings SignerSettings) (algorithm string, _ signFunc, _ *Error) {
	if (len(settings.Secret) == 0) == (len(settings.PrivateKey) == 0) {
		return "", nil, errorf(CodeBadRequest, "Secret, PrivateKey: exactly one of them is needed")
	}

	if len(settings.Secret) > 0 {
		secrets, failure := secretsIn("Secret", string(settings.Secret), secretBytesMin)
		if failure != nil {
			return "", nil, failure
		}
		return "HS256", hmacSigner([]byte(secrets[0])), nil
	}

	switch key := parsePrivateKey(settings.PrivateKey).(type) {
	case *rsa.PrivateKey:
		return "RS256", func(text []byte) ([]byte, error) {
			return rsa.SignPKCS1v15(rand.Reader, key, crypto.SHA256, digest(crypto.SHA256, text))
		}, nil
	case ed25519.PrivateKey:
		return "EdDSA", func(text []byte) ([]byte, error) { return ed25519.Sign(key, text), nil }, nil
	case *ecdsa.PrivateKey:
		if key.Params().Name == "P-256" {
			return "ES256", ecdsaSigner(key, crypto.SHA256), nil
		} else if key.Params().Name == "P-384" {
			return "ES384", ecdsaSigner(key, crypto.SHA384), nil
		}
	}
	return "", nil, errorf(CodeBadRequest, "PrivateKey: not an RSA, P-256, P-384 or Ed25519 key in PEM")
}

// parsePrivateKey returns the first key of a file, which may begin with the parameters of a curve.
func parsePrivateKey(text []byte) any {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
			return key
		}
		if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
			return key
		}
		if key, err := x509.ParseECPrivateKey(block.Bytes); err == nil {
			return key
		}
	}
	return nil
}

func hmacSigner(secret []byte) signFunc {
	return func(text []byte) ([]byte, error) {
		mac := hmac.New(sha256.New, secret)
		mac.Write(text)
		return mac.Sum(nil), nil
	}
}

// ecdsaSigner writes both numbers of a signature with the length of the curve, as JWS requires.
func ecdsaSigner(key *ecdsa.PrivateKey, hash crypto.Hash) signFunc {
	return func(text []byte) ([]byte, error) {
		r, s, err := ecdsa.Sign(rand.Reader, key, digest(hash, text))
		if err != nil {
			return nil, err
		}

		size := key.Params().BitSize / 8
		return append(r.FillBytes(make([]byte, size)), s.FillBytes(make([]byte, size))...), nil
	}
}

func digest(hash crypto.Hash, text []byte) []byte {
	state := hash.New()
	state.Write(text)
	return state.Sum(nil)
}
