package archiver

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// maxClockOffset is by how much an entry may be dated before its predecessor, unless the shard's clock has been reset.
const maxClockOffset = 5 * time.Second

// resetsClock reports whether a log entry, which may be nil, resets the shard's clock.
func resetsClock(entry []byte) bool {
	if !bytes.Contains(entry[:min(len(entry), 128)], []byte(command.ResetClock)) { // saves decoding
		return false
	}
	_, commands, _ := engine.DecodeHeader(entry) // after an error there are no commands
	_, args, _, err := engine.NextCommand(commands, nil)
	return err == nil && string(args[0]) == command.ResetClock
}
