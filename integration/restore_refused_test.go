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

// TestRestoresThatAreRefused: whatever is wrong with a place or with the folder, the message says what and where, nothing is left in the
// folder, and no server starts without its data.
func TestRestoresThatAreRefused(t *testing.T) {
	long.Test(t, "starts several processes for each refusal")
	place := filepath.Join(t.TempDir(), "place")
	s := newMember(t, nil)
	s.start()
	tell(t, s, "greeting", "hello")
	larderSays(t, "backup", "now", "--addr", s.addr(), "--to", place)
	s.kill()
	parts, err := filepath.Glob(filepath.Join(place, "*", "backups", "*", "shard-1", "*.part"))
	if err != nil || len(parts) != 1 {
		t.Fatal(parts, err)
	}
	part, err := filepath.Rel(place, parts[0])
	if err != nil {
		t.Fatal(err)
	}
	// with is a copy of the place with another content of a file.
	with := func(name string, change func([]byte) []byte) string {
		t.Helper()
		copied := filepath.Join(t.TempDir(), "place")
		if err := os.CopyFS(copied, os.DirFS(place)); err != nil {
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
	guarded := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusForbidden)
		_, _ = w.Write([]byte("<Error><Code>InvalidAccessKeyId</Code><Message>The key ID does not exist in our records.</Message></Error>"))
	}))
	defer guarded.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "a secret")
	in := func(server, bucket string) string {
		return "s3://" + bucket + "/larder?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(server)
	}
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "thesis.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what, place, dir string
		want             []string
	}{
		{what: "cut off", place: with(part, func(b []byte) []byte { return b[:len(b)-1] }), want: []string{part, "instead of", "a copy from elsewhere is needed"}},
		{what: "one bit changed", place: with(part, func(b []byte) []byte { b[len(b)/2] ^= 1; return b }), want: []string{part, "is corrupt", "look for a copy"}},
		{what: "another folder", place: filepath.Dir(place), want: []string{"larder.json is missing", "check the path"}},
		{what: "a newer format", place: with("larder.json", func([]byte) []byte { return []byte(`{"format": 99}`) }), want: []string{"a newer release is needed", "format 99"}},
		{what: "another bucket", place: in(store.URL, "bucket"), want: []string{"larder.json is missing", "check the path"}},
		{what: "no bucket", place: in(store.URL, "backet"), want: []string{"s3://backet/larder", "there is no such bucket"}},
		{what: "wrong credentials", place: in(guarded.URL, "bucket"), want: []string{"s3://bucket/larder", "the credentials were rejected"}},
		{what: "a folder that is not empty", place: place, dir: full, want: []string{full, "is not empty", "thesis.txt"}},
	} {
		t.Run(c.what, func(t *testing.T) {
			restored := newMember(t, nil, "--restore-from", c.place)
			if c.dir != "" {
				restored.dir = c.dir
			}
			out, err := runTool(t, nil, larderProgram, "restore", c.place, "--dir", restored.dir)
			for _, want := range c.want {
				if err == nil || !strings.Contains(out, want) || strings.Contains(out, "a secret") {
					t.Errorf("%v, and it does not say %q: %s", err, want, out)
				}
			}
			left, err := os.ReadDir(restored.dir)
			if err != nil || c.dir == "" && len(left) > 0 || c.dir != "" && len(left) != 1 {
				t.Errorf("there are %v, %v", left, err)
			}
			if c.dir == "" {
				if said := restored.refused(); !strings.Contains(said, c.want[0]) {
					t.Errorf("the server does not say %q: %s", c.want[0], said)
				}
			}
		})
	}
}
