package adminport

import (
	"cmp"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/admin"
)

// Console is the web console, which is served on the admin port.
type Console interface {
	http.Handler
	// MayCall authenticates and authorizes an admin API request; see admin.Access.Users.
	MayCall(r *http.Request, changes bool) (known bool, refusal *admin.Refusal)
	// History returns the samples of the node's metrics, oldest first. An interval without a sample is nil.
	History() map[string][]*float64
}

// Hooks points to the parts of the server that start after the node. Each holds nil until then.
type Hooks struct {
	Console        *atomic.Pointer[Console]
	DefaultMayCall *atomic.Pointer[func(r *http.Request, changes bool) *admin.Refusal] // see admin.Access.Default
	AdminCalled    *atomic.Pointer[func(r *http.Request, status int)]                  // called after each request to the API
}

// withConsole returns the handler of the admin port. It routes console paths to the Console and all others to api.
func (h Hooks) withConsole(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path := r.URL.Path; path != "/" && path != "/console" && !strings.HasPrefix(path, "/console/") {
			api.ServeHTTP(w, r)
		} else if c := h.Console.Load(); c != nil {
			(*c).ServeHTTP(w, r)
		} else {
			http.Error(w, "the server is starting or stopping", http.StatusServiceUnavailable)
		}
	})
}

// authorizeUser delegates the authorization of an admin API request to the console. Without a console no user is known.
func (h Hooks) authorizeUser(r *http.Request, changes bool) (known bool, refusal *admin.Refusal) {
	if c := h.Console.Load(); c != nil {
		return (*c).MayCall(r, changes)
	}
	return false, nil
}

// authorizeDefault authorizes a request without credentials, which has the permissions of the default user. It returns
// nil if the request is allowed.
func (h Hooks) authorizeDefault(r *http.Request, changes bool) *admin.Refusal {
	if judge := h.DefaultMayCall.Load(); judge != nil {
		return (*judge)(r, changes)
	}
	return &admin.Refusal{Status: http.StatusServiceUnavailable, Why: "the server is starting, and does not know its users yet"}
}

// auditCalls wraps the admin API's handler so that each request is reported to AdminCalled.
func (h Hooks) auditCalls(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := &statusWriter{ResponseWriter: w}
		handler.ServeHTTP(s, r)
		if report := h.AdminCalled.Load(); report != nil {
			(*report)(r, cmp.Or(s.status, http.StatusOK))
		}
	})
}

// statusWriter records the status code of an HTTP response.
type statusWriter struct {
	http.ResponseWriter
	status int // 0 until it is set
}

// WriteHeader implements http.ResponseWriter. Only the first status counts. Huma sets a second one, 499, if the client
// disconnects during the response, although the request has been executed.
func (w *statusWriter) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
		w.ResponseWriter.WriteHeader(status)
	}
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
