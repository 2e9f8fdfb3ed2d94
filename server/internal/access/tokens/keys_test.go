package tokens

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/test/issuer"
)

func accepts(v *Verifier, k issuer.Key) bool {
	_, err := v.Verify(k.Sign(issuer.Claims("web", now)))
	return err == nil
}

// sleep advances the simulated time, and waits for the reloads that became due.
func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestUnusableKeysAreSkipped(t *testing.T) {
	k := issuer.NewKey("ES256", "k")
	modulus := func(size int) string { return issuer.Encode(bytes.Repeat([]byte{0xff}, size)) }
	for name, unusable := range map[string]issuer.Object{
		"unknown type":    {"kty": "future"},
		"symmetric":       {"kty": "oct", "k": issuer.Encode(make([]byte, 32))},
		"small RSA":       {"kty": "RSA", "n": modulus(128), "e": "AQAB"},
		"huge RSA":        {"kty": "RSA", "n": modulus(2048), "e": "AQAB"},
		"off the curve":   k.JWK.With("y", k.JWK["x"]),
		"incomplete":      k.JWK.With("y", nil),
		"other algorithm": k.JWK.With("alg", "ECDH-ES"),
		"for encryption":  k.JWK.With("use", "enc"),
		"other operation": k.JWK.With("key_ops", []string{"deriveKey"}),
	} {
		if set, err := parseKeySet([]byte(issuer.KeySet(unusable, k.JWK))); err != nil || len(set.usable) != 1 || set.skipped == nil {
			t.Errorf("%s: got %+v, %v; want one usable and one skipped key", name, set, err)
		}
		if _, err := parseKeySet([]byte(issuer.KeySet(unusable))); err == nil || !strings.Contains(err.Error(), "no usable key: key 1: ") {
			t.Errorf("%s alone: got %v", name, err)
		}
	}
}

func TestFaultyKeysCauseAWarning(t *testing.T) {
	k := issuer.NewKey("ES256", "k")
	forEncryption := k.JWK.With("use", "enc").With("alg", "ECDH-ES")
	for _, c := range []struct {
		key  issuer.Object
		want string // in the warning, or empty for none
	}{
		{k.JWK.With("use", "sig"), ""},
		{k.JWK.With("key_ops", []string{"deriveKey"}), ""},
		{k.JWK.With("use", "sign"), `key 2: its use is \"sign\"`},
		{k.JWK.With("key_ops", []string{"verfy"}), "key 2: its key_ops"},
		{k.JWK.With("alg", "ES265"), "key 2: its alg"},
	} {
		var warnings bytes.Buffer
		log := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
		v, err := Open(settings(writeFile(t, issuer.KeySet(forEncryption, c.key, k.JWK))), time.Now, log)
		if err != nil {
			t.Fatal(err)
		}
		v.Close()
		if got := warnings.String(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got the warnings %q, want %q", c.key, got, c.want)
		}
	}
}

func TestCertificateMembersAreIgnored(t *testing.T) {
	k := issuer.NewKey("ES256", "k")
	for name, value := range map[string]any{"x5c": []string{"MAA="}, "x5u": "://", "x5t": "c2hvcnQ=", "x5t#S256": 7} {
		if v := open(t, settings(writeFile(t, issuer.KeySet(k.JWK.With(name, value))))); !accepts(v, k) {
			t.Errorf("a key with a malformed %s rejects its token", name)
		}
	}
}

func TestKeyFileMayBeInAnyEncoding(t *testing.T) {
	k := issuer.NewKey("EdDSA", "k")
	text := strings.ReplaceAll(issuer.KeySet(k.JWK), ",", ",\r\n  ") + "\r\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
	for _, content := range []string{text, "\xef\xbb\xbf" + text, utf16} {
		if !accepts(open(t, settings(writeFile(t, content))), k) {
			t.Errorf("%.20q: the token is rejected", content)
		}
	}
}

