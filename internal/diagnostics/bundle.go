package diagnostics

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/larder-db/larder/internal/redact"
)

// maxFileBytes bounds one file of a bundle. Files are buffered, because a tar header holds the size.
const maxFileBytes = 256 << 20

// Bundle collects the diagnostics of one node.
type Bundle struct {
	// Get sends an authenticated GET request to the node's admin API, and returns the body of a successful response.
	Get func(ctx context.Context, path string) (io.ReadCloser, error)
	// CPUSeconds is the duration of the CPU profile. With 0, there is none.
	CPUSeconds int
	// Timeout bounds each request, not counting the duration of the CPU profile.
	Timeout time.Duration
}

// bundleFile is a file of the archive, and the route that supplies it.
type bundleFile struct {
	name, route string
	duration    time.Duration // for which the server records before it answers
	// redact hides keys and values. It may be nil.
	redact func([]byte) []byte
}

func (b Bundle) files() []bundleFile {
	files := []bundleFile{
		{name: "goroutines.txt", route: pprofPath + "goroutine?debug=2"},
		{name: "heap.pprof", route: pprofPath + "heap"},
		{name: "config.txt", route: configPath},
		{name: "cluster-status.json", route: "/v1/status", redact: redactJSON},
		{name: "latency.txt", route: latencyPath},
		{name: "info.txt", route: infoPath, redact: redactInfo},
	}
	if b.CPUSeconds > 0 {
		files = append(files,
			bundleFile{name: "cpu.pprof", route: fmt.Sprintf("%sprofile?seconds=%d", pprofPath, b.CPUSeconds), duration: time.Duration(b.CPUSeconds) * time.Second},
			bundleFile{name: "info-after.txt", route: infoPath, redact: redactInfo}) // its counters show the load during the profile
	}
	return files
}

// Write writes a gzipped tar archive with the files in the directory dir.
//
// A node in trouble may answer only some requests. Their errors are returned as missing, and stored in errors.txt. Write
// fails if it can collect no file at all, and then writes nothing.
func (b Bundle) Write(ctx context.Context, w io.Writer, dir string) (missing []error, err error) {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	add := func(name string, content []byte) error {
		if path.Ext(name) != ".pprof" {
			content = redact.URLs(content)
		}
		if err := archive.WriteHeader(&tar.Header{Name: path.Join(dir, name), Mode: 0o600, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second)}); err != nil {
			return err
		}
		_, err := archive.Write(content)
		return err
	}

	files := b.files()
	for _, f := range files {
		content, err := b.fetch(ctx, f)
		if err != nil {
			missing = append(missing, fmt.Errorf("%s: %w", f.name, err))
		} else if err := add(f.name, content); err != nil {
			return nil, err
		}
	}
	if len(missing) == len(files) {
		return nil, errors.Unwrap(missing[0])
	}
	if len(missing) > 0 {
		if err := add("errors.txt", fmt.Appendln(nil, errors.Join(missing...))); err != nil {
			return nil, err
		}
	}
	return missing, errors.Join(archive.Close(), compressed.Close())
}

func (b Bundle) fetch(ctx context.Context, f bundleFile) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, f.duration+b.Timeout)
	defer cancel()
	body, err := b.Get(ctx, f.route)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }() // it is only read
	content, err := io.ReadAll(io.LimitReader(body, maxFileBytes+1))
	if len(content) > maxFileBytes {
		return nil, fmt.Errorf("the response exceeds %d MB", maxFileBytes>>20)
	}
	if f.redact != nil {
		content = f.redact(content)
	}
	return content, err
}
