package engine

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
)

// Every level that a later release may use passes through an entry, beside each combination of flags.
func TestEveryLevelIsEncodedBesideEveryFlag(t *testing.T) {
	args := [][]byte{[]byte("SET"), []byte("k"), []byte("v")}
	for level := 1; level <= math.MaxUint8; level++ {
		for flags := uint8(0); flags <= entryFlags>>4; flags++ {
			has := func(flag uint8) bool { return flags<<4&flag != 0 }
			want := Header{Level: uint8(level), Clock: 5, Seed: 6, OddResets: has(oddResetsFlag), followed: has(followedFlag)}
			if has(offsetFlag) {
				want.Offset, want.Correction = -7, 8
			}
			var b Batch
			b.AddWrite(command.Lookup(args[0]), 0, args)
			b.flags = flags << 4 & (importerFlag | followedFlag)
			b.Extension().EndedLedger = 9
			entry := b.Seal(want)

			got, commands, extension, err := splitEntryUpTo(math.MaxUint8, entry)
			if err != nil || got != want || !bytes.Equal(commands, appendCommand(nil, 0, args)) || (extension != nil) != (level >= calltag.Level) {
				t.Fatalf("got %+v, the commands %q, the extension %q and %v; want %+v", got, commands, extension, err, want)
			}
			if size := len(new(Batch).Seal(want)); size != want.Size() {
				t.Fatalf("an empty entry with %+v has %d bytes, and Size returns %d", want, size, want.Size())
			}
			_, _, err = DecodeHeader(entry)
			isRefused := errors.Is(err, ErrFeatureLevel) && strings.Contains(err.Error(), fmt.Sprintf("level %d,", level))
			if isRefused != (level > FeatureLevel) {
				t.Fatalf("at level %d, DecodeHeader returns %v", level, err)
			}
		}
	}
}

func TestMissingLevelIsMalformed(t *testing.T) {
	entry := new(Batch).Seal(Header{Level: levelFollows})
	for _, broken := range [][]byte{entry[:entryHeader], append(entry[:entryHeader:entryHeader], levelFollows-1)} {
		if _, _, err := DecodeHeader(broken); !errors.Is(err, ErrEntry) {
			t.Errorf("DecodeHeader of %x returns %v, want ErrEntry", broken, err)
		}
	}
}
