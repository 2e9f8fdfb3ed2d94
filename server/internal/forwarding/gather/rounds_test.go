package gather

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/resp"
)

// keyless returns the split of a command for the shards 1 and 2. Shard 3 has no slots.
func keyless(scope route.Scope, args ...string) *Split {
	c := route.Call{Command: &route.Command{Name: args[0], Scope: scope}, Args: bytes.Fields([]byte(strings.Join(args, " ")))}
	return &Split{Calls: []route.Call{c}, Shards: func(late bool) []uint32 {
		if late {
			return []uint32{1, 2, 3}
		}
		return []uint32{1, 2}
	}}
}

// runParts returns the merged reply to a split whose parts answer has run.
func runParts(x *Split, answer func(p *Part) string) string {
	_ = x.Run(func(round []*Part) error { // no round fails
		for _, p := range round {
			p.Reply.Bytes = []byte(answer(p))
		}
		return nil
	})
	var w resp.Writer
	x.Merge(&w)
	return string(w.Buf)
}

func TestShardsWithoutSlotsComeLast(t *testing.T) {
	const ok, exists = "+OK\r\n", "-ERR Library exists\r\n"
	for _, c := range []struct {
		replies []string // of the shards that get the command
		want    string
	}{
		{[]string{ok, ok, ok}, ok},
		{[]string{ok, ok, exists}, ok},
		{[]string{ok, exists, ok}, exists},
		{[]string{exists, exists}, exists},
	} {
		x := keyless(route.Shards, "function|load")
		if got := runParts(x, func(p *Part) string { return append(c.replies, ok)[p.Shard-1] }); got != c.want || len(x.Parts) != len(c.replies) {
			t.Errorf("%q: got %q from %d parts, want %q", c.replies, got, len(x.Parts), c.want)
		}
	}
}

func TestReadsCoverEachSlotOnce(t *testing.T) {
	for second, want := range map[int]bool{9: true, 10: false, 11: true} {
		x := keyless(route.Database, "dbsize")
		x.Uncovered = index.SlotRange(0, 20)
		runParts(x, func(p *Part) string {
			p.Slots = []*index.Slots{index.SlotRange(0, 10), index.SlotRange(second, 20)}[p.Shard-1]
			return ":0\r\n"
		})
		if x.Outdated != want {
			t.Errorf("the second shard begins at slot %d: got Outdated %v, want %v", second, x.Outdated, want)
		}
	}
}

// TestScanReturnsEachKeyOnce assigns ranges of slots at random, and omits some. Each shard also lists the keys of the others.
func TestScanReturnsEachKeyOnce(t *testing.T) {
	slotOf := func(key string) int { return int(keyspace.Slot([]byte(key))) }
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		var owners [16]uint32
		for i := range owners {
			owners[i] = random.Uint32N(3)
		}
		shardOf := func(slot int) uint32 { return owners[slot*len(owners)/keyspace.SlotCount] }
		var keys, got []string
		for range random.IntN(30) {
			keys = append(keys, fmt.Sprint("k", random.Uint32()))
		}
		slices.SortFunc(keys, func(a, b string) int { return slotOf(a) - slotOf(b) })
		keys = slices.CompactFunc(keys, func(a, b string) bool { return slotOf(a) == slotOf(b) })
		page := func(p *Part) string {
			from, _ := strconv.ParseUint(string(p.Commands[0][1]), 10, 64)
			if want := shardOf(CursorSlot(from)); p.Shard != want {
				t.Fatalf("seed %d: a step reads shard %d, want %d", seed, p.Shard, want)
			}
			rest, next := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return slotOf(key) < CursorSlot(from) }), uint64(0)
			if n := random.IntN(4); len(rest) > n {
				rest, next = rest[:n], keyspace.SlotCursor(slotOf(rest[n]))
			}
			var w resp.Writer
			w.Array(2)
			w.BulkString(fmt.Sprint(next))
			w.Array(len(rest))
			for _, key := range rest {
				w.BulkString(key)
			}
			return string(w.Buf)
		}
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			x := keyless(route.Cursor, "scan", fmt.Sprint(cursor))
			x.Scan = Scan{ShardOf: shardOf, Steps: int(seed % 5)}
			cursor = 0
			x.Scan.Issue = func(next uint64) uint64 {
				cursor = next
				return next
			}
			got = append(got, slices.DeleteFunc(strings.Fields(runParts(x, page)), func(line string) bool { return line[0] != 'k' })...)
		}
		if want := slices.DeleteFunc(keys, func(key string) bool { return shardOf(slotOf(key)) == 0 }); !slices.Equal(got, want) {
			t.Errorf("seed %d: got %q, want %q", seed, got, want)
		}
	}
}

func TestScanTakesUniformBlocksAtOnce(t *testing.T) {
	bounds := []int{64, 100, 101, 640, 9000} // the shard changes at each, and is 0 before the first
	shardOf := func(slot int) uint32 {
		passed, _ := slices.BinarySearch(bounds, slot+1)
		return uint32(passed % 3)
	}
	bySlot, byBlock := Scan{ShardOf: shardOf}, Scan{ShardOf: shardOf, IsUniform: func(first int) bool {
		return !slices.ContainsFunc(bounds, func(b int) bool { return first < b && b < first+keyspace.SlotsPerBlock })
	}}
	slots := byBlock.Slots()
	for slot := range keyspace.SlotCount {
		if slots.Has(slot) != (shardOf(slot) != 0) {
			t.Fatalf("slot %d of shard %d is in the scope: %v", slot, shardOf(slot), slots.Has(slot))
		}
		want, _ := bySlot.Seek(keyspace.SlotCursor(slot))
		if got, _ := byBlock.Seek(keyspace.SlotCursor(slot)); got != want {
			t.Fatalf("a scan from slot %d begins at %d, want %d", slot, got, want)
		}
	}
}
