package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	// The limits of a node. The cache's bulk keys exceed both.
	maxDiskBytes    = 4 << 20
	maxMemoryBytes  = 3 << 20 // with overflow no; the server counts 1 MiB as its own use
	frontOnlyMemory = 8 << 20 // the least maxmemory with which data overflows to disk

	// nearlyFull is the fraction of a limit below which no key may be evicted.
	nearlyFull = 0.85
	// settingsDelay is how long an eviction that was decided under the old settings may follow a change.
	settingsDelay = time.Second
	// lateChangeTimeout is how long after its failure a DB.CONFIG may still take effect. It exceeds keepAliveTimeout.
	lateChangeTimeout = 12 * time.Second
)

var (
	allKeysPolicies  = []string{"allkeys-lru", "allkeys-lfu", "allkeys-random"}
	volatilePolicies = []string{"volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"}
)

// dbSettings are the options of DB.CONFIG.
type dbSettings struct {
	maxBytes int
	policy   string
}

func (s dbSettings) args() []string {
	return []string{"maxbytes", strconv.Itoa(s.maxBytes), "policy", s.policy}
}

// settingsPeriod is a time during which settings may have been in force.
type settingsPeriod struct {
	dbSettings
	end time.Time // zero if they still may be
}

// cacheSettings chooses the limits and policies of the cache's database, and decides whether they explain an eviction.
type cacheSettings struct {
	run        *Run
	nodePolicy string
	initial    dbSettings
	verified   dbSettings // what verify has found

	mu        sync.Mutex
	periods   []settingsPeriod
	changing  bool
	busyUntil time.Time // until then, a change with an unknown outcome may take effect
}

func newCacheSettings(r *Run) *cacheSettings {
	s, rng := &cacheSettings{run: r, nodePolicy: "noeviction", initial: dbSettings{policy: "default"}}, newRand(r.Seed, "settings")
	if s.hasNodeLimit() || r.Features["db-limit"] && rng.IntN(2) == 0 {
		s.nodePolicy = s.randomPolicy(rng)
	}
	if r.Features["db-limit"] {
		s.initial = s.random(rng)
	}
	s.periods = []settingsPeriod{{dbSettings: s.initial}}
	return s
}

func (s *cacheSettings) hasNodeLimit() bool { return s.run.Features.hasAny("maxdisk", "no-overflow") }

// tightLimit is a limit that the cache's keys exceed by far.
func (s *cacheSettings) tightLimit() int { return s.run.cache.maxBytes() / 2 }

// roomyLimit is a limit that the cache's keys come close to, but that justifies no eviction.
func (s *cacheSettings) roomyLimit() int {
	return int(float64(s.run.cache.maxBytes())/nearlyFull) + 1024
}

func (s *cacheSettings) randomPolicy(rng *rand.Rand) string {
	// At a node's limit, other policies would leave no room for the clients of the histories, which must be served, or
	// for the replicas of a recovered shard.
	if rng.IntN(10) < 6 || s.hasNodeLimit() && s.run.Features.hasAny("histories", "recover-shard") {
		return pick(rng, allKeysPolicies...)
	}
	return pick(rng, append([]string{"noeviction", "noeviction"}, volatilePolicies...)...)
}

func (s *cacheSettings) random(rng *rand.Rand) dbSettings {
	d := dbSettings{pick(rng, 0, s.roomyLimit(), s.roomyLimit(), s.tightLimit(), s.tightLimit()), s.randomPolicy(rng)}
	if d.maxBytes > 0 && rng.IntN(6) == 0 {
		d.policy = "default"
	}
	return d
}

// directives returns the configuration that the source and its copies share.
func (s *cacheSettings) directives() []string {
	args := []string{"--maxmemory-policy", s.nodePolicy}
	if s.run.Features["huge-collection"] {
		args = append(args, "--maxmemory", strconv.Itoa(frontOnlyMemory))
	}
	if s.run.Features["db-directive"] {
		args = slices.Concat(args, []string{"--db-config", strconv.Itoa(s.run.cache.db)}, s.initial.args())
	}
	return args
}

// nodeLimits returns the directives that limit a node.
func (s *cacheSettings) nodeLimits() (args []string) {
	if s.run.Features["maxdisk"] {
		args = append(args, "--maxdisk", strconv.Itoa(maxDiskBytes))
	}
	if s.run.Features["no-overflow"] {
		args = append(args, "--overflow", "no", "--maxmemory", strconv.Itoa(maxMemoryBytes))
	}
	if s.hasNodeLimit() && s.run.Features["recover-shard"] {
		args = append(args, "--evict-for-replicas", "yes")
	}
	return args
}

// configure applies settings to a database of the healthy source.
func (r *Run) configure(db int, d dbSettings) error {
	c := r.source.newClient(0)
	defer c.close()
	_, err := c.retry(append([]string{"DB.CONFIG", strconv.Itoa(db)}, d.args()...)...)
	return err
}

// protect keeps a database's keys from being evicted.
func (r *Run) protect(db int) error {
	if r.settings.nodePolicy == "noeviction" {
		return nil
	}
	return r.configure(db, dbSettings{policy: "noeviction"})
}

