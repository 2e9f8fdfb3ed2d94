package diagnostics

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"
)

func get(ctx context.Context, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	Handler(Source{Info: func() (string, bool) { return "", false }}).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, target, nil))
	return w
}

func TestRoutes(t *testing.T) {
	disconnected, cancel := context.WithCancel(t.Context())
	cancel() // recordings end at once
	const gzipMagic = "\x1f\x8b"
	for _, c := range []struct {
		target string
		status int
		prefix string
	}{
		{"/debug/pprof/", 200, "/debug/pprof/profile"},
		{"/debug/pprof/profile?seconds=300", 200, gzipMagic},
		{"/debug/pprof/mutex", 200, gzipMagic},
		{"/debug/pprof/block", 200, gzipMagic},
		{"/debug/pprof/trace", 200, "go 1."},
		{"/debug/pprof/heap", 200, gzipMagic},
		{"/debug/pprof/goroutine?debug=2", 200, "goroutine "},
		{"/debug/pprof/profile?seconds=301", 400, "seconds must be"},
		{"/debug/pprof/profile?seconds=0", 400, "seconds must be"},
		{"/debug/pprof/profile?seconds=soon", 400, "seconds must be"},
		{"/debug/pprof/trace?seconds=31", 400, "seconds must be"},
		{"/debug/pprof/heap?seconds=1", 400, "this profile has no duration"},
		{"/debug/pprof/heap?debug=3", 400, "debug must be"},
		{"/debug/pprof/cmdline", 404, "unknown profile"},
		{"/debug/info", 503, "the server is starting"},
	} {
		if w := get(disconnected, c.target); w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.prefix) {
			t.Errorf("%s: got %d %.40q, want %d %q", c.target, w.Code, w.Body, c.status, c.prefix)
		}
	}
	if rate := runtime.SetMutexProfileFraction(-1); rate != 0 {
		t.Errorf("the mutex profile is still enabled, at rate %d", rate)
	}
}

func TestOneRecordingAtATime(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	first := make(chan int)
	go func() { first <- get(ctx, "/debug/pprof/mutex?seconds=300").Code }()
	for !recording.Load() {
		time.Sleep(time.Millisecond)
	}
	if code := get(ctx, "/debug/pprof/profile?seconds=1").Code; code != http.StatusConflict {
		t.Errorf("second recording: status %d, want 409", code)
	}
	cancel()
	if code := <-first; code != http.StatusOK || recording.Load() {
		t.Errorf("first recording: status %d, still recording: %v", code, recording.Load())
	}
}

func TestGoroutineDumpHasNoArguments(t *testing.T) {
	dump := get(t.Context(), "/debug/pprof/goroutine?debug=2").Body.String()
	if !strings.Contains(dump, "TestGoroutineDumpHasNoArguments(...)") || strings.Contains(dump, "(0x") || strings.Contains(dump, "{0x") {
		t.Errorf("want function names without arguments, got:\n%s", dump)
	}
}

// TestBundleOfUnresponsiveNode checks that a request that hangs costs only its own file.
func TestBundleOfUnresponsiveNode(t *testing.T) {
	b := Bundle{Timeout: time.Millisecond, Get: func(ctx context.Context, path string) (io.ReadCloser, error) {
		if path == "/v1/status" {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return io.NopCloser(strings.NewReader(path)), nil
	}}
	var out bytes.Buffer
	missing, err := b.Write(t.Context(), &out, "d")
	if err != nil || len(missing) != 1 || !errors.Is(missing[0], context.DeadlineExceeded) {
		t.Fatalf("Write = %v, %v; want one timeout", missing, err)
	}
	unzipped, err := gzip.NewReader(&out)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	archive := tar.NewReader(unzipped)
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		names = append(names, header.Name)
	}
	if got, want := strings.Join(names, " "), "d/goroutines.txt d/heap.pprof d/config.txt d/latency.txt d/info.txt d/errors.txt"; got != want {
		t.Errorf("the archive has %s, want %s", got, want)
	}
}
