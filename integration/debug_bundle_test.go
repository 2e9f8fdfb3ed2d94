package integration

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/server/config"
)

// readBundle returns the files of a debug bundle by base name, with the profiles decompressed.
func readBundle(t *testing.T, file string) map[string]string {
	t.Helper()
	must := func(content []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	gunzip := func(content []byte) []byte {
		t.Helper()
		r, err := gzip.NewReader(bytes.NewReader(content))
		must(nil, err)
		return must(io.ReadAll(r))
	}
	files := map[string]string{}
	archive := tar.NewReader(bytes.NewReader(gunzip(must(os.ReadFile(file)))))
	for {
		header, err := archive.Next()
		if err == io.EOF {
			return files
		}
		must(nil, err)
		content := must(io.ReadAll(archive))
		if path.Ext(header.Name) == ".pprof" {
			content = gunzip(content)
		}
		files[path.Base(header.Name)] = string(content)
	}
}

// TestDebugBundleHasNoSecrets gives a server a secret in every place that can hold one, and searches its bundle for them.
func TestDebugBundleHasNoSecrets(t *testing.T) {
	t.Parallel()
	const marker = "xyzzy" // part of every secret
	secrets := []string{marker + "-user", marker + "-acl"}
	directives := []string{"--admin-port", strconv.Itoa(nodes.LocalPort(t)), "--user", "alice", "on", ">" + marker + "-user", "~*", "+@all",
		"--rename-command", "DBSIZE", marker + "-command",
		"--backup-to", "s3://bucket/prefix?endpoint=http://127.0.0.1:1&token=" + marker} // refused before any connection is made
	for _, d := range config.Directives() {
		if d.Flags&(config.Sensitive|config.FileOnly) != config.Sensitive {
			continue
		}
		secrets = append(secrets, marker+"-"+d.Name)
		if d.Name != "requirepass" { // startLarder pings without a password
			directives = append(directives, "--"+d.Name, marker+"-"+d.Name)
		}
	}
	s := startLarder(t, directives...)
	connect(t, s).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", marker+"-requirepass")
	client := redis.NewClient(&redis.Options{Addr: s.Addr(), Password: marker + "-requirepass"})
	defer client.Close()
	for _, command := range [][]any{{"SET", marker + "-key", marker + "-value"}, {"ACL", "SETUSER", "bob", "on", ">" + marker + "-acl"}, {marker + "-command"},
		{"FEED.CREATE", marker + "-feed", "PREFIX", marker + "-prefix"}, {"FT.CREATE", marker + "-index", "SCHEMA", marker + "-field", "TAG"}} {
		if err := client.Do(t.Context(), command...).Err(); err != nil {
			t.Fatalf("%v: %v", command, err)
		}
	}
	if err := client.Eval(t.Context(), "return redis.error_reply(KEYS[1] .. ' is missing')", []string{marker + "-key"}).Err(); err == nil {
		t.Fatal("the script has returned no error")
	}
	eventually(t, "the cluster status quotes backup-to", func() bool {
		return strings.Contains(mustClusterCLI(t, s, "status", "--json", "--token", marker+"-admin-token"), "s3://bucket")
	})
	tokenFile, err := os.ReadFile(filepath.Join(s.Dir, admin.TokenFileName))
	if err != nil {
		t.Fatal(err)
	}
	forbidden := []string{marker, strings.Fields(string(tokenFile))[2]}
	for _, secret := range secrets {
		forbidden = append(forbidden, fmt.Sprintf("%x", sha256.Sum256([]byte(secret))), base64.RawStdEncoding.EncodeToString([]byte(secret)))
	}

	output := filepath.Join(t.TempDir(), "bundle.tar.gz")
	mustRunLarder(t, "debug", "bundle", "--addr", s.Addr(), "--token", marker+"-admin-token", "--seconds", "1", "--timeout", waitTimeout.String(), "-o", output)
	files := readBundle(t, output)
	expected := map[string]string{
		"cluster-status.json": "s3://bucket/prefix?(hidden)", "config.txt": "\nrequirepass (hidden)\n", "cpu.pprof": "nanoseconds", "goroutines.txt": "main.main",
		"heap.pprof": "inuse_space", "latency.txt": "Response time of", "info.txt": "cmdstat_set:", "info-after.txt": "feed0:name=(hidden)",
	}
	if got, want := slices.Sorted(maps.Keys(files)), slices.Sorted(maps.Keys(expected)); !slices.Equal(got, want) {
		t.Errorf("the bundle has %v, want %v; errors: %s", got, want, files["errors.txt"])
	}
	for name, content := range files {
		if !strings.Contains(content, expected[name]) {
			t.Errorf("%s lacks %q: %.2000q", name, expected[name], content)
		}
		for _, secret := range forbidden {
			if at := strings.Index(strings.ToLower(content), strings.ToLower(secret)); at >= 0 {
				t.Errorf("%s contains a secret: %.120q", name, content[max(at-40, 0):])
			}
		}
	}
	if !json.Valid([]byte(files["cluster-status.json"])) {
		t.Errorf("the redacted status is not JSON: %s", files["cluster-status.json"])
	}
}

// TestDebugRoutesNeedAnAdministrator checks that a user who may only read the cluster status cannot profile the server or
// read its configuration.
func TestDebugRoutesNeedAnAdministrator(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(nodes.LocalPort(t))
	adminAddress := "127.0.0.1:" + port
	s := startLarder(t, "--admin-port", port, "--user", "viewer", "on", ">secret", "+cluster|nodes")
	connect(t, s).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	check := func(route, user string, want int) {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+adminAddress+route, nil)
		if err != nil {
			t.Fatal(err)
		}
		if user != "" {
			request.SetBasicAuth(user, "secret")
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("GET %s as %q: status %d, want %d", route, user, response.StatusCode, want)
		}
	}
	eventually(t, "the admin API knows the users", func() bool {
		_, err := (&admin.Client{Address: adminAddress, User: "viewer", Password: "secret"}).Status(t.Context())
		return err == nil
	})
	for _, route := range []string{"/debug/pprof/", "/debug/pprof/heap", "/debug/info", "/debug/latency", "/debug/config"} {
		check(route, "", http.StatusUnauthorized)
		check(route, "viewer", http.StatusForbidden)
		check(route, "default", http.StatusOK)
	}

	output := filepath.Join(t.TempDir(), "bundle.tar.gz")
	bundle := func(args ...string) (string, error) {
		return runTool(larderProgram, append([]string{"debug", "bundle", "--admin", adminAddress, "--seconds", "0", "-o", output}, args...)...)
	}
	if out, err := bundle("--password", "wrong"); err == nil {
		t.Errorf("a wrong password was accepted: %s", out)
	}
	if out, err := bundle(); err != nil { // uses the token file, and would fail if the first attempt had left a file behind
		t.Errorf("as the server's own user: %v: %s", err, out)
	}
	if out, err := bundle(); err == nil || len(readBundle(t, output)) == 0 {
		t.Errorf("an existing archive was overwritten: %s", out)
	}
}
