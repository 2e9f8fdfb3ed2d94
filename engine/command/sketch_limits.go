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

// enforcesLimits reports whether a command that would take too long is refused. An importer's command has been executed by the source, and must be applied.
func enforcesLimits(tx *keyspace.Tx) bool { return tx.Level() >= boundedValues && !tx.Importer() }

// A step counts several times on a value that is stored in pieces, and more often on one beyond largeSketch bytes, which may have to be read from the disk.
const (
	longSketchFactor  = 3
	largeSketch       = 32 << 20
	largeSketchFactor = 10
)

// withinSteps reports whether a command may take so many steps on a value of a size. Otherwise it answers the error.
func withinSteps(tx *keyspace.Tx, steps, size int, w reply.Writer) bool {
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

// stepsPerShortCommand is how many steps on a sketch, or units of JSON work, take as long as a SET.
const stepsPerShortCommand = 6

// chargeSteps counts steps toward a script's budget, and toward the replay time that triggers a checkpoint.
func chargeSteps(tx *keyspace.Tx, steps int) {
	tx.Work(steps / stepsPerShortCommand)
	if tx.Level() >= boundedValues {
		tx.Strive(steps * bytesPerStep)
	}
}

// hashingSteps returns the steps for hashing every stride-th item once for each of so many rows.
func hashingSteps(items [][]byte, stride, rows int) (steps int) {
	for i := 0; i < len(items); i += stride {
		steps += rows * (1 + len(items[i])/bytesPerHashStep)
	}
	return steps
}
