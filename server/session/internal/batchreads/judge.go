package batchreads

import (
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

const (
	// minCallsToMeasure is the number of unfinished calls from which reads with the flag Fast count toward maxQuickBytes.
	minCallsToMeasure = 32
	// smallKeyBytes is the size of keys up to which a read is quick without a rehearsal. It is also the presumed size of a cold key.
	smallKeyBytes = 128 << 10
	// listedKeyBytes is the presumed size of a key's name in the reply to KEYS.
	listedKeyBytes = 64
)

// Kind classifies a read.
type Kind uint8

const (
	Quick   Kind = iota
	Cold         // it names cold keys
	Unnamed      // it may need cold keys that it does not name, or be a long script
	Long
	Waiting // it is a CACHE.FETCH that may have to wait for another client's value
)

// Cost is the expected cost of a read.
type Cost struct {
	Bytes int64 // the work of a quick read, or else an upper bound on the reply
	Kind  Kind
}

// Data examines the current state of a shard. The methods are those of engine.Reader, and take the locks that they need.
type Data interface {
	AllWarm() bool
	HasCold(desc *command.Command, db int, args [][]byte) bool
	Bytes(desc *command.Command, db int, args [][]byte) int
	TotalBytes(desc *command.Command, db int, args [][]byte) int64
	Len(db int) int64
	Rehearse(desc *command.Command, db int, args [][]byte) engine.Rehearsal
}

// Judge predicts the cost of a read that follows the given number of unfinished calls. The writes in flight may make the prediction
// wrong.
func (b *Budget) Judge(data Data, desc *command.Command, db int, args [][]byte, unfinished uint64) Cost {
	isFast := desc.Flags&command.Fast != 0 && !desc.Builds // a CACHE.FETCH of a long value needs a view
	var bytes int64
	switch {
	case desc.Flags&command.RunsScript != 0: // it has a budget of its own
	case !isFast:
		bytes = data.TotalBytes(desc, db, args)
	case unfinished >= minCallsToMeasure:
		bytes = int64(data.Bytes(desc, db, args))
	}
	switch {
	case desc.Flags&command.LongRead != 0 && len(desc.Keys) == 0:
		return Cost{data.Len(db) * listedKeyBytes, Long}
	case data.HasCold(desc, db, args):
		return Cost{max(bytes, smallKeyBytes), Cold}
	case desc.Flags&command.LongRead != 0:
		return Cost{bytes, Long}
	case isFast:
		return Cost{bytes, Quick}
	case !desc.NamesAll(args):
		runsScripts := command.RunsScripts(desc, args)
		if !b.unnamedAreQuick && (runsScripts || !data.AllWarm()) {
			return Cost{max(bytes, smallKeyBytes), Unnamed}
		}
		if runsScripts { // a rehearsal would write to the server's log
			return Cost{bytes, Quick}
		}
	}
	mayWait := desc.Builds && desc.MayBlock(args)
	if !mayWait && bytes <= smallKeyBytes && b.fitsQuick(bytes) {
		return Cost{bytes, Quick}
	}
	switch x := data.Rehearse(desc, db, args); {
	case mayWait && (x.Missing || !x.Answered):
		return Cost{bytes, Waiting}
	case !x.Answered:
		return Cost{bytes, Long}
	default:
		return Cost{int64(x.Effort), Quick}
	}
}
