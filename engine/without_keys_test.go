package engine

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
)

func TestEntriesWithoutKeys(t *testing.T) {
	const slotStep = "LARDER.SLOTS FREEZE 7 1 0-9"
	for _, c := range []struct {
		commands   []string
		correction int64
		want       []string // nil for no entry
	}{
		{commands: nil, want: []string{}},
		{commands: []string{"SET a 1", "LARDER.EVICT all a", "EVAL script 0"}},
		{commands: []string{"SET a 1"}, correction: 5000, want: []string{}},
		{commands: []string{slotStep}, want: []string{slotStep}},
		{commands: []string{"SET a 1", "FUNCTION FLUSH", "DEL a", "FLUSHDB"}, want: []string{"FUNCTION FLUSH", "FLUSHDB"}},
		{commands: []string{"LARDER.IMPORT 7 1 1 99 \x02\x00\x03key"}, want: []string{"LARDER.IMPORT 7 1 1 99 "}},
		{commands: []string{"LARDER.ADOPTFEED definition end"}, want: []string{"LARDER.CREATEFEED definition"}},
	} {
		var b Batch
		for _, text := range c.commands {
			args := bytes.Split([]byte(text), []byte(" "))
			b.AddWrite(command.Lookup(args[0]), 3, args)
		}
		header := Header{Level: FeatureLevel, Clock: 1234, Seed: 9, Offset: c.correction, Correction: c.correction}
		entry, err := WithoutKeys(b.Seal(header))
		if err != nil || (entry == nil) != (c.want == nil) {
			t.Fatalf("%q: got the entry %q and the error %v, want %q", c.commands, entry, err, c.want)
		}
		if entry == nil {
			continue
		}
		h, rest, err := DecodeHeader(entry)
		var got []string
		for db := 3; err == nil && db == 3 && len(rest) > 0; {
			var args [][]byte
			if db, args, rest, err = NextCommand(rest, nil); db == 3 {
				got = append(got, string(bytes.Join(args, []byte(" "))))
			}
		}
		if err != nil || h != header || !slices.Equal(got, c.want) {
			t.Errorf("%q: got %+v with %q and the error %v, want %+v with %q", c.commands, h, strings.Join(got, "; "), err, header, c.want)
		}
	}
}
