package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/backup"
)

func writeS3Error(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>injected</Message></Error>", code)
}

func TestS3ThrottlingIsTransient(t *testing.T) {
	for code, want := range map[string]bool{"ThrottlingException": true, "KMS.ThrottlingException": true, "RequestTimeout": true, "InvalidRequest": false} {
		s, location := startStore(t)
		s.handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeS3Error(w, http.StatusBadRequest, code) })
		if _, err := openBucket(t, location).Get(t.Context(), "name"); err == nil || errors.Is(err, backup.ErrUnavailable) != want {
			t.Errorf("%s: got %v, want transient = %t", code, err, want)
		}
	}
}

// withColdObjects lists the objects with a suffix in the class GLACIER, and serves them only after their retrieval.
func withColdObjects(store http.Handler, suffix string, isRetrieved *atomic.Bool) http.HandlerFunc {
	listed := regexp.MustCompile(`(?s)(` + regexp.QuoteMeta(suffix) + `</Key>.*?)</Contents>`)
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, suffix) && !isRetrieved.Load() {
			writeS3Error(w, http.StatusForbidden, "InvalidObjectState")
			return
		}
		response := httptest.NewRecorder()
		store.ServeHTTP(response, r)
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = w.Write(listed.ReplaceAll(response.Body.Bytes(), []byte("$1<StorageClass>GLACIER</StorageClass></Contents>")))
	}
}

func TestColdStorageFailsThePlanUntilRetrieval(t *testing.T) {
	for _, suffix := range []string{".part", ".log"} {
		ctx, p := t.Context(), newArchiveFixture(t)
		p.step(1)
		p.takeBackup(1)
		p.step(1)
		s, location := startStore(t)
		var isRetrieved atomic.Bool
		s.handler = withColdObjects(s.handler, suffix, &isRetrieved)
		bucket := openBucket(t, location)
		for name, data := range p.bucket.Objects() {
			p.must(bucket.Put(ctx, name, data, false))
		}
		loc, err := backup.OpenWithoutBackoff(ctx, bucket)
		p.must(err)
		h, err := loc.History(ctx, "", "")
		p.must(err)
		if _, err := h.Plan(ctx, backup.Target{}); err == nil || !strings.Contains(err.Error(), "cold storage class") {
			t.Errorf("%s: got %v, want an error about cold storage", suffix, err)
		}
		isRetrieved.Store(true)
		if _, err := h.Plan(ctx, backup.Target{}); err != nil {
			t.Errorf("%s, after the retrieval: %v", suffix, err)
		}
	}
}
