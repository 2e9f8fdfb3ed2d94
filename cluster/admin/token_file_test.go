package admin

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestRemoteAddressMatchesNoListener(t *testing.T) {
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
	a := Access{File: &TokenFile{token: "right"}, Default: func(*http.Request, bool) *Refusal { return refusal }}
	for header, want := range map[string]*Refusal{"Bearer right": nil, "Bearer wrong": refusal} {
		r := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:7379/v1/status", nil)
		r.Header.Set("Authorization", header)
		got, remaining := a.authorize(r, false), r.Header.Get("Authorization")
		if got != want || (remaining == "") != (want != nil) {
			t.Errorf("%s: %v, with the header %q", header, got, remaining)
		}
	}
}
