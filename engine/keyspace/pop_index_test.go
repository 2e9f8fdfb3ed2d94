package keyspace

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/larder-db/larder/internal/test/heapsize"
)

func popNoteOf(db int, key string, time, number uint64, part uint32) PopNote {
	e := popEntry{time: time, number: number, part: part, source: &popSource{popSourceName: popSourceName{db, key}}}
	return e.note(1)
}

func allPops(int, uint16) bool { return true }

func listUnparked(t *testing.T, x *PopIndex, limit int) (notes []PopNote) {
	for at := (PopCursor{Node: 1}); !at.Done; {
		piece := x.Previous(&at, limit, allPops)
		if len(notes) > 0 && len(piece) > 0 && notes[len(notes)-1].Number() == piece[0].Number() {
			t.Fatalf("the notes of ticket %d are divided", piece[0].Number())
		}
		notes = append(notes, piece...)
	}
	return notes
}

func TestIndexMatchesModel(t *testing.T) {
	var x PopIndex
	r, parked := rand.New(rand.NewPCG(1, 2)), map[PopNote]bool{}
	for step := range 30_000 {
		number := r.Uint64N(1500)
		n := popNoteOf(int(number%2), strconv.Itoa(int(number%5)), number*7%100, number, r.Uint32N(2))
		isParked, exists := parked[n]
		switch op := r.IntN(10); {
		case op < 4 && step/10_000 != 1:
			x.Add(n, 0)
			parked[n] = isParked
		case op < 6:
			x.Remove(n)
			delete(parked, n)
		case op < 9:
			x.Park([]PopNote{n})
			if exists {
				parked[n] = true
			}
		default:
			x.Unpark(1, []uint64{number})
			for part := range uint32(2) {
				binary.BigEndian.PutUint32(n.Receipt[24:], part)
				if parked[n] {
					parked[n] = false
				}
			}
		}
		if step%500 != 0 {
			continue
		}
		want := slices.DeleteFunc(slices.Collect(maps.Keys(parked)), func(n PopNote) bool { return parked[n] })
		slices.SortFunc(want, func(a, b PopNote) int { return bytes.Compare(b.Receipt[:], a.Receipt[:]) })
		if got := listUnparked(t, &x, 1+r.IntN(300)); !slices.Equal(got, want) || x.Len() != int64(len(parked)) {
			t.Fatalf("step %d: listed %d of %d notes, want %d of %d", step, len(got), x.Len(), len(want), len(parked))
		}
	}
	x.Swap(0, 2)
	x.RemoveIf(func(db int, _ uint16) bool { return db == 1 })
	for n := range parked {
		if n.DB == 0 {
			n.DB = 2
			x.Remove(n)
		}
	}
	if x.Len() != 0 || x.Bytes() != 0 || len(x.Nodes()) != 0 {
		t.Errorf("%d notes, %d bytes and the nodes %v remain", x.Len(), x.Bytes(), x.Nodes())
	}
}

func TestBytesMatchTheHeap(t *testing.T) {
	const notes = 40_000
	for _, keys := range []int{1, notes} {
		var x PopIndex
		note := func(i int) PopNote {
			return popNoteOf(0, "queue:number:"+strconv.Itoa(i%keys), uint64(i/100), uint64(i), 0)
		}
		heapsize.Check(t, x.Bytes, func() {
			for i := range notes {
				x.Add(note(i), 0)
			}
		}, func() {
			for i := range notes {
				if i%100 != 0 {
					x.Remove(note(i))
				}
			}
		})
	}
}
