package tokens

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json" // unlike encoding/json, it is case-sensitive and rejects duplicate members
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/larder-db/larder/server/config"
)

const (
	// UserPrefix begins the name of every user that a token can select, so that an issuer cannot select other users.
	UserPrefix = "jwt:"
	// MaxBytes limits the size of a token. It equals the limit on any argument before a login.
	MaxBytes = 16 << 10
	// Leeway is the allowed difference between the clocks of the issuer and this node.
	Leeway = time.Minute
)

var algorithms = []jose.SignatureAlgorithm{jose.RS256, jose.ES256, jose.EdDSA}

// loginTypes lists the accepted values of the header typ, in lower case and without "application/". Other types mark
// tokens for other purposes, such as logout+jwt.
var loginTypes = []string{"jwt", "at+jwt", "jose"}

// Reasons why a token is rejected. The errors of go-jose are not passed on, because some quote the token.
var (
	errDisabled    = errors.New("tokens are not configured")
	errTooLarge    = fmt.Errorf("the token has more than %d bytes", MaxBytes)
	errMalformed   = errors.New("the token is malformed: expected a signed JWT in compact form")
	errAlgorithm   = errors.New("the token's algorithm is not RS256, ES256 or EdDSA")
	errExtension   = errors.New("the token's header has an unsupported extension")
	errType        = errors.New("the token's typ is not JWT, at+jwt or JOSE")
	errNoKeys      = errors.New("jwt-keys has not been loaded yet")
	errUnknownKey  = errors.New("jwt-keys has no key with the token's kid and algorithm")
	errSignature   = errors.New("the token's signature is invalid")
	errClaims      = errors.New("the token's claims are malformed")
	errIssuer      = errors.New("the token's iss differs from jwt-issuer")
	errAudience    = errors.New("the token's aud lacks jwt-audience")
	errNoExpiry    = errors.New("the token has no exp")
	errExpired     = errors.New("the token has expired")
	errNotYetValid = errors.New("the token's nbf or iat is in the future")
	errUserClaim   = errors.New("the claim that jwt-user-claim names is missing, empty or not a valid string")
	errStopping    = errors.New("the server is stopping")
)

// IsToken reports whether a password begins like a JWT: with an encoded JSON object that names an algorithm, and a dot.
// It also accepts damaged tokens, so that those are not tried as passwords. It is cheap enough for an event loop.
func IsToken(password []byte) bool {
	header, _, found := bytes.Cut(bytes.TrimSpace(password[:min(len(password), MaxBytes)]), []byte("."))
	if !found {
		return false
	}
	text, err := base64.RawURLEncoding.AppendDecode(nil, bytes.TrimRight(header, "="))
	return err == nil && bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) && bytes.Contains(text, []byte(`"alg"`))
}

// Identity is the result of verifying a token.
type Identity struct {
	User    string    // the name of an ACL user, which need not exist
	Expires time.Time // when the login ends
}

// Verify checks a token and returns whom it identifies. After an error, Identity.User is UserPrefix, followed by the
// claim if the signature was valid. Verify must not run on an event loop: besides the cost of the signature, it waits
// for the first attempt to load the keys.
func (v *Verifier) Verify(token string) (Identity, error) {
	unknown := Identity{User: UserPrefix}
	signed, err := parse(token)
	if err != nil {
		return unknown, err
	}
	select {
	case <-v.attempted:
	case <-v.ctx.Done():
		return unknown, errStopping
	}
	s := v.state.Load()
	if !s.settings.Enabled() {
		return unknown, errDisabled
	}
	payload, err := s.keys.verify(signed)
	if err != nil {
		v.requestReload() // the issuer may have a new key
		return unknown, err
	}
	return checkClaims(payload, s.settings, v.clock())
}

// parse decodes a token and checks its header. It ignores surrounding white space, such as the end of a file's line.
func parse(token string) (*jose.JSONWebSignature, error) {
	if len(token) > MaxBytes {
		return nil, errTooLarge
	}
	if token = strings.TrimSpace(token); strings.ContainsAny(token, "\r\n") { // the base64 decoder would skip them
		return nil, errMalformed
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if _, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, errAlgorithm
	} else if err != nil {
		return nil, errMalformed
	}
	extra := signed.Signatures[0].Header.ExtraHeaders
	if extra["crit"] != nil || extra["b64"] != nil {
		return nil, errExtension
	}
	if value, ok := extra[jose.HeaderType]; ok {
		name, _ := value.(string)
		if !slices.Contains(loginTypes, strings.TrimPrefix(strings.ToLower(name), "application/")) {
			return nil, errType
		}
	}
	return signed, nil
}

// checkClaims checks the payload of a token whose signature is valid.
func checkClaims(payload []byte, j config.JWT, now time.Time) (Identity, error) {
	var claims jwt.Claims
	var all map[string]any
	if !utf8.Valid(payload) || json.Unmarshal(payload, &claims) != nil || json.Unmarshal(payload, &all) != nil {
		return Identity{User: UserPrefix}, errClaims
	}
	name, _ := all[j.UserClaim].(string)
	id := Identity{User: UserPrefix + name, Expires: claims.Expiry.Time().Add(Leeway)}
	switch latest := now.Add(Leeway); {
	case claims.Issuer != j.Issuer:
		return id, errIssuer
	case !claims.Audience.Contains(j.Audience):
		return id, errAudience
	case claims.Expiry == nil:
		return id, errNoExpiry
	case !now.Before(id.Expires):
		return id, errExpired
	case claims.NotBefore.Time().After(latest) || claims.IssuedAt.Time().After(latest):
		return id, errNotYetValid
	case name == "" || strings.ContainsRune(name, utf8.RuneError): // all unpaired surrogates decode to that rune
		return id, errUserClaim
	}
	return id, nil
}
