package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value/collection"
)

// maxSketchSteps limits the CPU time of one command on a filter or sketch. A step is about one access to a cell or bucket, or hashing bytesPerHashStep bytes.
const (
	maxSketchSteps   = 20_000_000
	bytesPerHashStep = 128
)

// enforcesLimits reports whether commands that would take too long are rejected. An importer's commands are exempt: the
// source has already executed them, so they must be applied.
func enforcesLimits(tx *keyspace.Tx) bool { return tx.Level() >= levelBoundedValues && !tx.Importer() }

// A step costs longSketchFactor on a value that is stored in pieces, and largeSketchFactor on a value above largeSketch
// bytes, which may have to be read from disk.
const (
	longSketchFactor  = 3
	largeSketch       = 32 << 20
	largeSketchFactor = 10
)

// checkSteps reports whether a command may take the given number of steps on a value of size bytes, and charges for
// them if so. Otherwise it writes the error.
func checkSteps(tx *keyspace.Tx, steps, size int, w reply.Writer) bool {
	switch {
	case size > largeSketch:
		steps *= largeSketchFactor
	case size > collection.LargeString:
		steps *= longSketchFactor
	}
	if steps > maxSketchSteps && enforcesLimits(tx) {
		w.Error(fmt.Sprintf("ERR the command needs more than %d million steps on this filter or sketch: send fewer items at once", maxSketchSteps/1_000_000))
		return false
	}
	chargeSteps(tx, steps)
	return true
}

// stepsPerShortCommand is the number of sketch steps, or units of JSON work, that take as long as a SET.
const stepsPerShortCommand = 6

// chargeSteps counts steps toward a script's budget, and toward the replay time that triggers a checkpoint.
func chargeSteps(tx *keyspace.Tx, steps int) {
	tx.Work(steps / stepsPerShortCommand)
	if tx.Level() >= levelBoundedValues {
		tx.Strive(steps * bytesPerStep)
	}
}

// hashingSteps returns the number of steps needed to hash every stride-th item once per sketch row.
func hashingSteps(items [][]byte, stride, rows int) (steps int) {
	for i := 0; i < len(items); i += stride {
		steps += rows * (1 + len(items[i])/bytesPerHashStep)
	}
	return steps
}
