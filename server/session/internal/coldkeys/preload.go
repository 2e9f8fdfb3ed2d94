package coldkeys

import "github.com/larder-db/larder/engine/keyspace"

// In a batch, the writes of light clients would wait for the cold keys of a heavy one. A large write, or a long pipeline of writes
// with many cold keys, therefore loads them first. A few cold keys, such as the filter's false positives among new keys, are loaded
// while their entry is synced.

const (
	// MinPreloadCommands is the number of later commands that must share the wait for a small write's keys.
	MinPreloadCommands = 16
	// maxPreloadArgs limits the time for which a loop searches a write for cold keys.
	maxPreloadArgs = 16384
	// A heavy client checks one write in preloadStride for cold keys, because that takes the shard's lock. It is a prime, so that a
	// pipeline with a pattern has all its commands checked.
	preloadStride = 7
	// A checked write with cold keys outweighs coldWriteScore without. The writes that follow a preload have none.
	coldWriteScore = 8
	maxWriteScore  = 8 * coldWriteScore
)

// ChecksWrite reports whether the caller should collect the cold keys of a write with the given number of arguments, which follows
// the given number of calls.
func (c *Client) ChecksWrite(args int, issued uint64, isHeavy bool) bool {
	isSampled := isHeavy && issued%preloadStride == 0
	return (args > keyspace.SmallFetch || isSampled) && args <= maxPreloadArgs && !c.timedOut
}

// Preloads records the number of cold keys of a checked write, and reports whether the write waits for them. hasLongPipeline reports
// whether MinPreloadCommands follow.
func (c *Client) Preloads(found int, hasLongPipeline func() bool) bool {
	if found == 0 {
		c.writeScore = max(c.writeScore-1, 0)
		return false
	}
	c.writeScore = min(c.writeScore+coldWriteScore, maxWriteScore)
	isOftenCold := c.writeScore > 2*coldWriteScore
	if found <= keyspace.SmallFetch && !(isOftenCold && hasLongPipeline()) {
		return false
	}
	if isOftenCold {
		c.writeScore = maxWriteScore // outlasts the samples among the preloaded writes
	}
	return true
}
