package server

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
)

// TestAdminAPIChecksUserPermissions checks that the admin API authorizes status, metadata and changes by ACL permissions, both for
// console logins and for HTTP basic authentication.
func TestAdminAPIChecksUserPermissions(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "admin-token t")
	c := ts.dial()
	c.Must("ACL SETUSER default -config", "+OK\r\n")
	c.Must("ACL SETUSER viewer on >pw +cluster", "+OK\r\n")
	c.Must("ACL SETUSER operator on >pw +@admin +@dangerous +cluster", "+OK\r\n")
	c.Must("ACL SETUSER reader on >pw ~* +get", "+OK\r\n")
	c.Must("ACL SETUSER default -acl", "+OK\r\n")
	api := newBrowser(t, b.port)
	for _, x := range []struct {
		user                     string
		status, metadata, change int
	}{
		{"viewer", http.StatusOK, http.StatusForbidden, http.StatusForbidden},
		{"reader", http.StatusForbidden, http.StatusForbidden, http.StatusForbidden},
		{"operator", http.StatusOK, http.StatusOK, http.StatusOK},
	} {
		b.logIn(x.user, "pw")
		b.wants(x.status, "", "GET", "/v1/status", "")
		b.wants(x.status, "", "GET", "/v1/status", "", "Authorization", "Basic cHJveHk6cHc=") // a proxy's credentials
		b.wants(x.metadata, "", "GET", "/v1/document", "")
		b.wants(x.change, "", "POST", "/v1/rebalance", "")
		r, err := http.NewRequest("GET", fmt.Sprintf("http://127.0.0.1:%d/v1/status", b.port), http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth(x.user, "pw")
		basic := []string{"Authorization", r.Header.Get("Authorization"), "Larder-Console", "", "Sec-Fetch-Site", ""}
		api.wants(x.status, "", "GET", "/v1/status", "", basic...)
		api.wants(x.change, "", "POST", "/v1/rebalance", "", basic...)
		api.wants(http.StatusForbidden, "browsers", "GET", "/v1/status", "", basic[:4]...)
	}
	tool := &admin.Client{Address: fmt.Sprint("127.0.0.1:", b.port), User: "viewer", Password: "pw", HTTP: api.http}
	if r, err := tool.Status(t.Context()); err != nil || len(r.Nodes) != 1 {
		t.Errorf("as a user: %+v %v", r, err)
	}
	if _, err := tool.Metadata(t.Context()); err == nil || !strings.Contains(err.Error(), "@dangerous") {
		t.Errorf("reading the metadata: got %v, want an error that names @dangerous", err)
	}
	api.wants(http.StatusUnauthorized, "admin-token", "GET", "/v1/status", "", "Larder-Console", "")
	api.wants(http.StatusOK, "", "GET", "/v1/status", "", "Larder-Console", "", "Authorization", "Bearer t")
	api.wants(http.StatusUnauthorized, "WRONGPASS", "GET", "/v1/status", "", "Authorization", "Basic dmlld2VyOm5v", "Larder-Console", "", "Sec-Fetch-Site", "")
}

