package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/test/long"
)

// newerRelease builds a larder that differs from the one under test in its feature level alone, which is one higher.
func newerRelease(t *testing.T) string {
	t.Helper()
	source, err := filepath.Abs("../engine/entry.go")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}
	newer := bytes.Replace(text, []byte("\tFeatureLevel = keyspace.NewestLevel\n"), []byte("\tFeatureLevel = keyspace.NewestLevel + 1\n"), 1)
	if bytes.Equal(newer, text) {
		t.Fatalf("%s does not define FeatureLevel as this test expects", source)
	}
	dir := t.TempDir()
	changed, overlay, program := filepath.Join(dir, "entry.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "larder")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {source: changed}})
	if err != nil {
		t.Fatal(err)
	}
	for path, content := range map[string][]byte{changed: newer, overlay: list} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("go", "build", "-tags", "lockorder", "-overlay", overlay, "-o", program, "github.com/larder-db/larder/cmd/larder")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("the newer larder does not build: %v\n%s", err, out)
	}
	return program
}

// An older release can neither join a cluster that has used a newer feature level, nor open its log. Both errors name the reason.
func TestIncompatibleReleases(t *testing.T) {
	long.Test(t, "builds a second release of the server")
	t.Parallel()
	newer := newerRelease(t)
	first := newMember(t, nil)
	older := first.Program
	first.Start()
	first.Terminate()
	first.Program = newer
	first.Start()
	if err := newClient(t, first).Set(context.Background(), "k", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}
	behind := newMember(t, first)
	wantContains(t, behind.WantRefusal(), fmt.Sprintf("has feature level %d, but the cluster already uses level %d", engine.FeatureLevel, engine.FeatureLevel+1))
	first.Kill()
	first.Program = older
	wantContains(t, first.WantRefusal(), "install that release")
	first.Program = newer
	first.Start()
	if v, err := newClient(t, first).Get(context.Background(), "k").Result(); v != "v" {
		t.Errorf("GET k = %q, %v, want v", v, err)
	}
}
