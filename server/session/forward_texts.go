package session

import (
	"bytes"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// A read-only script in a tag names its source and its user's permissions by their hashes, if the replicated state has them. If
// not, it has them in full, and the loop's next write to the shard is preceded by a command that adds them to the state.

// maxWantedTexts limits loopShard.wantedTexts, and the texts that a batch adds for reads.
const maxWantedTexts = 8

// maxWantedTextAge limits how long a text waits for a write. Keyspace.PlanText reserves room for the text only temporarily, so a later
// addition could evict a script that entries in flight name by its hash.
const maxWantedTextAge = 5 * time.Second

// wantedText is a command that adds a text to the state.
type wantedText struct {
	args      [][]byte
	plannedAt time.Duration // monotonic
}

// abbreviateRead returns the arguments with which a read goes into a tag.
func (ls *loopShard) abbreviateRead(desc *command.Command, args [][]byte) [][]byte {
	if desc.Flags&command.RunsScript == 0 && desc != command.Exec() {
		return args
	}
	a := command.Abbreviator{Keys: ls.shard.Engine.Keys(), Now: process.Uptime()}
	args, keep := a.AbbreviateRead(desc, args)
	for _, c := range keep {
		isWanted := slices.ContainsFunc(ls.wantedTexts, func(t wantedText) bool { return slices.EqualFunc(t.args, c, bytes.Equal) })
		if len(ls.wantedTexts) < maxWantedTexts && !isWanted {
			ls.wantedTexts = append(ls.wantedTexts, wantedText{args: c, plannedAt: a.Now})
		}
	}
	return args
}

// addWantedTexts appends the commands that reads have asked for, except stale ones and those that the batch has already.
func (b *batch) addWantedTexts() {
	now := process.Uptime()
	for _, t := range b.owner.wantedTexts {
		if now-t.plannedAt > maxWantedTextAge {
			continue
		}
		if c := t.args; len(b.keptTexts) < maxWantedTexts && !containsCommand(b.keptTexts, c) {
			b.keptTexts = append(b.keptTexts, c)
			b.addInternal(0, c)
		}
	}
	b.owner.wantedTexts = nil
}

func containsCommand(list [][][]byte, args [][]byte) bool {
	return slices.ContainsFunc(list, func(other [][]byte) bool { return slices.EqualFunc(other, args, bytes.Equal) })
}
