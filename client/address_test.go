package client

import (
	"strings"
	"testing"
	"time"
)

func TestAddresses(t *testing.T) {
	for text, want := range map[string]address{
		"larder://a":                                {hosts: []string{"a:6379"}},
		"redis://a:1,b,[::1]:2,[::1]/3":             {hosts: []string{"a:1", "b:6379", "[::1]:2", "[::1]:6379"}, database: 3},
		"valkey://app:s%40c@a":                      {hosts: []string{"a:6379"}, user: "app", password: "s@c"},
		"larder://:secret@a?timeout=20ms&master=m1": {hosts: []string{"a:6379"}, password: "secret", timeout: 20 * time.Millisecond, master: "m1", useSentinel: true},
	} {
		if want.timeout == 0 {
			want.timeout = defaultTimeout
		}
		if want.master == "" {
			want.master = defaultMaster
		}
		got, err := parseAddress(text)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		if strings.Join(got.hosts, " ") != strings.Join(want.hosts, " ") {
			t.Errorf("%s: got the hosts %q, want %q", text, got.hosts, want.hosts)
		}
		got.hosts, want.hosts = nil, nil
		if got.user != want.user || got.password != want.password || got.database != want.database || got.timeout != want.timeout ||
			got.master != want.master || got.useSentinel != want.useSentinel || got.tls != nil {
			t.Errorf("%s: got %+v, want %+v", text, *got, want)
		}
	}
	if got, err := parseAddress("larders://a"); err != nil || got.tls == nil {
		t.Errorf("larders: got %+v, %v", got, err)
	}
}

// The error names the problem, and never contains the password.
func TestInvalidAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"a:6379":                              "missing scheme",
		"http://a":                            `unknown scheme "http"`,
		"larder://":                           "missing host name",
		"larder://u:secret@a,,b":              "missing host name",
		"larder://u:secret@a/x":               `invalid database number "x"`,
		"larder://u:secret@a?timeout=1":       "invalid timeout=1",
		"larder://u:secret@a?retries=1":       `unknown option "retries"`,
		"larder://u:secret@a?ca=x":            "requires a TLS scheme",
		"larders://u:secret@a?ca=/none/such":  "no such file",
		"larder://u:secret%zz@a":              "percent-encoded",
		"larders://u:secret@a?cert=/none/etc": "no such file",
	} {
		_, err := Open(text)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v; want %s", text, err, want)
		}
	}
}
