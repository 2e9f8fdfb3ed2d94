package verdict

import (
	"cmp"
	"maps"
	"slices"

	"github.com/larder-db/larder/internal/lock"
)

// Logged is a verdict with its own index in the log.
type Logged struct {
	Verdict
	At uint64
}

// Table indexes the verdicts in a log. It is safe for concurrent use, and the zero value is empty.
type Table struct {
	mu struct {
		lock.Leaf
		byEntry map[uint64][]Logged // by the index of the script's entry; sorted by At
		first   uint64              // the highest argument of DeleteBelow
	}
}

// Add records a verdict, unless the table has it.
func (t *Table) Add(v Logged) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.byEntry == nil {
		t.mu.byEntry = map[uint64][]Logged{}
	}
	list := t.mu.byEntry[v.Index]
	position, found := slices.BinarySearchFunc(list, v.At, func(x Logged, at uint64) int { return cmp.Compare(x.At, at) })
	if !found {
		t.mu.byEntry[v.Index] = slices.Insert(list, position, v)
	}
}

// Find returns the first verdict on a script. It counts once the log is committed up to it.
func (t *Table) Find(id ID) (_ Logged, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return firstOn(t.mu.byEntry[id.Index], id)
}

func firstOn(list []Logged, id ID) (_ Logged, ok bool) {
	for _, v := range list {
		if v.ID == id {
			return v, true
		}
	}
	return Logged{}, false
}

// Stops returns the verdicts that have stopped scripts of an applied entry.
func (t *Table) Stops(index uint64) (stops []Verdict) {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := t.mu.byEntry[index]
	for _, v := range list {
		if first, _ := firstOn(list, v.ID); first == v && v.StopAt > 0 {
			stops = append(stops, v.Verdict)
		}
	}
	return stops
}

// DeleteFrom removes the verdicts whose own index is at least from, and returns them in the order of the log.
func (t *Table) DeleteFrom(from uint64) (deleted []Logged) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for index, list := range t.mu.byEntry {
		if kept := slices.IndexFunc(list, func(v Logged) bool { return v.At >= from }); kept >= 0 {
			deleted = append(deleted, list[kept:]...)
			t.mu.byEntry[index] = list[:kept]
		}
	}
	slices.SortFunc(deleted, func(a, b Logged) int { return cmp.Compare(a.At, b.At) })
	return deleted
}

// DeleteBelow removes the verdicts on entries below first.
func (t *Table) DeleteBelow(first uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if first > t.mu.first {
		t.mu.first = first
		maps.DeleteFunc(t.mu.byEntry, func(index uint64, _ []Logged) bool { return index < first })
	}
}
