package engine

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/reply"
)

// benchMembers is the number of elements that the benchmarks add to a collection.
const benchMembers = 1 << 17

// scatteredMember writes the i-th of a pseudo-random sequence of 16-byte members to b.
func scatteredMember(b []byte, i uint64) {
	i = i * 0x9e3779b97f4a7c15 >> 44
	copy(b, "member:000000000")
	for j := len(b) - 1; j >= 7; j-- {
		b[j] = byte('0' + i%10)
		i /= 10
	}
}

// collectionBench is a command with the positions of the arguments that are filled with generated members or numbers.
type collectionBench struct {
	args    []string
	members []int
	numbers []int
	of      int // for a read, the index in benchWrites of the command that creates its collection
}

var (
	benchWrites = []collectionBench{
		{args: []string{"HSET", "h", "", ""}, members: []int{2, 3}},
		{args: []string{"SADD", "s", ""}, members: []int{2}},
		{args: []string{"ZADD", "z", "", ""}, members: []int{3}, numbers: []int{2}},
		{args: []string{"RPUSH", "l", ""}, members: []int{2}},
		{args: []string{"LPUSH", "l", ""}, members: []int{2}},
	}
	benchReads = []collectionBench{
		{args: []string{"HGET", "h", ""}, members: []int{2}},
		{args: []string{"SISMEMBER", "s", ""}, members: []int{2}, of: 1},
		{args: []string{"ZSCORE", "z", ""}, members: []int{2}, of: 2},
		{args: []string{"ZRANGE", "z", "77777", "77786"}, of: 2},
		{args: []string{"LINDEX", "l", ""}, numbers: []int{2}, of: 3},
	}
)

func (c *collectionBench) prepare() [][]byte {
	args := byteArgs(c.args...)
	for _, i := range c.members {
		args[i] = make([]byte, 16)
	}
	return args
}

func (c *collectionBench) fill(args [][]byte, i uint64) {
	for _, at := range c.members {
		scatteredMember(args[at], i)
	}
	for _, at := range c.numbers {
		args[at] = fmt.Append(args[at][:0], i*0x9e3779b97f4a7c15>>44)
	}
}

// writeBench applies n commands in batches.
func (e *testEngine) writeBench(b *testing.B, c *collectionBench, n int) {
	desc, args := lookup(c.args[0]), c.prepare()
	batch := Batch{Replies: silent{}}
	for i := range n {
		c.fill(args, uint64(i))
		batch.AddWrite(desc, 0, args)
		if batch.Writes() == benchBatch || i == n-1 {
			e.applyBench(b, &batch)
		}
	}
}

// BenchmarkCollectionWrite measures writes to large collections.
func BenchmarkCollectionWrite(b *testing.B) {
	for _, c := range benchWrites {
		b.Run(c.args[0], func(b *testing.B) {
			e := openTest(b, vfs.NewMem())
			defer e.close()
			e.writeBench(b, &c, benchMembers)
			b.ReportAllocs()
			b.ResetTimer()
			e.writeBench(b, &c, b.N)
		})
	}
}

// BenchmarkCollectionRead measures reads from large collections.
func BenchmarkCollectionRead(b *testing.B) {
	for _, c := range benchReads {
		b.Run(c.args[0], func(b *testing.B) {
			e := openTest(b, vfs.NewMem())
			defer e.close()
			e.writeBench(b, &benchWrites[c.of], benchMembers)
			desc, args := lookup(c.args[0]), c.prepare()
			r := e.NewReader()
			r.Begin(1, 1)
			defer r.End()
			b.ReportAllocs()
			b.ResetTimer()
			for i := range b.N {
				c.fill(args, uint64(i))
				if outcome, err := r.Do(desc, 0, args, reply.Discard); outcome != Answered || err != nil {
					b.Fatal(outcome, err)
				}
			}
		})
	}
}

// BenchmarkFilterRead measures lookups of existing items in two Bloom filters: one that is stored in its key's entry, and one that is
// stored in pieces.
func BenchmarkFilterRead(b *testing.B) {
	for _, items := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(items), func(b *testing.B) {
			e := openTest(b, vfs.NewMem())
			defer e.close()
			e.writeBench(b, &collectionBench{args: []string{"BF.RESERVE", "f", "0.001", fmt.Sprint(items)}}, 1)
			e.writeBench(b, &collectionBench{args: []string{"BF.ADD", "f", ""}, members: []int{2}}, 100_000)
			c := collectionBench{args: []string{"BF.EXISTS", "f", ""}, members: []int{2}}
			desc, args := lookup(c.args[0]), c.prepare()
			r := e.NewReader()
			r.Begin(1, 1)
			defer r.End()
			b.ReportAllocs()
			for i := uint64(0); b.Loop(); i++ {
				c.fill(args, i%100_000)
				if outcome, err := r.Do(desc, 0, args, reply.Discard); outcome != Answered || err != nil {
					b.Fatal(outcome, err)
				}
			}
		})
	}
}

// BenchmarkCollectionMemory reports the growth of resident size per member of 16 bytes.
func BenchmarkCollectionMemory(b *testing.B) {
	for _, c := range benchWrites {
		b.Run(c.args[0], func(b *testing.B) {
			for b.Loop() {
				e := openTest(b, vfs.NewMem())
				runtime.GC()
				before := residentSize(b)
				e.writeBench(b, &c, benchMembers)
				runtime.GC()
				b.ReportMetric(float64(e.Keys().Stats().Resident)/benchMembers, "arena/member")
				b.ReportMetric(float64(residentSize(b)-before)/benchMembers, "resident/member")
				e.close()
			}
		})
	}
}
