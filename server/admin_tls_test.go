package server

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestAdminAPIAndConsoleOverTLS checks that the admin API over TLS needs both a client certificate and the admin token or a password,
// and accepts no JWT. The console's login cookie must be Secure and HttpOnly.
func TestAdminAPIAndConsoleOverTLS(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	address := fmt.Sprint("127.0.0.1:", port)
	s := startLoginServer(t, fmt.Sprint("tls-admin-port ", port), "admin-token operator", "tls-port 0", "tls-auth-clients yes")
	s.admin.Must("ACL SETUSER jwt:web on +@all", replyOK)
	httpClient := func(c *tls.Config) *http.Client {
		return &http.Client{Transport: &http.Transport{TLSClientConfig: c, DisableKeepAlives: true}, Timeout: servertest.Timeout}
	}
	certified, token := httpClient(s.certificate([]string{"default"})), s.token("web", time.Hour)
	for name, c := range map[string]struct {
		client *admin.Client
		want   string
	}{
		"admin-token":           {&admin.Client{HTTP: certified, Token: "operator"}, ""},
		"password":              {&admin.Client{HTTP: certified, Password: "secret"}, ""},
		"only a certificate":    {&admin.Client{HTTP: certified}, "admin-token is required"},
		"JWT as a bearer token": {&admin.Client{HTTP: certified, Token: token}, "admin-token is required"},
		"JWT as a password":     {&admin.Client{HTTP: certified, User: "jwt:web", Password: token}, "WRONGPASS"},
		"no certificate":        {&admin.Client{HTTP: httpClient(s.ca.Trust(t)), Token: "operator"}, "call the admin API"},
	} {
		c.client.Address, c.client.Secure = address, true
		if _, err := c.client.Status(t.Context()); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}

	request, _ := http.NewRequest("POST", "https://"+address+"/console/api/login", strings.NewReader(`{"user":"default","password":"secret"}`))
	request.Header.Set("Larder-Console", "none")
	request.Header.Set("Origin", "https://"+address)
	response, err := certified.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if cookies := response.Cookies(); len(cookies) != 1 || !cookies[0].Secure || !cookies[0].HttpOnly {
		t.Errorf("got %s with the cookies %v, want a secure one", response.Status, cookies)
	}
}
