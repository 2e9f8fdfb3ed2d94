package hotkeys

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// Limits of each event loop's summaries.
const (
	capacityFactor = 8    // tracked keys per reported key
	maxKeys        = 2048 // limit on tracked keys, unless more are to be reported
	maxKeyBytes    = 1024 // longer keys are ignored
)

// A window begins by counting every command, and halves its rate after each samplesPerRate samples, down to the configured one.
// So light traffic is counted exactly, and heavy traffic costs little more than the configured rate.
const (
	samplesPerRate = 2000
	// minKeySamples is the number of samples below which chance dominates a key's count, so that the key is not reported.
	minKeySamples = 10
)

// capacityFor returns the number of keys to track in order to report topK keys.
func capacityFor(topK int) int { return max(min(capacityFactor*topK, maxKeys), topK) }

// sampler selects events at random. It draws the gap to the next sample, so a skipped event costs only a decrement.
type sampler struct{ skip int }

func (s *sampler) drawSkip(sampleRate float64) {
	s.skip = 0
	if sampleRate < 1 {
		s.skip = int(min(rand.ExpFloat64()/-math.Log1p(-sampleRate), math.MaxInt32))
	}
}

func (s *sampler) next(sampleRate float64) bool {
	if s.skip > 0 {
		s.skip--
		return false
	}
	s.drawSkip(sampleRate)
	return true
}

// Counter holds the statistics of one event loop. Only the loop's goroutine may use it.
type Counter struct {
	settings *Settings
	now      func() time.Time

	usageConfig *usageConfig
	sampler     sampler
	usage       *summary
	samples     uint64
	sampleRate  float64 // the current one
	windowStart time.Time
	lastWindow  Window

	session        *Session
	sessionSampler sampler
	cost           SessionCost
	cpu, net       *summary
}

// Window holds the results of one tracking window.
type Window struct {
	Keys    []Count // accesses per second, multiplied by 1000
	Samples uint64
	Noise   uint64        // counts below this are unreliable; 0 if every command was counted
	Lasted  time.Duration // 0 if there is no completed window
}

// Hottest adds up the windows of several event loops, and returns up to topK keys whose counts are reliable, in descending order.
func Hottest(topK int, windows []Window) []Count {
	var lists [][]Count
	var noise uint64
	for _, w := range windows {
		lists, noise = append(lists, w.Keys), max(noise, w.Noise)
	}
	return slices.DeleteFunc(Merge(topK, lists...), func(c Count) bool { return c.Least < noise })
}

// SessionCost is the total cost of commands with keys since a session began. Slots covers only the selected slots.
type SessionCost struct{ All, Slots, Sampled Cost }

// Cost is the CPU time of commands, and the size of their requests and replies.
type Cost struct {
	Time  time.Duration
	Bytes uint64
}

func (c *Cost) add(d Cost) {
	c.Time += d.Time
	c.Bytes += d.Bytes
}

// Add adds another loop's cost.
func (c *SessionCost) Add(d SessionCost) {
	c.All.add(d.All)
	c.Slots.add(d.Slots)
	c.Sampled.add(d.Sampled)
}

// Share holds one event loop's results for a session.
type Share struct {
	Cost     SessionCost
	CPU, Net []Count // in nanoseconds and bytes, respectively
}

// NewCounter returns a counter that uses the settings s. now is the event loop's clock.
func NewCounter(s *Settings, now func() time.Time) Counter { return Counter{settings: s, now: now} }

// Wants returns the modes in which to record the next command: Used, Charged, both or 0.
func (c *Counter) Wants() uint32 {
	modes := c.settings.modes.Load()
	if modes&Used == 0 {
		return modes
	}
	return c.sample(modes)
}

func (c *Counter) sample(modes uint32) uint32 {
	if c.sampler.skip > 0 {
		c.sampler.skip--
		return modes &^ Used
	}
	if r := c.settings.usageConfig.Load(); r != c.usageConfig {
		c.applyConfig(r)
	}
	if c.usageConfig == nil || !c.sampler.next(c.sampleRate) {
		modes &^= Used
	}
	return modes
}

// applyConfig switches to a new configuration and restarts the current window. It keeps the last completed window,
// unless r is nil.
func (c *Counter) applyConfig(r *usageConfig) {
	c.usageConfig = r
	if c.usage = nil; r == nil {
		c.lastWindow = Window{}
		return
	}
	c.lastWindow.Keys = Merge(r.topK, c.lastWindow.Keys)
	c.startWindow()
}