// TestAdminCallsWithoutCredentials checks that admin API calls without credentials have the default user's permissions, like client
// connections. A client that can read the token file in the data directory needs no password.
func TestAdminCallsWithoutCredentials(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "requirepass secret")
	anonymous := []string{"Larder-Console", "", "Sec-Fetch-Site", ""}
	for _, path := range []string{"/v1/status", "/v1/document", "/v1/shards/1/snapshot", "/openapi.json"} {
		b.wants(http.StatusUnauthorized, "the default user has a password", "GET", path, "", anonymous...)
	}
	b.wants(http.StatusUnauthorized, "the default user has a password", "POST", "/v1/rebalance", "", anonymous...)
	b.wants(http.StatusUnauthorized, "the default user has a password", "GET", "/v1/status", "", append(anonymous, "Authorization", "Bearer x")...)

	file := filepath.Join(ts.host.Config.Load().Dir, admin.TokenFileName)
	if about, err := os.Stat(file); err != nil || about.Mode() != 0o600 {
		t.Fatalf("the token's file: %v %v", about, err)
	}
	address := fmt.Sprint("127.0.0.1:", b.port)
	own := &admin.Client{Address: address, HTTP: b.http}
	for range 2 {
		if d, err := own.Metadata(t.Context()); err != nil || len(d.Nodes) != 1 {
			t.Errorf("with the token's file: %+v %v", d, err)
		}
	}
	if err := own.Call(t.Context(), http.MethodPost, "/v1/shards", metadata.AddShards{Count: -1}, nil); err == nil || strings.Contains(err.Error(), "password") {
		t.Errorf("a call with a body: %v", err)
	}
	withPassword := &admin.Client{Address: address, HTTP: b.http, Password: "secret"}
	if _, err := withPassword.Status(t.Context()); err != nil {
		t.Errorf("with the password of default: %v", err)
	}
	withPassword.Password = "other"
	if _, err := withPassword.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Errorf("with a wrong password: %v", err)
	}

	c := ts.dial()
	c.Must("AUTH secret", "+OK\r\n")
	if got := c.Do("CONFIG", "SET", "requirepass", ""); got != "+OK\r\n" {
		t.Fatal(got)
	}
	b.wants(http.StatusOK, "", "GET", "/v1/document", "", anonymous...)
	c.Must("ACL SETUSER default -@dangerous +cluster|nodes", "+OK\r\n")
	b.wants(http.StatusOK, "", "GET", "/v1/status", "", anonymous...)
	b.wants(http.StatusForbidden, "@dangerous", "GET", "/v1/document", "", anonymous...)
	b.wants(http.StatusForbidden, "@dangerous", "POST", "/v1/rebalance", "", anonymous...)
	if _, err := own.Metadata(t.Context()); err != nil {
		t.Errorf("with the token file and a restricted default user: %v", err)
	}
}

// TestAdminTrustLoopback checks that admin-trust-loopback yes lets local admin API calls through without a password, but not from
// browsers, and not if admin-token is set.
func TestAdminTrustLoopback(t *testing.T) {
	t.Parallel()
	anonymous := []string{"Larder-Console", "", "Sec-Fetch-Site", ""}
	_, b := startWithConsole(t, "requirepass secret")
	b.wants(http.StatusUnauthorized, "admin-trust-loopback yes", "GET", "/v1/status", "", anonymous...)
	_, b = startWithConsole(t, "requirepass secret", "admin-trust-loopback yes")
	b.wants(http.StatusOK, "", "GET", "/v1/document", "", anonymous...)
	b.wants(http.StatusForbidden, "browsers", "GET", "/v1/status", "", "Larder-Console", "")
	_, b = startWithConsole(t, "admin-token t", "admin-trust-loopback yes")
	b.wants(http.StatusUnauthorized, "admin-token", "GET", "/v1/status", "", anonymous...)
}

// TestProxiedAdminCallsNeedCredentials checks that a server without a password does not take a request through a proxy for a local one.
func TestProxiedAdminCallsNeedCredentials(t *testing.T) {
	t.Parallel()
	_, open := startWithConsole(t, "user ada on >secret ~* &* +@all")
	_, trusting := startWithConsole(t, "admin-trust-loopback yes")
	basic := func(credentials string) string {
		return "Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
	}
	for _, header := range []string{"X-Forwarded-For", "Forwarded", "X-Real-IP"} {
		proxied := []string{"Larder-Console", "", "Sec-Fetch-Site", "", header, "192.0.2.1"}
		open.wants(http.StatusUnauthorized, "proxy", "GET", "/v1/document", "", proxied...)
		open.wants(http.StatusOK, "", "GET", "/v1/document", "", append(proxied, "Authorization", basic("ada:secret"))...)
		trusting.wants(http.StatusOK, "", "GET", "/v1/document", "", proxied...)
		if status, _ := open.call("GET", "/v1/document", "", append(proxied, "Authorization", basic("default:"))...); status == http.StatusOK {
			t.Errorf("with %s, a user without a password was admitted", header)
		}
	}
}