func TestMalformedKeySetsNeverReplaceWorkingKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := issuer.NewKey("EdDSA", "first"), issuer.NewKey("EdDSA", "second")
		j := settings(writeFile(t, issuer.KeySet(first.JWK)))
		v, begun := open(t, j), time.Now()
		for _, c := range []struct{ text, want string }{
			{"", "expected a JSON Web Key Set"},
			{issuer.KeySet(second.JWK)[:40], "expected a JSON Web Key Set"},
			{"-----BEGIN PUBLIC KEY-----\n", "expected a JSON Web Key Set"},
			{`{"issuer":"a","jwks_uri":"b"}`, "found no keys"},
			{`{"keys":[null,1]}`, "no usable key"},
			{issuer.KeySet(slices.Repeat([]issuer.Object{second.JWK}, maxKeys+1)...), "the limit is 100"},
			{issuer.KeySet(second.JWK.With("padding", strings.Repeat("x", maxKeySetBytes))), "more than 1048576 bytes"},
		} {
			issuer.WriteFile(t, j.Keys, c.text)
			sleep(minReloadInterval)
			status := v.Status()
			for _, err := range []error{status.Err, Check(j), v.Configure(j)} {
				if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), j.Keys) {
					t.Errorf("%.30q: got %v, want the path and %q", c.text, err, c.want)
				}
			}
			if !accepts(v, first) || status.Keys != 1 || status.Age != time.Since(begun) {
				t.Errorf("%.30q: the previous keys are not in use: %+v", c.text, status)
			}
		}
		issuer.WriteFile(t, j.Keys, issuer.KeySet(second.JWK))
		sleep(minReloadInterval)
		if status := v.Status(); accepts(v, first) || !accepts(v, second) || status != (Status{Keys: 1}) {
			t.Errorf("the new keys are not in use: %+v", status)
		}
	})
}

func TestKeysRotateAndSurviveAnOutage(t *testing.T) {
	first, second := issuer.NewKey("EdDSA", "first"), issuer.NewKey("EdDSA", "second")
	server := issuer.NewServer(t, issuer.KeySet(first.JWK))
	synctest.Test(t, func(t *testing.T) {
		j := settings(server.URL)
		j.KeysCAFile = server.CAFile
		v := open(t, j)
		want := func(when string, requests int64, k issuer.Key) {
			t.Helper()
			if ok, got := accepts(v, k), server.Requests.Load(); !ok || got != requests {
				t.Fatalf("%s: accepted: %t after %d requests, want %d; %+v", when, ok, got, requests, v.Status())
			}
		}
		want("at startup", 1, first)
		sleep(urlReloadInterval - time.Second)
		want("before five minutes", 1, first)
		sleep(time.Second)
		want("after five minutes", 2, first)

		server.Serve(issuer.KeySet(first.JWK, second.JWK))
		for range 10 {
			if accepts(v, second) {
				t.Fatal("unknown keys caused a request within ten seconds")
			}
			sleep(time.Second)
		}
		want("after an unknown key", 3, second)
		sleep(time.Minute + time.Second)
		accepts(v, issuer.NewKey("EdDSA", "third"))
		synctest.Wait()
		want("immediately after an unknown key", 4, second)

		server.Handle(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
		sleep(urlReloadInterval + 2*minReloadInterval)
		want("during an outage", 7, second)
		if status := v.Status(); status.Err == nil || status.Age <= urlReloadInterval {
			t.Errorf("the outage is not reported: %+v", status)
		}
		server.Serve(issuer.KeySet(second.JWK))
		sleep(minReloadInterval)
		if want("after the outage", 8, second); accepts(v, first) {
			t.Error("a withdrawn key is still in use")
		}
	})
}

func TestKeyServerIsAuthenticatedAndGetsTheCurrentToken(t *testing.T) {
	k := issuer.NewKey("EdDSA", "k")
	server, elsewhere := issuer.NewServer(t, ""), issuer.NewServer(t, issuer.KeySet(k.JWK))
	server.Handle(func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Authorization") {
		case "Bearer current":
			_, _ = io.WriteString(w, issuer.KeySet(k.JWK))
		case "Bearer redirected":
			http.Redirect(w, r, elsewhere.URL, http.StatusFound)
		case "Bearer endless":
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 64<<10))
			}
		default:
			http.Error(w, r.Header.Get("Authorization"), http.StatusUnauthorized)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		j := settings(server.URL + "?key=secret")
		j.KeysCAFile, j.KeysTokenFile = server.CAFile, writeFile(t, "secret\n")
		v := open(t, j) // although the request fails
		for _, c := range []struct{ bearer, want string }{
			{"secret", "status 401"}, {"redirected", "redirects"}, {"endless", "more than"}, {"two secrets", "expected one token"},
		} {
			issuer.WriteFile(t, j.KeysTokenFile, c.bearer)
			sleep(minReloadInterval)
			if err := v.Status().Err; accepts(v, k) || err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %v, want %q and no secret", c.bearer, err, c.want)
			}
		}
		issuer.WriteFile(t, j.KeysTokenFile, "current\r\n")
		if sleep(minReloadInterval); !accepts(v, k) {
			t.Errorf("the new token file is not used: %+v", v.Status())
		}
		requests := server.Requests.Load()
		j.KeysCAFile = ""
		if err := v.Configure(j); err == nil || server.Requests.Load() != requests || elsewhere.Requests.Load() != 0 {
			t.Errorf("an untrusted server or the target of a redirect got a request: %v", err)
		}
	})
}