func (c *Counter) startWindow() {
	c.usage, c.samples, c.windowStart = newSummary(capacityFor(c.usageConfig.topK)), 0, c.now()
	c.setSampleRate(1)
}

func (c *Counter) setSampleRate(rate float64) {
	c.sampleRate = max(rate, c.usageConfig.sampleRate)
	c.sampler.drawSkip(c.sampleRate)
}

// sampleWeight returns the number of accesses that a sample now stands for, multiplied by 1000.
func (c *Counter) sampleWeight() uint64 { return uint64(1000 / c.sampleRate) }

// Turn starts a new window if the current one has elapsed. A window that has lasted more than twice its length, because
// the loop stalled, has meaningless rates and is discarded.
func (c *Counter) Turn() {
	if r := c.settings.usageConfig.Load(); r != c.usageConfig {
		c.applyConfig(r)
	}
	if c.usageConfig == nil {
		return
	}
	elapsed := c.now().Sub(c.windowStart)
	if elapsed < c.usageConfig.window {
		return
	}
	c.lastWindow = Window{}
	if elapsed <= 2*c.usageConfig.window {
		perSecond := func(n uint64) uint64 { return uint64(float64(n) / elapsed.Seconds()) }
		c.lastWindow = Window{Keys: c.usage.counts(), Samples: c.samples, Lasted: elapsed}
		if c.sampleRate < 1 {
			c.lastWindow.Noise = perSecond(minKeySamples * c.sampleWeight())
		}
		for i := range c.lastWindow.Keys {
			k := &c.lastWindow.Keys[i]
			k.Least = perSecond(k.Least)
		}
	}
	c.startWindow()
}

// Add records a completed command in the modes that Wants returned. keyIndexes holds the positions of its keys in args.
func (c *Counter) Add(modes uint32, db int, args [][]byte, keyIndexes []int, cost Cost) {
	if len(keyIndexes) == 0 {
		return
	}
	if modes&Used != 0 {
		c.addUse(db, args, keyIndexes)
	}
	if modes&Charged != 0 {
		c.addCost(args, keyIndexes, cost)
	}
}

func (c *Counter) addUse(db int, args [][]byte, keyIndexes []int) {
	c.samples++
	for _, i := range keyIndexes {
		if len(args[i]) <= maxKeyBytes {
			c.usage.add(db, args[i], c.sampleWeight())
		}
	}
	if c.samples%samplesPerRate == 0 {
		c.setSampleRate(c.sampleRate / 2)
	}
}

// addCost adds a command's cost to the current session, divided evenly among its keys.
func (c *Counter) addCost(args [][]byte, keyIndexes []int, cost Cost) {
	x := c.settings.session.Load()
	if x == nil {
		return
	}
	if c.session != x {
		c.session, c.cost = x, SessionCost{}
		c.cpu, c.net = newSummary(capacityFor(x.Most)), newSummary(capacityFor(x.Most))
		c.sessionSampler.drawSkip(1 / float64(x.Ratio))
	}
	c.cost.All.add(cost)
	if x.selectedSlots != nil && !x.selectedSlots[keyspace.Slot(args[keyIndexes[0]])] {
		return
	}
	c.cost.Slots.add(cost)
	if !c.sessionSampler.next(1 / float64(x.Ratio)) {
		return
	}
	c.cost.Sampled.add(cost)
	n := uint64(len(keyIndexes))
	for _, i := range keyIndexes {
		if len(args[i]) > maxKeyBytes {
			continue
		}
		if x.CPU {
			c.cpu.add(0, args[i], uint64(max(cost.Time, 0))/n)
		}
		if x.Net {
			c.net.add(0, args[i], cost.Bytes/n)
		}
	}
}

// LastWindow returns the last completed window.
func (c *Counter) LastWindow() Window {
	c.Turn()
	return c.lastWindow
}

// Reset drops all counts.
func (c *Counter) Reset() {
	*c = NewCounter(c.settings, c.now)
	c.Turn()
}

// Share returns this event loop's results for the session x.
func (c *Counter) Share(x *Session) Share {
	if c.session != x {
		return Share{}
	}
	return Share{c.cost, c.cpu.counts(), c.net.counts()}
}
