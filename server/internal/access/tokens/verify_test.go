package tokens

import (
	"crypto/hmac"
	"crypto/sha256"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/issuer"
	"github.com/larder-db/larder/server/config"
)

func settings(keys string) config.JWT {
	return config.JWT{Issuer: issuer.Name, Audience: issuer.Audience, Keys: keys, UserClaim: "sub"}
}

func writeFile(t testing.TB, text string) string {
	return issuer.WriteFile(t, filepath.Join(t.TempDir(), "file"), text)
}

// now is the time at which the tests verify tokens.
var now = time.Unix(1_800_000_000, 0)

func open(t testing.TB, j config.JWT) *Verifier {
	t.Helper()
	v, err := Open(j, func() time.Time { return now }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Close)
	return v
}

func TestOnlyValidTokensAreAccepted(t *testing.T) {
	rsa, ec, ed := issuer.NewKey("RS256", "rsa"), issuer.NewKey("ES256", "ec"), issuer.NewKey("EdDSA", "ed")
	stranger := issuer.NewKey("ES256", "ec")
	elsewhere := issuer.NewServer(t, issuer.KeySet(stranger.JWK))
	v := open(t, settings(writeFile(t, issuer.KeySet(rsa.JWK, ec.JWK, ed.JWK))))
	claims := issuer.Claims("web", now.Add(time.Hour))
	valid := ec.Sign(claims)
	parts := strings.Split(valid, ".")
	withClaim := func(name string, value any) string { return ec.Sign(claims.With(name, value)) }
	withHeader := func(k issuer.Key, name string, value any) string {
		return k.SignText(k.Header.With(name, value).String(), claims.String())
	}
	withPayload := func(old, new string) string {
		return ec.SignText(ec.Header.String(), strings.Replace(claims.String(), old, new, 1))
	}
	input := issuer.Encode([]byte(`{"alg":"HS256","kid":"rsa"}`)) + "." + parts[1]
	mac := hmac.New(sha256.New, []byte(rsa.JWK.String()))
	mac.Write([]byte(input))

	for _, c := range []struct {
		name, token string
		want        error
	}{
		{"RS256", rsa.Sign(claims), nil},
		{"ES256", valid, nil},
		{"EdDSA", ed.Sign(claims), nil},
		{"a line of a file", valid + "\r\n", nil},
		{"no kid", withHeader(ec, "kid", nil), nil},
		{"typ JWT", withHeader(ec, "typ", "JWT"), nil},
		{"typ of an access token", withHeader(ec, "typ", "application/at+JWT"), nil},
		{"aud as a string", withClaim("aud", issuer.Audience), nil},
		{"several audiences", withClaim("aud", []string{"other", issuer.Audience}), nil},
		{"exp within the leeway", withClaim("exp", now.Unix()-59), nil},
		{"nbf within the leeway", withClaim("nbf", now.Unix()+60), nil},
		{"nearly the largest size", withClaim("padding", strings.Repeat("x", 12000)), nil},

		{"another key with the same kid", stranger.Sign(claims), errSignature},
		{"another key in the header", withHeader(stranger, "jwk", stranger.JWK), errSignature},
		{"a key URL in the header", withHeader(stranger, "jku", elsewhere.URL), errSignature},
		{"a certificate URL in the header", withHeader(stranger, "x5u", elsewhere.URL), errSignature},
		{"changed claims", parts[0] + "." + issuer.Encode([]byte(claims.With("sub", "admin").String())) + "." + parts[2], errSignature},
		{"no signature", parts[0] + "." + parts[1] + ".", errSignature},
		{"a signature of zeros", parts[0] + "." + parts[1] + "." + issuer.Encode(make([]byte, 64)), errSignature},
		{"unknown kid", withHeader(ec, "kid", "../other"), errUnknownKey},
		{"the kid of another algorithm", withHeader(ec, "kid", "rsa"), errUnknownKey},
		{"alg none", issuer.Encode([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".", errAlgorithm},
		{"the public key as an HMAC secret", input + "." + issuer.Encode(mac.Sum(nil)), errAlgorithm},
		{"alg PS256", withHeader(rsa, "alg", "PS256"), errAlgorithm},
		{"alg in lower case", withHeader(ec, "alg", "es256"), errAlgorithm},
		{"crit", withHeader(ec, "crit", []string{"exp"}), errExtension},
		{"b64", withHeader(ec, "b64", true), errExtension},
		{"typ of a logout token", withHeader(ec, "typ", "logout+jwt"), errType},
		{"another issuer", withClaim("iss", issuer.Name+"/"), errIssuer},
		{"no iss", withClaim("iss", nil), errIssuer},
		{"iss in upper case", withPayload(`"iss"`, `"ISS"`), errIssuer},
		{"another audience", withClaim("aud", "other"), errAudience},
		{"no aud", withClaim("aud", nil), errAudience},
		{"no exp", withClaim("exp", nil), errNoExpiry},
		{"past exp", withClaim("exp", now.Unix()-60), errExpired},
		{"exp as a string", withClaim("exp", "never"), errClaims},
		{"exp that overflows", withClaim("exp", 1e300), errClaims},
		{"future nbf", withClaim("nbf", now.Unix()+61), errNotYetValid},
		{"future iat", withClaim("iat", now.Unix()+61), errNotYetValid},
		{"no sub", withClaim("sub", nil), errUserClaim},
		{"empty sub", withClaim("sub", ""), errUserClaim},
		{"an unpaired surrogate in sub", withPayload("web", `\ud800`), errUserClaim},
		{"invalid UTF-8", withPayload("web", "\xff"), errClaims},
		{"sub twice", withPayload(`"sub"`, `"sub":"admin","sub"`), errClaims},
		{"a nested token", ec.SignText(ec.Header.With("cty", "JWT").String(), valid), errClaims},
		{"truncated", parts[0] + "." + parts[1], errMalformed},
		{"five parts", valid + ".e30.e30", errMalformed},
		{"a line break inside", parts[0] + ".\n" + parts[1] + "." + parts[2], errMalformed},
		{"too large", withClaim("padding", strings.Repeat("x", MaxBytes)), errTooLarge},
	} {
		id, err := v.Verify(c.token)
		if err != c.want || err == nil && id.User != "jwt:web" || !IsToken([]byte(c.token)) {
			t.Errorf("%s: got %+v, %v, IsToken %t; want %v", c.name, id, err, IsToken([]byte(c.token)), c.want)
		}
	}
	if id, _ := v.Verify(valid); !id.Expires.Equal(now.Add(time.Hour + time.Minute)) {
		t.Errorf("the login expires at %v, want a minute after exp", id.Expires)
	}
	if id, _ := v.Verify(stranger.Sign(claims)); id.User != UserPrefix {
		t.Errorf("an unverified claim is reported: %q", id.User)
	}
	if n := elsewhere.Requests.Load(); n != 0 {
		t.Errorf("a URL in a token was requested %d times", n)
	}
}

func TestUserClaimSelectsTheUser(t *testing.T) {
	k := issuer.NewKey("EdDSA", "k")
	j := settings(writeFile(t, issuer.KeySet(k.JWK)))
	j.UserClaim = "client_id"
	v, claims := open(t, j), issuer.Claims("web", now)
	if id, err := v.Verify(k.Sign(claims.With("client_id", "default"))); err != nil || id.User != "jwt:default" {
		t.Errorf("got %+v, %v; want jwt:default", id, err)
	}
	for _, value := range []any{nil, 7, []string{"a"}} {
		if _, err := v.Verify(k.Sign(claims.With("client_id", value))); err != errUserClaim {
			t.Errorf("client_id %v: got %v, want %v", value, err, errUserClaim)
		}
	}
}

func TestOrdinaryPasswordsAreNotTokens(t *testing.T) {
	for _, password := range []string{"", "secret", "a.b.c", "..", "eyJ.is.here", "e30.e30.e30", strings.Repeat("A", 1<<20) + ".."} {
		if IsToken([]byte(password)) {
			t.Errorf("%.20q counts as a token", password)
		}
	}
}

// FuzzVerify checks that no input causes a panic, or is accepted for another user than the signed one.
func FuzzVerify(f *testing.F) {
	k := issuer.NewKey("EdDSA", "k")
	v := open(f, settings(writeFile(f, issuer.KeySet(k.JWK))))
	f.Add(k.Sign(issuer.Claims("web", now)))
	f.Add(issuer.KeySet(k.JWK))
	f.Fuzz(func(t *testing.T, input string) {
		IsToken([]byte(input))
		_, _ = parseKeySet([]byte(input))
		if id, err := v.Verify(input); err == nil && id.User != "jwt:web" {
			t.Errorf("accepted as %q", id.User)
		}
	})
}
