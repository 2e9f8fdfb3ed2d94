package integration

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/larder-db/larder/internal/test/long"
)

// If the backup location or the target directory is unusable, the error names the problem and its path. The directory is left unchanged,
// and no server starts without its data.
func TestInvalidRestoresAreRefused(t *testing.T) {
	long.Test(t, "starts several processes for each refusal")
	location := filepath.Join(t.TempDir(), "location")
	s := newMember(t, nil)
	s.Start()
	mustSet(t, s, "greeting", "hello")
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	s.Kill()
	parts, err := filepath.Glob(filepath.Join(location, "*", "backups", "*", "shard-1", "*.part"))
	if err != nil || len(parts) != 1 {
		t.Fatalf("the backup has the parts %v (%v), want exactly one", parts, err)
	}
	part, err := filepath.Rel(location, parts[0])
	if err != nil {
		t.Fatal(err)
	}
	// modifiedCopy returns a copy of the backup location in which one file is changed.
	modifiedCopy := func(name string, change func([]byte) []byte) string {
		t.Helper()
		copied := filepath.Join(t.TempDir(), "location")
		if err := os.CopyFS(copied, os.DirFS(location)); err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(filepath.Join(copied, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(copied, name), change(b), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return copied
	}
	memory := s3mem.New()
	if err := memory.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	store := httptest.NewServer(gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	defer store.Close()
	forbidding := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusForbidden)
		_, _ = w.Write([]byte("<Error><Code>InvalidAccessKeyId</Code><Message>The key ID does not exist in our records.</Message></Error>"))
	}))
	defer forbidding.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "a secret")
	s3URL := func(server, bucket string) string {
		return "s3://" + bucket + "/larder?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(server)
	}
	nonEmpty := t.TempDir()
	if err := os.WriteFile(filepath.Join(nonEmpty, "thesis.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, location, dir string
		want                []string
	}{
		{name: "truncated", location: modifiedCopy(part, func(b []byte) []byte { return b[:len(b)-1] }), want: []string{part, "instead of", "a copy from elsewhere is needed"}},
		{name: "one bit changed", location: modifiedCopy(part, func(b []byte) []byte { b[len(b)/2] ^= 1; return b }), want: []string{part, "is corrupt", "look for a copy"}},
		{name: "wrong directory", location: filepath.Dir(location), want: []string{"larder.json is missing", "check the path"}},
		{name: "a newer format", location: modifiedCopy("larder.json", func([]byte) []byte { return []byte(`{"format": 99}`) }), want: []string{"a newer release is needed", "format 99"}},
		{name: "another bucket", location: s3URL(store.URL, "bucket"), want: []string{"larder.json is missing", "check the path"}},
		{name: "no bucket", location: s3URL(store.URL, "backet"), want: []string{"s3://backet/larder", "there is no such bucket"}},
		{name: "wrong credentials", location: s3URL(forbidding.URL, "bucket"), want: []string{"s3://bucket/larder", "the credentials were rejected"}},
		{name: "non-empty directory", location: location, dir: nonEmpty, want: []string{nonEmpty, "is not empty", "thesis.txt"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			restored := newMember(t, nil, "--restore-from", c.location)
			if c.dir != "" {
				restored.Dir = c.dir
			}
			out, err := runTool(larderProgram, "restore", c.location, "--dir", restored.Dir)
			for _, want := range c.want {
				if err == nil || !strings.Contains(out, want) || strings.Contains(out, "a secret") {
					t.Errorf("restore returned %v, want an error with %q and without the secret: %s", err, want, out)
				}
			}
			left, err := os.ReadDir(restored.Dir)
			if err != nil || c.dir == "" && len(left) > 0 || c.dir != "" && len(left) != 1 {
				t.Errorf("the directory contains %v (%v), want it unchanged", left, err)
			}
			if c.dir == "" {
				if printed := restored.WantRefusal(); !strings.Contains(printed, c.want[0]) {
					t.Errorf("the server's error does not contain %q: %s", c.want[0], printed)
				}
			}
		})
	}
}
