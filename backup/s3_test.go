package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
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
	"github.com/larder-db/larder/backup/buckettest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/race"
)

// objectStore is one store in this process, which can be made to fail.
type objectStore struct {
	handler http.Handler
	count   atomic.Int64
	fault   atomic.Pointer[func(n int) buckettest.Fault] // late requests may still come
}

func (s *objectStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fault := buckettest.None
	if n, next := int(s.count.Add(1))-1, s.fault.Load(); next != nil {
		fault = (*next)(n)
	}
	answer := httptest.NewRecorder()
	if fault != buckettest.Fails {
		s.handler.ServeHTTP(answer, r)
	}
	if fault == buckettest.Fails || fault == buckettest.Late {
		_, _ = io.Copy(io.Discard, r.Body)
		http.Error(w, "slow down", http.StatusServiceUnavailable)
		return
	}
	for name, values := range answer.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(answer.Code)
	body := answer.Body.Bytes()
	if fault == buckettest.Half && len(body) > 0 {
		_, _ = w.Write(body[:len(body)/2])
		panic(http.ErrAbortHandler)
	}
	_, _ = w.Write(body)
}

// startStore starts a store with a bucket, and says where it is.
func startStore(t *testing.T) (s *objectStore, place string) {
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

func at(t *testing.T, place string) backup.Bucket {
	t.Helper()
	b, err := backup.At(place, rand.Uint64)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestObjectStoreConforms(t *testing.T) {
	_, place := startStore(t)
	buckettest.Conforms(t, at(t, place))
}

// TestObjectStoreFails: whichever request fails, is answered late or by half, once or from then on, there is a whole backup or none.
func TestObjectStoreFails(t *testing.T) {
	from := newSource(t)
	for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Late, buckettest.Half} {
		for _, lasts := range []int{1, 1 << 30} {
			for n := long.Or(0, int(fault)); ; n += long.Or(1, 5) * race.Factor {
				s, place := startStore(t)
				var fired atomic.Bool
				fails := func(at int) buckettest.Fault {
					if at < n || at >= n+lasts {
						return buckettest.None
					}
					fired.Store(true)
					return fault
				}
				s.fault.Store(&fails)
				_, err := backup.Take(context.Background(), from, at(t, place), options())
				if err != nil && lasts == 1 {
					t.Errorf("fault %d of request %d alone ends the backup: %v", fault, n, err)
				}
				s.fault.Store(nil)
				if whole := wholeOrNone(t, at(t, place)); err == nil && !whole {
					t.Errorf("fault %d from request %d on, for %d: said to be taken, and is not there", fault, n, lasts)
				}
				if !fired.Load() {
					break
				}
			}
		}
	}
}

// TestPlacesByName is about what names no place.
func TestPlacesByName(t *testing.T) {
	_, good := startStore(t)
	for place, want := range map[string]string{
		"gs://bucket":                        "gs://",
		"s3://":                              "no bucket",
		"s3://bucket/../other":               "invalid prefix",
		"s3://me:secret@bucket":              "environment",
		"s3://bucket?endpiont=x":             "endpiont",
		"s3://bucket?endpoint=127.0.0.1:900": "endpoint",
	} {
		if _, err := backup.At(place, rand.Uint64); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret@") {
			t.Errorf("%s: %v", place, err)
		}
	}
	if _, err := backup.Open(context.Background(), at(t, strings.Replace(good, "bucket", "other", 1))); err == nil || errors.Is(err, backup.ErrNoPlace) ||
		!strings.Contains(err.Error(), "bucket") {
		t.Errorf("a bucket that is not there: %v", err)
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", t.TempDir()+"/none")
	if _, err := backup.At(good, rand.Uint64); !errors.Is(err, backup.ErrCredentials) {
		t.Errorf("without credentials: %v", err)
	}
}

// TestManyAreDeletedAtOnce: a backup has thousands of parts.
func TestManyAreDeletedAtOnce(t *testing.T) {
	s, place := startStore(t)
	b, ctx := at(t, place), context.Background()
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
		t.Errorf("it took %d requests", n)
	}
	for o, err := range b.List(ctx, "", "") {
		t.Errorf("%s is left, %v", o.Name, err)
	}
}
