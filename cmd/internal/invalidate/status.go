package invalidate

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// maxHealthyLag is the lag above which /readyz fails.
	maxHealthyLag        = 30 * time.Second
	maxConcurrentScrapes = 4
	// maxLabelRunes limits the length of a remedy in a label. The log has all of it.
	maxLabelRunes = 500
)

// state is the role of a follower.
type state int

const (
	stateStarting  state = iota // it does not hold the slot, and knows of no other follower that does
	stateFollowing              // it holds the slot
	stateStandby                // another follower holds the slot
)

// status has a follower's metrics and health. It is safe for concurrent use.
//
// The lag is measured on one clock: the follower notes the time and the end of the WAL, and once it has applied that
// position, every commit before that time has been invalidated.
type status struct {
	registry    *prometheus.Registry
	deletions   prometheus.Counter
	purges      *prometheus.CounterVec
	reconnects  prometheus.Counter
	delay       prometheus.Histogram
	retained    prometheus.Gauge
	deletedKeys []prometheus.Counter // for each rule
	degraded    *prometheus.GaugeVec

	mu struct {
		lock.Leaf
		state      state
		problem    string        // why the follower is not healthy, or ""
		caughtUp   time.Time     // commits before this time have been invalidated
		target     pglogrepl.LSN // the end of the WAL at targetTime, or 0 once it has been applied
		targetTime time.Time
	}
}

func newStatus(slot string, rules []Rule) *status {
	s := &status{registry: prometheus.NewRegistry()}
	s.mu.problem, s.mu.caughtUp = "starting", time.Now()
	s.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	add := promauto.With(prometheus.WrapRegistererWith(prometheus.Labels{"slot": slot}, s.registry))
	add.NewGaugeFunc(prometheus.GaugeOpts{Name: "larder_invalidate_active", Help: "1 if this follower holds the replication slot."}, func() float64 {
		if role, _, _ := s.read(); role == stateFollowing {
			return 1
		}
		return 0
	})
	add.NewGaugeFunc(prometheus.GaugeOpts{Name: "larder_invalidate_lag_seconds", Help: "All commits older than this have been invalidated; 0 while another follower holds the slot."}, func() float64 {
		_, lag, _ := s.read()
		return lag.Seconds()
	})
	s.deletions = add.NewCounter(prometheus.CounterOpts{Name: "larder_invalidate_deletions_total", Help: "Keys sent to DEL, whether or not they were cached."})
	s.purges = add.NewCounterVec(prometheus.CounterOpts{Name: "larder_invalidate_purges_total", Help: "Completed purges of a prefix."}, []string{"cause"})
	for _, cause := range allCauses {
		s.purges.WithLabelValues(cause)
	}
	s.reconnects = add.NewCounter(prometheus.CounterOpts{Name: "larder_invalidate_reconnects_total", Help: "Reconnections after an error."})
	s.delay = add.NewHistogram(prometheus.HistogramOpts{Name: "larder_invalidate_delay_seconds", Help: "Time from a commit, on PostgreSQL's clock, to the last deletion for it.",
		Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, 1, 5, 30}})
	s.retained = add.NewGauge(prometheus.GaugeOpts{Name: "larder_invalidate_retained_wal_bytes", Help: "WAL that PostgreSQL keeps for the slot."})
	deleted := add.NewCounterVec(prometheus.CounterOpts{Name: "larder_invalidate_deleted_keys_total", Help: "Cached keys that a rule has deleted, without purges."}, []string{"rule"})
	s.degraded = add.NewGaugeVec(prometheus.GaugeOpts{Name: "larder_invalidate_degraded", Help: "1 if the keys of a rule cannot be derived or deleted."}, []string{"rule", "remedy"})
	for i := range rules {
		s.deletedKeys = append(s.deletedKeys, deleted.WithLabelValues(labelValue(rules[i].String())))
		s.setRemedy(&rules[i], "")
	}
	return s
}

func labelValue(text string) string { return strings.ToValidUTF8(text, "?") }

// setRemedy marks a rule as degraded, or as healthy if remedy is "".
func (s *status) setRemedy(rule *Rule, remedy string) {
	name, value := labelValue(rule.String()), 0.0
	if remedy != "" {
		value = 1
	}
	if len([]rune(remedy)) > maxLabelRunes { // a part of a script must not be run
		remedy = "see the log of larder invalidate"
	}
	s.degraded.DeletePartialMatch(prometheus.Labels{"rule": name})
	s.degraded.WithLabelValues(name, labelValue(remedy)).Set(value)
}

// set records the follower's role, and the reason why it is not healthy, if any.
func (s *status) set(role state, problem string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.state, s.mu.problem = role, problem
	if role != stateFollowing {
		s.mu.target = 0 // the next session may have another server
	}
	if role == stateStandby {
		s.mu.caughtUp = time.Now()
		s.retained.Set(0)
	}
}

// observe records that the WAL ended at walEnd at the given time, and that applied has been reached.
func (s *status) observe(at time.Time, walEnd, applied pglogrepl.LSN) {
	s.mu.Lock()
	if s.mu.target == 0 {
		s.mu.target, s.mu.targetTime = walEnd, at
	}
	s.mu.Unlock()
	s.reached(applied)
}

// reached records that all changes before applied have been invalidated.
func (s *status) reached(applied pglogrepl.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.target != 0 && applied >= s.mu.target {
		s.mu.caughtUp, s.mu.target = s.mu.targetTime, 0
	}
}

func (s *status) read() (role state, lag time.Duration, problem string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.state != stateStandby {
		lag = time.Since(s.mu.caughtUp)
	}
	return s.mu.state, lag, s.mu.problem
}

func (s *status) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(s.registry, promhttp.HandlerOpts{MaxRequestsInFlight: maxConcurrentScrapes}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		switch _, lag, problem := s.read(); {
		case problem != "":
			http.Error(w, problem, http.StatusServiceUnavailable)
		case lag > maxHealthyLag:
			http.Error(w, fmt.Sprintf("%v behind PostgreSQL", lag.Round(time.Second)), http.StatusServiceUnavailable)
		default:
			fmt.Fprint(w, "ok")
		}
	})
	return mux
}
