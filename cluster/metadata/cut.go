package metadata

import "errors"

// Position identifies an entry in a shard's log.
type Position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// Cut is a restore point: a position in the log of each shard. If it includes a write, it includes all writes that were
// acknowledged before that one was sent.
type Cut struct {
	Time   int64               `json:"time" doc:"Unix milliseconds"`
	Shards map[uint32]Position `json:"shards" doc:"By shard: the last entry that the restore point includes"`
}

// ErrNoRestorePoint is returned when no restore point could be created. Writes continue normally.
var ErrNoRestorePoint = errors.New("no restore point was created")
