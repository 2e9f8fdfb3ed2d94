// Package diagnostics serves runtime profiles, INFO and the configuration over HTTP, and collects them in an archive for bug
// reports. Nothing that it returns contains keys, values or secrets.
//
// It does not use net/http/pprof. That package registers itself on http.DefaultServeMux of every program that links it,
// serves the command line, which may hold passwords, and accepts any duration.
package diagnostics

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/redact"
)

// Routes of Handler.
const (
	infoPath    = "/debug/info"
	configPath  = "/debug/config"
	latencyPath = "/debug/latency"
	pprofPath   = "/debug/pprof/"
)

// MaxProfileSeconds is the longest time for which a profile can be recorded.
const MaxProfileSeconds = 300

// writeTimeout bounds the time that a client may take to read a response, so that it cannot keep a recording running.
const writeTimeout = time.Minute

const index = `/debug/pprof/profile?seconds=30  CPU
/debug/pprof/mutex?seconds=30    contention on mutexes, added to that of earlier recordings
/debug/pprof/block?seconds=30    blocking on channels and mutexes, added to that of earlier recordings
/debug/pprof/trace?seconds=1     execution trace
/debug/pprof/heap                live objects on the Go heap
/debug/pprof/allocs              all allocations since the start
/debug/pprof/goroutine           stacks of all goroutines; ?debug=1 or ?debug=2 for text
/debug/pprof/threadcreate        stacks that created threads
`

// Source supplies the server's state to Handler.
type Source struct {
	// Info returns all sections of INFO. ok is false while the server starts or stops.
	Info func() (text string, ok bool)
	// Latency returns the report of LATENCY DOCTOR, without keys and clients. ok is as for Info.
	Latency func() (text string, ok bool)
	// Config returns the current configuration, with the values of secret directives hidden.
	Config func() string
}

// Handler serves the routes under /debug/. The caller must authenticate requests.
func Handler(s Source) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+infoPath, whileServing(func() (string, bool) {
		text, ok := s.Info()
		return string(redactInfo([]byte(text))), ok
	}))
	mux.HandleFunc("GET "+latencyPath, whileServing(s.Latency))
	mux.HandleFunc("GET "+configPath, func(w http.ResponseWriter, _ *http.Request) { writeText(w, s.Config()) })
	mux.HandleFunc("GET "+pprofPath+"{$}", func(w http.ResponseWriter, _ *http.Request) { writeText(w, index) })
	mux.HandleFunc("GET "+pprofPath+"{name}", func(w http.ResponseWriter, r *http.Request) {
		if rec, ok := recorders[r.PathValue("name")]; ok {
			rec.serve(w, r)
		} else {
			serveSnapshot(w, r)
		}
	})
	return mux
}

// whileServing serves a text that exists only while the server accepts clients.
func whileServing(source func() (text string, ok bool)) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		text, ok := source()
		if !ok {
			http.Error(w, "the server is starting or stopping", http.StatusServiceUnavailable)
			return
		}
		writeText(w, text)
	}
}

func writeText(w http.ResponseWriter, text string) {
	beginResponse(w, "text/plain; charset=utf-8", writeTimeout)
	_, _ = w.Write(redact.URLs([]byte(text))) // fails only if the client is gone
}

func beginResponse(w http.ResponseWriter, contentType string, timeout time.Duration) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout)) // fails only if the client is gone
}

// serveSnapshot serves a profile that the runtime maintains all the time.
func serveSnapshot(w http.ResponseWriter, r *http.Request) {
	profile := pprof.Lookup(r.PathValue("name"))
	if profile == nil {
		http.Error(w, "unknown profile: "+pprofPath+" lists them", http.StatusNotFound)
		return
	}
	if r.URL.Query().Has("seconds") {
		http.Error(w, "this profile has no duration: fetch it twice and compare with go tool pprof -diff_base", http.StatusBadRequest)
		return
	}
	debug, err := queryInt(r, "debug", 0, 0, 2)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var out bytes.Buffer
	_ = profile.WriteTo(&out, debug) // writes to a buffer do not fail
	if debug > 0 {
		writeText(w, string(redactArguments(out.Bytes())))
		return
	}
	beginResponse(w, "application/octet-stream", writeTimeout)
	_, _ = out.WriteTo(w) // fails only if the client is gone
}

// recorder is a profile that slows the server down, and is therefore enabled only for the duration of a request.
type recorder struct {
	defaultSeconds, maxSeconds int
	// start begins to record. The profile has been written to w when stop returns.
	start func(w io.Writer) (stop func(), err error)
}

var recorders = map[string]recorder{
	"profile": {30, MaxProfileSeconds, func(w io.Writer) (func(), error) { return pprof.StopCPUProfile, pprof.StartCPUProfile(w) }},
	"trace":   {1, 30, func(w io.Writer) (func(), error) { return trace.Stop, trace.Start(w) }},
	"mutex": {30, MaxProfileSeconds, func(w io.Writer) (func(), error) {
		previous := runtime.SetMutexProfileFraction(10)
		return func() {
			_ = pprof.Lookup("mutex").WriteTo(w, 0) // fails only if the client is gone
			runtime.SetMutexProfileFraction(previous)
		}, nil
	}},
	"block": {30, MaxProfileSeconds, func(w io.Writer) (func(), error) {
		runtime.SetBlockProfileRate(int(100 * time.Microsecond))
		return func() {
			runtime.SetBlockProfileRate(0)
			_ = pprof.Lookup("block").WriteTo(w, 0) // fails only if the client is gone
		}, nil
	}},
}

// recording is set while a recorder runs. It is global because the runtime's profilers are.
var recording atomic.Bool

// serve records for the requested time, or until the client disconnects.
func (rec recorder) serve(w http.ResponseWriter, r *http.Request) {
	seconds, err := queryInt(r, "seconds", rec.defaultSeconds, 1, rec.maxSeconds)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !recording.CompareAndSwap(false, true) {
		http.Error(w, "another profile is being recorded: try again when it has finished", http.StatusConflict)
		return
	}
	defer recording.Store(false)

	duration := time.Duration(seconds) * time.Second
	beginResponse(w, "application/octet-stream", duration+writeTimeout)
	stop, err := rec.start(w)
	if err != nil { // a program that embeds the server is using the profiler
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	defer stop()
	select {
	case <-time.After(duration):
	case <-r.Context().Done():
	}
}

// queryInt returns a query parameter that must be between low and high, or fallback if it is absent.
func queryInt(r *http.Request, name string, fallback, low, high int) (int, error) {
	query := r.URL.Query()
	if !query.Has(name) {
		return fallback, nil
	}
	n, err := strconv.Atoi(query.Get(name))
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("%s must be an integer from %d to %d", name, low, high)
	}
	return n, nil
}
