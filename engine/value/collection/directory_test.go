package collection

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// directoryHome is a home with directories. It counts the nodes that are read through the tree.
type directoryHome struct {
	*memHome
	dirs      *Directories
	limit     int64
	cold      func(id uint32) bool // may be nil
	treeReads atomic.Int64
}

func (h *directoryHome) Directories() *Directories { return h.dirs }
func (h *directoryHome) DirectoryLimit() int64     { return h.limit }

func (h *directoryHome) Node(id uint32) []byte {
	h.treeReads.Add(1)
	return h.memHome.Node(id)
}

func (h *directoryHome) ResidentNode(id uint32) []byte {
	if h.cold != nil && h.cold(id) {
		return nil
	}
	return h.nodes[id]
}

const directoryFields = 3000

func directoryField(i int) []byte { return fmt.Append(nil, "field", i) }

// directoryValue is long, so that few fields make a tree of height 3.
func directoryValue(i int) string { return fmt.Sprint(i, strings.Repeat("v", 250)) }

// newDirectoryHash returns a hash of directoryFields fields, with the given collection number.
func newDirectoryHash(t *testing.T, dirs *Directories, number uint64) (*Hash, *directoryHome) {
	home := &directoryHome{memHome: newMemHome(t), dirs: dirs, limit: 1 << 20}
	home.lastNumber, home.seed = number-1, number
	h := &Hash{}
	h.Open(home)
	for i := range directoryFields {
		h.Set(directoryField(i), []byte(directoryValue(i)))
	}
	if h.load(); h.root.heights[0] < minDirectoryHeight {
		t.Fatalf("the tree has height %d, want at least %d", h.root.heights[0], minDirectoryHeight)
	}
	return h, home
}

// readFields checks the first n fields of a hash, and returns the share of the reads that searched the tree.
func readFields(t *testing.T, home *directoryHome, n int) float64 {
	t.Helper()
	var h Hash
	h.Open(home)
	before := home.treeReads.Load()
	for i := range n {
		if got, _ := h.Get(directoryField(i)); string(got) != directoryValue(i) {
			t.Errorf("field %d is %q, want %q", i, got, directoryValue(i))
			break
		}
	}
	return float64(home.treeReads.Load()-before) / float64(n*int(h.root.heights[0]))
}

func TestDirectoryMatchesModel(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 10))
	dirs := &Directories{}
	h, home := newDirectoryHash(t, dirs, 1)
	home.cold = func(uint32) bool { return r.IntN(20) == 0 }
	model := map[int]string{}
	for i := range directoryFields {
		model[i] = directoryValue(i)
	}
	const steps = 24_000 / long.RaceFactor
	for step := range steps {
		i := r.IntN(2 * directoryFields)
		switch growing := step/(steps/4)%2 == 0; {
		case step%1000 == 500: // a second tree, whose leaves the directory must not take for those of fields
			h.SetUntil(directoryField(-1), nil, 1)
		case step%1000 == 600:
			h.Delete(directoryField(-1))
		case step%100 == 0 && dirs.of(1) != nil: // a wrong entry, which may name a page or no node
			from := r.Uint64N(1 << hashBits)
			dirs.of(1).record(r.Uint32N(h.root.next+5), from, from+r.Uint64N(1<<(hashBits-4)))
		case growing:
			model[i] = directoryValue(step)
			h.Set(directoryField(i), []byte(model[i]))
		default:
			h.Delete(directoryField(i))
			delete(model, i)
		}
		for _, i := range [...]int{i, r.IntN(2 * directoryFields), r.IntN(2 * directoryFields)} {
			got, ok := h.Get(directoryField(i))
			if want, exists := model[i]; ok != exists || string(got) != want {
				t.Fatalf("step %d: field %d is %q, %v, want %q, %v", step, i, got, ok, want, exists)
			}
		}
	}
	if dirs.of(1) == nil {
		t.Error("the hash has no directory")
	}
	home.check(pairs)
}

// Reads skip the pages, also after the leaves have been split, and the directory stays within 1% of the hash's size.
func TestDirectoryFollowsSplits(t *testing.T) {
	dirs := &Directories{}
	h, home := newDirectoryHash(t, dirs, 1)
	for n := directoryFields; n < 2*directoryFields; n += directoryFields / 5 {
		readFields(t, home, n)
		readFields(t, home, n)
		if share := readFields(t, home, n); share > 0.05 {
			t.Errorf("%d fields: %.2f of the reads searched the tree, want at most 0.05", n, share)
		}
		if _, _, size := Nodes(home.root); dirs.Bytes() == 0 || dirs.Bytes() > size/100 {
			t.Errorf("%d fields: the directory has %d bytes, want 1 to %d", n, dirs.Bytes(), size/100)
		}
		for i := n; i < n+directoryFields/5; i++ {
			h.Set(directoryField(i), []byte(directoryValue(i)))
		}
	}
}

// Concurrent readers of collections that share a number, a slot, or too little memory get the right values.
func TestDirectoriesAreShared(t *testing.T) {
	dirs := &Directories{}
	const limit = 8000 // enough for one directory, but not for two
	var homes []*directoryHome
	for i, number := range []uint64{1, 1, 1 + directorySlots, 2} {
		h, home := newDirectoryHash(t, dirs, number)
		for j := range 100 * i { // gives the two collections with number 1 different leaves
			h.Set(directoryField(-1-j), []byte(directoryValue(j)))
		}
		home.limit = limit
		homes = append(homes, home)
	}
	var readers sync.WaitGroup
	for _, home := range append(homes, homes...) {
		readers.Go(func() { readFields(t, home, directoryFields) })
	}
	readers.Wait()
	for _, home := range homes {
		readFields(t, home, directoryFields)
		if n := dirs.Bytes(); n == 0 || n > limit {
			t.Errorf("the directories have %d bytes, want 1 to %d", n, limit)
		}
	}
	if dirs.Remove(2 + directorySlots); dirs.Bytes() == 0 {
		t.Error("Remove freed the directory of another collection")
	}
	if dirs.Remove(2); dirs.Bytes() != 0 {
		t.Errorf("%d bytes after Remove, want 0", dirs.Bytes())
	}
	homes[0].limit = 100
	if readFields(t, homes[0], directoryFields); dirs.Bytes() != 0 {
		t.Errorf("%d bytes with a limit of 100, want 0", dirs.Bytes())
	}
}
