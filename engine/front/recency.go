package front

import "math/bits"

// An entry's recency word records its use, for both LRU and LFU policies:
//
//	bits 8–31  time of the last use, in seconds modulo 2^24 (194 days)
//	bits 0–7   frequency of use, on a logarithmic scale; or unusedMark, and the time is then that of the load
//
// The word is local to the replica and is not part of the replicated state. Readers load and store the whole word
// under the shared lock, so one of two concurrent uses may go uncounted.

// NewFrequency is the initial frequency counter. It is above zero so that a new key is not evicted before it can be
// used again.
const NewFrequency = 5

const (
	secondsShift = 8
	secondsMask  = 1<<24 - 1
	maxFrequency = 1<<8 - 1
	// unusedMark is a value that counters skip. A flag would halve the range of the times.
	unusedMark = maxFrequency - 1
)

// Unused returns the recency word of an entry that is loaded at now, and has not been used since. Within the front, it ranks like
// a new entry, so that it stays until the command that needs it has run. For all other purposes, its key is still cold.
func Unused(now uint32) uint32 { return now<<secondsShift | unusedMark }

// IsUnused reports whether use is a result of Unused.
func IsUnused(use uint32) bool { return use&maxFrequency == unusedMark }

// counter returns the frequency counter of use, without decay.
func counter(use uint32) uint32 {
	if IsUnused(use) {
		return NewFrequency
	}
	return use & maxFrequency
}

// FreshUse returns the recency word of an entry that is first used at now, in seconds.
func FreshUse(now uint32) uint32 { return now<<secondsShift | NewFrequency }

// WithFrequency returns the recency word with the given time of last use and counter.
func WithFrequency(now uint32, frequency uint8) uint32 {
	if frequency == unusedMark {
		frequency++
	}
	return now<<secondsShift | uint32(frequency)
}

// Idle returns the seconds from the last use until now, modulo 194 days.
func Idle(use, now uint32) uint32 { return (now - use>>secondsShift) & secondsMask }

// UseTime returns the time of the last use, in seconds.
func UseTime(use, now uint32) uint32 { return now - min(Idle(use, now), now) }

// Reused returns use with its counter raised above that of a new entry. It marks an entry that was used again in a
// later second.
func Reused(use uint32) uint32 { return use&^maxFrequency | max(counter(use), NewFrequency+1) }

// WeightedIdle returns the idle time weighted by frequency. For an entry used within a single second only, as by a
// scan, the unit is 1/64 second. Each counter step above NewFrequency, up to three, makes an entry age four times
// more slowly. A scan therefore displaces the entries of other scans first, while unused entries are still evicted
// eventually.
func WeightedIdle(use, now uint32) uint32 {
	steps := min(max(counter(use), NewFrequency)-NewFrequency, 3)
	return (Idle(use, now) + 1) << (6 - 2*steps)
}

// LFU configures how the frequency counter grows and decays. The formulas are those of lfu-log-factor and
// lfu-decay-time in redis.conf.
type LFU struct {
	LogFactor    uint32 // a counter c > 5 grows with probability 1/((c-5)*LogFactor+1)
	DecayMinutes uint32 // the counter decreases by one per this many idle minutes; 0: never
}

// Frequency returns the counter of use after decaying it until now.
func (p LFU) Frequency(use, now uint32) uint8 {
	n := counter(use)
	if p.DecayMinutes == 0 {
		return uint8(n)
	}
	minutes := (Idle(use, now) + 59 - now%60) / 60 // minute boundaries crossed since the last use
	return uint8(n - min(n, minutes/p.DecayMinutes))
}

// Used returns the recency word after a use at now. draw must be a uniformly random number.
func (p LFU) Used(use, now uint32, draw uint64) uint32 {
	n := uint32(p.Frequency(use, now))
	if n < maxFrequency {
		above := max(n, NewFrequency) - NewFrequency
		// draw * x stays below 2^64 with probability 1/x.
		if carry, _ := bits.Mul64(draw, uint64(above)*uint64(p.LogFactor)+1); carry == 0 {
			n++
		}
	}
	return WithFrequency(now, uint8(n))
}