func (s *cacheSettings) setup() error {
	if !s.run.Features["db-limit"] || s.run.Features["db-directive"] {
		return nil
	}
	return s.run.configure(s.run.cache.db, s.initial)
}

var errSettingsBusy = errors.New("an earlier change may still take effect")

// change sends one DB.CONFIG to a node.
func (s *cacheSettings) change(via *Node, d dbSettings) error {
	s.mu.Lock()
	if s.changing || time.Now().Before(s.busyUntil) {
		s.mu.Unlock()
		return errSettingsBusy
	}
	s.changing, s.periods = true, append(s.periods, settingsPeriod{dbSettings: d})
	s.mu.Unlock()

	event := history.Event{From: s.run.history.Now(), Impact: history.Harmless}
	_, err := via.Command(append([]string{"DB.CONFIG", strconv.Itoa(s.run.cache.db)}, d.args()...)...)
	event.Description = fmt.Sprintf("DB.CONFIG %v on %s: %v", d.args(), via.name(), err)
	s.run.addEvent(event)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.changing = false
	last := len(s.periods) - 1
	switch {
	case errors.Is(err, errNotSent):
		s.periods = s.periods[:last]
	case err != nil:
		s.busyUntil = time.Now().Add(lateChangeTimeout)
	default:
		for i := range s.periods[:last] {
			if s.periods[i].end.IsZero() {
				s.periods[i].end = time.Now()
			}
		}
	}
	return err
}

// since returns the settings that may have been in force at or after a time.
func (s *cacheSettings) since(t time.Time) (list []dbSettings) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.periods {
		if p.end.IsZero() || p.end.After(t) {
			list = append(list, p.dbSettings)
		}
	}
	return list
}

// allowsEviction reports whether a key of a kind may be evicted under the settings. The policy must cover the key, and
// the data must be able to come near a limit after a point in time.
func (s *cacheSettings) allowsEviction(d dbSettings, kind *keyKind, since time.Time) bool {
	policy := d.policy
	if policy == "default" {
		policy = s.nodePolicy
	}
	covered := !kind.neverEvicted && (slices.Contains(allKeysPolicies, policy) || kind.hasTTL && slices.Contains(volatilePolicies, policy))
	// A feed can fill any limit.
	canFill := d.maxBytes > 0 && (s.run.Features["feeds"] || float64(s.run.cache.maxBytes()) >= nearlyFull*float64(d.maxBytes))
	return covered && (canFill || s.hasNodeLimit() || since.Add(-volumeAftermath).UnixNano() < s.run.source.shrunkenAt.Load())
}

// read returns the settings that all nodes of a cluster report.
func (s *cacheSettings) read(c *Cluster) (d dbSettings, err error) {
	for i, n := range c.Members {
		reply, err := n.Command("DB.CONFIG", strconv.Itoa(s.run.cache.db))
		if err != nil {
			return d, err
		}
		got := dbSettings{policy: byName(reply)["policy"].Text}
		if got.maxBytes, _ = strconv.Atoi(byName(reply)["maxbytes"].Text); i > 0 && got != d {
			return d, fmt.Errorf("%s has the settings %v, and other nodes %v", n.name(), got, d)
		}
		d = got
	}
	return d, nil
}

// verify checks that the source has the settings of the last acknowledged change, or of a later one.
func (s *cacheSettings) verify() error {
	time.Sleep(time.Until(s.busyUntil))
	return eventually("the settings are wrong", func() (err error) {
		if s.verified, err = s.read(s.run.source); err == nil && !slices.Contains(s.since(time.Now()), s.verified) {
			err = fmt.Errorf("got %v, want one of %v", s.verified, s.since(time.Now()))
		}
		return err
	})
}

// verifyCopy checks that a restored or promoted cluster has the settings that verify has found.
func (s *cacheSettings) verifyCopy(c *Cluster) error {
	return eventually("the settings are not those of the source", func() error {
		got, err := s.read(c)
		if err == nil && got != s.verified {
			err = fmt.Errorf("got %v, want %v", got, s.verified)
		}
		return err
	})
}

// changeSettings is the operation that gives the cache a new limit and policy.
func changeSettings(r *Run, s history.Step, rng *rand.Rand) error {
	return r.settings.change(r.source.adminNode(s), r.settings.random(rng))
}

// changeSettingsBeforeOutage crashes all nodes while their checkpoints have other settings than their logs. The older
// settings evict many keys, and the newer ones few or none.
func changeSettingsBeforeOutage(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	via, strict := r.source.adminNode(s), dbSettings{r.settings.tightLimit(), pick(rng, allKeysPolicies...)}
	err := r.settings.change(via, strict)
	if err == nil {
		time.Sleep(pollInterval)
		r.source.compact()
		err = r.settings.change(via, dbSettings{pick(rng, 0, r.settings.roomyLimit()), r.settings.randomPolicy(rng)})
	}
	if err != nil {
		return skipped + " an outage after DB.CONFIG: " + err.Error(), noUndo
	}
	time.Sleep(settingsDelay + time.Second + randomDuration(rng, time.Second))
	return outage(r.source, s, rng)
}
