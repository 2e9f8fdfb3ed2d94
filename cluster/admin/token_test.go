package admin

import (
	"net"
	"net/http"
	"net/http/httptest"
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
		client := &Client{Address: address, HTTP: s.Client()}
		if _, err := client.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s: %v", c.listens, err)
		}
		if got := strings.Join(sent, ""); got != c.want {
			t.Errorf("%s: the client sent %q", c.listens, sent)
		}
	}
}
