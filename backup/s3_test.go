package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// objectStore is an in-process S3 server with fault injection.
type objectStore struct {
	handler http.Handler
	count   atomic.Int64
	fault   atomic.Pointer[func(n int) buckettest.Fault] // atomic, because abandoned requests may still arrive
}

func (s *objectStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := buckettest.None
	if n, next := int(s.count.Add(1))-1, s.fault.Load(); next != nil {
		fault = (*next)(n)
	}
	response := httptest.NewRecorder()
	if fault != buckettest.Fails {
		s.handler.ServeHTTP(response, r)
	}
	if fault == buckettest.Fails || fault == buckettest.Late {
		_, _ = io.Copy(io.Discard, r.Body)
		http.Error(w, "slow down", http.StatusServiceUnavailable)
		return
	}
	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	body := response.Body.Bytes()
	if fault == buckettest.Half && len(body) > 0 {
		_, _ = w.Write(body[:len(body)/2])
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(body)
}

// startStore starts an S3 server with one bucket, and returns its location.
func startStore(t *testing.T) (s *objectStore, location string) {
	t.Helper()
	t.Setenv("AWS_ACCESS_KEY_ID", "who")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "a secret")
	memory := s3mem.New()
	if err := memory.CreateBucket("bucket"); err != nil {
		t.Fatal(err)
	}
	s = &objectStore{handler: gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()}
	server := httptest.NewUnstartedServer(s)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.Start()
	t.Cleanup(server.Close)
	return s, "s3://bucket/some/prefix?region=us-east-1&path-style=yes&endpoint=" + url.QueryEscape(server.URL)
}

func openBucket(t *testing.T, location string) backup.Bucket {
	t.Helper()
	b, err := backup.At(location, rand.Uint64)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestObjectStoreConforms(t *testing.T) {
	_, location := startStore(t)
	buckettest.Conforms(t, openBucket(t, location))
}

// TestBackupIsAtomicUnderS3Faults makes each request fail, lose its response or return half of it, once or permanently. A single fault
// must not fail the backup, a successful backup must be complete, and a partial one must not appear complete.
func TestBackupIsAtomicUnderS3Faults(t *testing.T) {
	from := newSource(t)
	for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Late, buckettest.Half} {
		for _, faultCount := range []int{1, 1 << 30} {
			for n := long.Or(0, int(fault)); ; n += long.Shrink(long.Or(1, 5), 17) * long.RaceFactor {
				s, location := startStore(t)
				var fired atomic.Bool
				fails := func(at int) buckettest.Fault {
					if at < n || at >= n+faultCount {
						return buckettest.None
					}
					fired.Store(true)
					return fault
				}
				s.fault.Store(&fails)
				_, err := backup.Take(context.Background(), from, openBucket(t, location), options())
				if err != nil && faultCount == 1 {
					t.Errorf("a single fault %d at request %d failed the backup: %v", fault, n, err)
				}
				s.fault.Store(nil)
				if complete := hasCompleteBackup(t, openBucket(t, location)); err == nil && !complete {
					t.Errorf("fault %d from request %d, %d times: Take succeeded, but there is no complete backup", fault, n, faultCount)
				}
				if !fired.Load() {
					break
				}
			}
		}
	}
}

// TestInvalidS3LocationIsRejected checks the errors for malformed URLs, a missing bucket and missing credentials.
func TestInvalidS3LocationIsRejected(t *testing.T) {
	_, good := startStore(t)
	for location, want := range map[string]string{
		"gs://bucket":                        "gs://",
		"s3://":                              "no bucket",
		"s3://bucket/../other":               "invalid prefix",
		"s3://me:secret@bucket":              "environment",
		"s3://bucket?endpiont=x":             "endpiont",
		"s3://bucket?endpoint=127.0.0.1:900": "endpoint",
	} {
		if _, err := backup.At(location, rand.Uint64); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret@") {
			t.Errorf("%s: %v", location, err)
		}
	}
	if _, err := backup.Open(context.Background(), openBucket(t, strings.Replace(good, "bucket", "other", 1))); err == nil || errors.Is(err, backup.ErrNoLocation) ||
		!strings.Contains(err.Error(), "bucket") {
		t.Errorf("a missing bucket: %v", err)
	}
	clearCredentials(t)
	if _, err := backup.At(good, rand.Uint64); !errors.Is(err, backup.ErrCredentials) {
		t.Errorf("without credentials: %v", err)
	}
}

// TestS3DeletesInBatches checks that deleting many objects takes few requests. A backup has thousands of parts.
func TestS3DeletesInBatches(t *testing.T) {
	s, location := startStore(t)
	b, ctx := openBucket(t, location), context.Background()
	var names []string
	for i := range 30 {
		names = append(names, fmt.Sprint("part-", i))
		if err := b.Put(ctx, names[i], []byte("x"), true); err != nil {
			t.Fatal(err)
		}
	}
	before := s.count.Load()
	if err := b.Delete(ctx, names...); err != nil {
		t.Fatal(err)
	}
	if n := s.count.Load() - before; n > 3 {
		t.Errorf("the deletion took %d requests, want at most 3", n)
	}
	for o, err := range b.List(ctx, "", "") {
		t.Errorf("%s is left, %v", o.Name, err)
	}
}
