package cluster

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestTokenFileIsForItsServer: a program that listens at another address may name the file, and does not get the token.
func TestTokenFileIsForItsServer(t *testing.T) {
	dir := t.TempDir()
	var shown []string
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shown = append(shown, r.Header.Get("Authorization"))
		w.Header().Set(tokenFileHeader, filepath.Join(dir, TokenFileName))
		w.WriteHeader(http.StatusUnauthorized)
	})
	s := httptest.NewServer(h)
	defer s.Close()
	here := s.Listener.Addr().String()
	_, port, err := net.SplitHostPort(here)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ listens, want string }{
		{"127.0.0.1:1", ""},
		{"127.0.0.1:" + port, "Bearer right"},
		{"0.0.0.0:" + port, "Bearer right"},
		{":" + port, "Bearer right"},
	} {
		if _, err := WriteTokenFile(dir, c.listens, "right"); err != nil {
			t.Fatal(err)
		}
		shown = nil
		client := &AdminClient{Address: here, HTTP: s.Client()}
		if _, err := client.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s: %v", c.listens, err)
		}
		if got := strings.Join(shown, ""); got != c.want {
			t.Errorf("%s: shown %q", c.listens, shown)
		}
	}
	if _, ok := sameListener("127.0.0.1:7379", "192.0.2.1:7379"); ok {
		t.Error("another machine is taken for this one")
	}
}

// TestOtherFilesAreNoTokens: whatever a server names, nothing but a token is sent.
func TestOtherFilesAreNoTokens(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, TokenFileName)
	const at = "127.0.0.1:7379"
	if loadToken(path, at) != nil {
		t.Error("there is no file")
	}
	for _, text := range []string{"", "root:x:0", "larder-admin " + at, "larder-admin " + at + " a b", "other " + at + " a"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := loadToken(path, at); got != nil {
			t.Errorf("%q: %+v", text, got)
		}
	}
	if _, err := WriteTokenFile(dir, at, "t"); err != nil {
		t.Fatal(err)
	}
	if got := loadToken(path, at); got == nil || *got != (localToken{at, "t"}) {
		t.Errorf("%+v", got)
	}
	if err := os.Rename(path, path+"2"); err != nil {
		t.Fatal(err)
	}
	if loadToken(path+"2", at) != nil {
		t.Error("a file of another name is read")
	}
}

// TestUnknownTokenHasRightsOfDefault: such a call is recorded as one of the user default, and not as one with a token.
func TestUnknownTokenHasRightsOfDefault(t *testing.T) {
	refusal := &Refusal{http.StatusForbidden, "no"}
	a := Access{File: &TokenFile{token: "right"}, Default: func(bool) *Refusal { return refusal }}
	for shown, want := range map[string]*Refusal{"Bearer right": nil, "Bearer wrong": refusal} {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7379/v1/status", nil)
		r.Header.Set("Authorization", shown)
		got, left := a.authorize(r), r.Header.Get("Authorization")
		if got != want || (left == "") != (want != nil) {
			t.Errorf("%s: %v, with the header %q", shown, got, left)
		}
	}
}
