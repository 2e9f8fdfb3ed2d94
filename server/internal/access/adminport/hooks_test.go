package adminport

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

// disconnectedWriter is the response to a client that has gone.
type disconnectedWriter struct {
	http.ResponseWriter
	statuses []int
}

func (w *disconnectedWriter) WriteHeader(status int)    { w.statuses = append(w.statuses, status) }
func (w *disconnectedWriter) Write([]byte) (int, error) { return 0, net.ErrClosed }

func TestRequestOfADisconnectedClientIsAuditedWithItsResult(t *testing.T) {
	ctx, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	api := http.NewServeMux()
	huma.Post(humago.New(api, huma.DefaultConfig("test", "1")), "/change", func(context.Context, *struct{}) (*struct{ Body string }, error) {
		disconnect()
		return &struct{ Body string }{"done"}, nil
	})
	audited := 0
	audit := func(_ *http.Request, status int) { audited = status }
	hooks := Hooks{AdminCalled: new(atomic.Pointer[func(*http.Request, int)])}
	hooks.AdminCalled.Store(&audit)

	w := &disconnectedWriter{ResponseWriter: httptest.NewRecorder()}
	hooks.auditCalls(api).ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, "/change", nil))
	if audited != http.StatusOK || !slices.Equal(w.statuses, []int{http.StatusOK}) {
		t.Errorf("the audited status is %d, and those written are %v; want 200 once", audited, w.statuses)
	}
}
