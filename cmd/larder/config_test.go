package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/larder-db/larder/server/config"
)

func TestConfigCheck(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	for _, test := range []struct {
		text, want string
		valid      bool
	}{
		{"port 7000", "The configuration is valid.", true},
		{"\nappendfsync everysec", "line 2: appendfsync: with everysec, a power failure can lose acknowledged writes", true},
		{"maxmemroy 1gb", "Did you mean maxmemory?", false},
		{"cluster_enabled yes", "Did you mean cluster-enabled?", false},
		{"--prot 7000", "Did you mean port?", false},
		{"frobnicate 1", "wrong number of arguments\n", false},
		{"user app on +gett", "user app", false},
		{"aclfile users.acl", filepath.Join(dir, "users.acl"), false},
		{"tls-port 7001\ntls-cert-file node.crt\ntls-key-file node.key", filepath.Join(dir, "node."), false},
		{"cluster-join 127.0.0.1:7001", "needs cluster-secret", false},
		{"shards 2", "needs cluster-enabled yes", false},
		{"port 0", "not listen anywhere", false},
		{"sentinel-port 26379\ncluster-enabled yes", "sentinel-port requires cluster-enabled no", false},
		{"tls-primary-port 6381", "tls-primary-port requires tls-port", false},
		{"sentinel-port 7000\nprimary-port 7000", "primary-port must differ from sentinel-port", false},
	} {
		var out strings.Builder
		err := checkConfig(config.Options{Args: []string{"-", "--dir", dir}, Stdin: strings.NewReader(test.text)}, &out)
		if got := fmt.Sprint(out.String(), err); (err == nil) != test.valid || !strings.Contains(got, test.want) {
			t.Errorf("%q: got %q, want %q and valid = %t", test.text, got, test.want, test.valid)
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the check has created the data directory")
	}
}

func TestConfigCheckTakesDirectives(t *testing.T) {
	var c commands
	k, err := parser(&c)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]string{{"a.conf", "--port", "1"}, {"--port", "1"}} {
		if _, err := k.Parse(append([]string{"config", "check"}, want...)); err != nil || !slices.Equal(c.Config.Check.Args, want) {
			t.Errorf("got %q and %v, want %q", c.Config.Check.Args, err, want)
		}
	}
}

func TestHelpCommand(t *testing.T) {
	for line, want := range map[string]string{"help": "Usage: larder <command>", "help cluster status": "Usage: larder cluster status"} {
		var out strings.Builder
		status := -1
		k, err := parser(&commands{}, kong.Writers(&out, &out), kong.Exit(func(s int) { status = s }))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = k.Parse(withHelpFlag(strings.Fields(line))) // parsing continues, because Exit returns
		if status != 0 || !strings.HasPrefix(out.String(), want) {
			t.Errorf("larder %s exits with %d and prints %.100q, want 0 and %q", line, status, out.String(), want)
		}
	}
}
