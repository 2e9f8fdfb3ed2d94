// Package metrics serves a server's metrics and health checks over HTTP, without authentication:
//
//	/metrics  Prometheus metrics, whose names are in names.go
//	/livez    liveness: fails only if a restart would help
//	/readyz   readiness for clients; ?verbose lists the checks, and ?exclude=NAME skips one
package metrics

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/larder-db/larder/server/internal/observe/stats"
)

// Source provides the data for the endpoints. Its functions are called concurrently, and may wait for the event loops.
type Source struct {
	Info     func() string // all sections of INFO, and in a cluster CLUSTER INFO's fields
	Commands func() []Command
	SlowLog  func() int
	Stuck    func() string // describes a permanently stalled component, or returns ""
	Ready    func() []Check
}

// Command holds the latency distribution of a command.
type Command struct {
	Name string
	stats.CommandStat
}

// Check is the result of one health check.
type Check struct {
	Name  string
	Fault string // reason for the failure, or "" if the check passed

	Warning string // a problem that is always shown, but does not fail the check
}

const (
	maxConcurrentScrapes = 4
	scrapeTimeout        = 10 * time.Second
)

// Handler returns the handler for the package's endpoints.
func Handler(s Source) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(collector{s}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(r, promhttp.HandlerOpts{
		MaxRequestsInFlight: maxConcurrentScrapes, Timeout: scrapeTimeout,
		ErrorHandling: promhttp.ContinueOnError, Registry: r, // an invalid series is omitted and counted
	}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
		check := Check{Name: "moves"}
		if component := s.Stuck(); component != "" {
			check.Fault = component + " has stopped"
		}
		writeChecks(w, r, "livez", []Check{check})
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { writeChecks(w, r, "readyz", s.Ready()) })
	return mux
}

// WaitingHandler replaces Handler for a server that cannot start yet. It is alive, is not ready for the given reason, and has no metrics.
func WaitingHandler(reason string) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) { writeChecks(w, r, "livez", nil) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		writeChecks(w, r, "readyz", []Check{{Name: "started", Fault: reason}})
	})
	return mux
}

// writeChecks responds with the results of checks, in the format of Kubernetes health endpoints.
func writeChecks(w http.ResponseWriter, r *http.Request, name string, checks []Check) {
	q := r.URL.Query()
	ready, verbose, text := true, q.Has("verbose"), strings.Builder{}
	for _, c := range checks {
		switch {
		case slices.Contains(q["exclude"], c.Name):
			fmt.Fprintf(&text, "[+]%s excluded: ok\n", c.Name)
		case c.Fault == "" && c.Warning != "":
			fmt.Fprintf(&text, "[+]%s warning: %s\n", c.Name, c.Warning)
			verbose = true
		case c.Fault == "":
			fmt.Fprintf(&text, "[+]%s ok\n", c.Name)
		default:
			fmt.Fprintf(&text, "[-]%s failed: %s\n", c.Name, c.Fault)
			ready = false
		}
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	outcome := "passed"
	if !ready {
		outcome = "failed"
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	if ready && !verbose {
		fmt.Fprint(w, "ok")
		return
	}
	fmt.Fprintf(w, "%s%s check %s\n", text.String(), name, outcome)
}
