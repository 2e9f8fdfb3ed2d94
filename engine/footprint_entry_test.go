package engine

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
)

func TestEntryFootprint(t *testing.T) {
	for commands, keys := range map[string]string{
		"SET a 1; MSET b 1 c 2":  "a b c",
		"RENAME a b":             "a b",
		"LARDER.EXPIRE a b":      "a b",
		"ZUNIONSTORE a 2 b c":    "a b c",
		"SET a 1; FLUSHDB":       "*",
		"SWAPDB 0 1":             "*",
		"EVAL return 1 a":        "*",
		"FUNCTION FLUSH":         "*",
		"SORT a STORE b":         "a b",
		"SORT a BY w* STORE b":   "*",
		"LARDER.SLOTS 1 2 3 4 5": "*",
	} {
		var b Batch
		for c := range strings.SplitSeq(commands, "; ") {
			args := bytes.Fields([]byte(c))
			b.AddWrite(command.Lookup(args[0]), 0, args)
		}
		got := EntryFootprint(b.Seal(Header{}))
		missing := slices.ContainsFunc(bytes.Fields([]byte(keys)), func(key []byte) bool { return !slices.Contains(got.Cells, CellOf(key)) })
		if got.All != (keys == "*") || !got.All && missing {
			t.Errorf("%s: footprint %+v, want %s", commands, got, keys)
		}
	}
}

func TestClockCorrectionAffectsAllKeys(t *testing.T) {
	var b Batch
	b.AddWrite(command.Lookup([]byte("DEL")), 0, bytes.Fields([]byte("DEL a")))
	if got := EntryFootprint(b.Seal(Header{Level: 9, Offset: 5, Correction: 5})); !got.All {
		t.Errorf("footprint %+v, want all keys", got)
	}
}
