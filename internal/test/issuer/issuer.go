// Package issuer signs JSON Web Tokens for tests, and serves its key set on loopback. It uses only the standard library,
// so it shares no mistakes with the code under test, and can sign invalid tokens.
package issuer

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

// The values of iss and aud in Claims.
const (
	Name     = "https://issuer.invalid"
	Audience = "larder"
)

// Object is a JSON object.
type Object map[string]any

// With returns a copy of o in which a member has a new value, or is missing if the value is nil.
func (o Object) With(name string, value any) Object {
	c := maps.Clone(o)
	if c[name] = value; value == nil {
		delete(c, name)
	}
	return c
}

// String returns the object as JSON.
func (o Object) String() string { return string(must(json.Marshal(o))) }

// Claims returns the claims of a valid token.
func Claims(subject string, expires time.Time) Object {
	return Object{"iss": Name, "aud": []string{Audience}, "sub": subject, "exp": expires.Unix()}
}

// Key is a private key.
type Key struct {
	Header Object // of its tokens
	JWK    Object // the public key
	sign   func(input []byte) []byte
}

// NewKey generates a key for RS256, ES256 or EdDSA.
func NewKey(algorithm, id string) Key {
	k := Key{Header: Object{"alg": algorithm, "kid": id}}
	digest := func(input []byte) []byte { sum := sha256.Sum256(input); return sum[:] }
	switch algorithm {
	case "RS256":
		private := must(rsa.GenerateKey(rand.Reader, 2048))
		k.JWK = Object{"kty": "RSA", "n": Encode(private.N.Bytes()), "e": "AQAB"}
		k.sign = func(input []byte) []byte { return must(rsa.SignPKCS1v15(nil, private, crypto.SHA256, digest(input))) }
	case "ES256":
		private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		point := must(private.PublicKey.Bytes())
		k.JWK = Object{"kty": "EC", "crv": "P-256", "x": Encode(point[1:33]), "y": Encode(point[33:])}
		k.sign = func(input []byte) []byte {
			r, s, err := ecdsa.Sign(rand.Reader, private, digest(input))
			return append(must(r, err).FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)
		}
	case "EdDSA":
		public, private, err := ed25519.GenerateKey(nil)
		k.JWK = Object{"kty": "OKP", "crv": "Ed25519", "x": Encode(must(public, err))}
		k.sign = func(input []byte) []byte { return ed25519.Sign(private, input) }
	default:
		panic("issuer: unknown algorithm " + algorithm)
	}
	k.JWK["kid"] = id
	return k
}

// Sign returns a token with the given claims.
func (k Key) Sign(claims Object) string { return k.SignText(k.Header.String(), claims.String()) }

// SignText returns a token with any header and payload.
func (k Key) SignText(header, payload string) string {
	input := Encode([]byte(header)) + "." + Encode([]byte(payload))
	return input + "." + Encode(k.sign([]byte(input)))
}

// Encode returns b in base64url without padding.
func Encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// KeySet returns a JSON Web Key Set.
func KeySet(keys ...Object) string { return Object{"keys": keys}.String() }

// WriteFile atomically replaces the file at path, and returns path.
func WriteFile(t testing.TB, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
	return path
}

// Server is an HTTPS server for a key set.
type Server struct {
	URL, CAFile string
	Requests    atomic.Int64
	handler     atomic.Pointer[http.HandlerFunc]
}

// NewServer starts a server that responds with keySet until the test ends.
func NewServer(t testing.TB, keySet string) *Server {
	t.Helper()
	s := &Server{}
	s.Serve(keySet)
	h := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.Requests.Add(1)
		(*s.handler.Load())(w, r)
	}))
	h.Config.ErrorLog = log.New(io.Discard, "", 0)
	h.StartTLS()
	t.Cleanup(h.Close)
	s.URL = h.URL + "/keys"
	s.CAFile = WriteFile(t, filepath.Join(t.TempDir(), "ca.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: h.Certificate().Raw})))
	return s
}

// Serve replaces the body of later responses.
func (s *Server) Serve(keySet string) {
	s.Handle(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, keySet) })
}

// Handle replaces the handler of later requests.
func (s *Server) Handle(h http.HandlerFunc) { s.handler.Store(&h) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
