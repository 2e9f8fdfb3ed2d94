package invalidate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/backoff"
)

const (
	// The delays between failed sessions.
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// slotPollInterval is how often a follower tries to take a slot that another one holds.
	slotPollInterval = 2 * time.Second
	// maxNameBytes is PostgreSQL's limit on identifiers.
	maxNameBytes = 63
)

// Options configure a Follower.
type Options struct {
	Source      string // a connection string of libpq; empty to use only the environment
	Slot        string
	Publication string
	Rules       []Rule

	To     []string // addresses of nodes of one Larder cluster
	Dialer transfer.Dialer
	DB     int

	Log *slog.Logger
}

// Follower invalidates a cache, and reconnects after errors.
type Follower struct {
	Options
	source *pgx.ConnConfig // the last valid one; see connConfig
	status *status

	started        bool         // the rules have been accepted, so their problems now only degrade them
	reports        []ruleReport // for each rule
	leaders        []string     // of the cluster, at the last connection
	failures       int          // sessions that have failed since a position was stored
	slotUnreadable bool         // the next session must replace the slot
}

var slotName = regexp.MustCompile(`^[a-z0-9_]+$`)

// New validates the options and returns a Follower. Its errors are SetupErrors.
func New(o Options) (*Follower, error) {
	switch {
	case !slotName.MatchString(o.Slot) || len(o.Slot) > maxNameBytes:
		return nil, &SetupError{Problem: fmt.Sprintf("--slot %q: a slot's name has up to %d lowercase letters, digits and underscores", o.Slot, maxNameBytes)}
	case o.Publication == "" || len(o.Publication) > maxNameBytes:
		return nil, &SetupError{Problem: fmt.Sprintf("--publication %q: a publication's name has 1 to %d bytes", o.Publication, maxNameBytes)}
	case o.DB < 0:
		return nil, &SetupError{Problem: "--db must not be negative"}
	case len(o.Rules) == 0 || len(o.To) == 0:
		return nil, &SetupError{Problem: "--delete and --to are required"}
	}
	for _, address := range o.To {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return nil, &SetupError{Problem: "--to: expected HOST:PORT, or several separated by commas"}
		}
	}
	source, err := parseSource(o.Source)
	if err != nil {
		return nil, err
	}
	for _, name := range unsupportedVariables() {
		o.Log.Warn("ignoring an unsupported variable of psql", "name", name)
	}
	var rules []Rule
	for _, r := range o.Rules {
		if !slices.ContainsFunc(rules, func(other Rule) bool { return other.String() == r.String() }) {
			r.index = len(rules)
			rules = append(rules, r)
		}
	}
	o.Rules = rules
	return &Follower{Options: o, source: source, status: newStatus(o.Slot, rules), reports: make([]ruleReport, len(rules))}, nil
}

// Handler serves /metrics, /livez and /readyz.
func (f *Follower) Handler() http.Handler { return f.status.handler() }

// Run follows the slot until ctx ends, and then returns nil. It returns earlier only with a SetupError.
func (f *Follower) Run(ctx context.Context) error {
	for waiting := false; ; {
		err := f.runSession(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if setup, ok := errors.AsType[*SetupError](err); ok {
			return setup
		}
		wasWaiting, delay := waiting, slotPollInterval
		if waiting = errors.Is(err, errSlotInUse); waiting {
			if !wasWaiting {
				f.Log.Info("standing by: another follower holds the slot", "slot", f.Slot)
			}
			f.status.set(stateStandby, "")
		} else {
			f.failures++
			delay = backoff.After(f.failures, minRetryDelay, maxRetryDelay)
			f.status.set(stateStarting, "reconnecting after an error; see the log")
			f.status.reconnects.Inc()
			f.Log.Warn("reconnecting", "cause", err, "in", delay)
		}
		if backoff.Sleep(ctx, delay) != nil {
			return nil
		}
	}
}

// connectCache connects to the first node that answers, among those in the options and the last known leaders.
func (f *Follower) connectCache(ctx context.Context) (*transfer.Cache, error) {
	var first error
	for i, address := range slices.Concat(f.To, f.leaders) {
		if i >= len(f.To) && slices.Contains(f.To, address) {
			continue
		}
		cache, err := transfer.ConnectCache(ctx, f.Dialer, address, f.DB)
		if err == nil {
			f.leaders = cache.Leaders()
			return cache, nil
		}
		if first == nil {
			first = fmt.Errorf("connect to Larder: %w", err)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, first
}

func (f *Follower) positionKey() string { return positionPrefix + f.Slot }

// rulesHash identifies the rules, regardless of their order, as release 0.6.0 does.
func (f *Follower) rulesHash() string {
	var rules []string
	for _, r := range f.Rules {
		rules = append(rules, r.table+"="+r.typed)
	}
	return hashSet(rules)
}
