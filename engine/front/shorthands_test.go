package front

// This file has the accessors and shorthands that only tests use.

// UsedAt returns use with the time of last use set to now and the counter unchanged.
func UsedAt(use, now uint32) uint32 { return now<<secondsShift | counter(use) }
