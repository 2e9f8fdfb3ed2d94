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

// TestTokenIsSentOnlyToItsServer checks that the client sends the token from a token file only to the address recorded in that file,
// even if another server names the file.
func TestTokenIsSentOnlyToItsServer(t *testing.T) {
	dir := t.TempDir()
	var sent []string
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sent = append(sent, r.Header.Get("Authorization"))
		w.Header().Set(tokenFileHeader, filepath.Join(dir, TokenFileName))
		w.WriteHeader(http.StatusUnauthorized)
	})
	s := httptest.NewServer(h)
	defer s.Close()
	address := s.Listener.Addr().String()
	_, port, err := net.SplitHostPort(address)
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
		sent = nil
		client := &AdminClient{Address: address, HTTP: s.Client()}
		if _, err := client.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s: %v", c.listens, err)
		}
		if got := strings.Join(sent, ""); got != c.want {
			t.Errorf("%s: the client sent %q", c.listens, sent)
		}
	}
	if _, ok := sameListener("127.0.0.1:7379", "192.0.2.1:7379"); ok {
		t.Error("a remote address matches a loopback listener")
	}
}

// TestLoadTokenRejectsOtherFiles checks that only a well-formed file with the expected name is read as a token.
func TestLoadTokenRejectsOtherFiles(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, TokenFileName)
	const at = "127.0.0.1:7379"
	if loadToken(path, at) != nil {
		t.Error("a token was loaded from a missing file")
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
		t.Errorf("wrong token loaded from a valid file: %+v", got)
	}
	if err := os.Rename(path, path+"2"); err != nil {
		t.Fatal(err)
	}
	if loadToken(path+"2", at) != nil {
		t.Error("a token was loaded from a file with another name")
	}
}

// TestUnknownTokenActsAsDefaultUser checks that a request with an unknown token gets the default user's permissions, and loses its
// Authorization header so that it is recorded as that user's.
func TestUnknownTokenActsAsDefaultUser(t *testing.T) {
	refusal := &Refusal{http.StatusForbidden, "no"}
	a := Access{File: &TokenFile{token: "right"}, Default: func(bool) *Refusal { return refusal }}
	for header, want := range map[string]*Refusal{"Bearer right": nil, "Bearer wrong": refusal} {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7379/v1/status", nil)
		r.Header.Set("Authorization", header)
		got, remaining := a.authorize(r), r.Header.Get("Authorization")
		if got != want || (remaining == "") != (want != nil) {
			t.Errorf("%s: %v, with the header %q", header, got, remaining)
		}
	}
}
