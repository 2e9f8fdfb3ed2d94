// Package metrics tells other programs how a server fares, over HTTP and without a password:
//
//	/metrics  for Prometheus: names.go says what is called how
//	/livez    whether a restart would help: only then it fails
//	/readyz   whether clients should be sent here; ?verbose lists the checks, and ?exclude=NAME leaves one out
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

	"github.com/larder-db/larder/server/session"
)

// Source is where all of it comes from. Its functions are called by many goroutines, and may wait for the event loops.
type Source struct {
	Info     func() string // all sections of INFO, and in a cluster CLUSTER INFO's fields
	Commands func() []Command
	SlowLog  func() int
	Stuck    func() string // what has stopped for good; "": nothing has
	Ready    func() []Check
}

// Command is how long the calls of a command have taken.
type Command struct {
	Name string
	session.CommandStat
}

// Check is a condition for being ready.
type Check struct {
	Name  string
	Fault string // why it is not met; "": it is
	Asked bool   // it counts only where ?NAME asks for it

	Warning string // a problem that is always shown, but does not fail the check
}

const (
	scrapesAtOnce = 4
	scrapeWithin  = 10 * time.Second
)

// Handler answers the paths of the package.
func Handler(s Source) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(collector{s}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(r, promhttp.HandlerOpts{
		MaxRequestsInFlight: scrapesAtOnce, Timeout: scrapeWithin,
		ErrorHandling: promhttp.ContinueOnError, Registry: r, // a faulty series is left out, and counted
	}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, r *http.Request) {
		check := Check{Name: "moves"}
		if what := s.Stuck(); what != "" {
			check.Fault = what + " has stopped"
		}
		answer(w, r, "livez", []Check{check})
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { answer(w, r, "readyz", s.Ready()) })
	return mux
}

// answer tells the outcome of checks as Kubernetes does.
func answer(w http.ResponseWriter, r *http.Request, name string, checks []Check) {
	q := r.URL.Query()
	ready, verbose, text := true, q.Has("verbose"), strings.Builder{}
	for _, c := range checks {
		switch {
		case c.Asked && !q.Has(c.Name):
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
