package document

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

func newIndexes() *Indexes { return &Indexes{MakeRoom: func(int64) bool { return true }} }

// largeContainer returns an object with the members k0, k1 and so on, or an array.
func largeContainer(isObject bool, children int, child func() string) string {
	parts := make([]string, children)
	for i := range parts {
		parts[i] = child()
		if isObject {
			parts[i] = fmt.Sprintf(`"k%d":%s`, i, parts[i])
		}
	}
	if isObject {
		return "{" + strings.Join(parts, ",") + "}"
	}
	return "[" + strings.Join(parts, ",") + "]"
}

// indexedDocument is a stored document and its indexes, which may be nil.
type indexedDocument struct {
	testPieces
	indexes *Indexes
}

// change applies an operation as a command does, and returns the selected offsets and the work.
func (d *indexedDocument) change(t *testing.T, pathText string, choose func(*Budget) (Operation, func(head []byte) bool)) (offsets []int, work int) {
	t.Helper()
	if d.indexes == nil {
		d.indexes = newIndexes()
	}
	budget := new(Budget)
	tree := OpenPieces(d, budget)
	tree.UseIndexes(d.indexes)
	path, err := ParsePath([]byte(pathText))
	if err == nil {
		offsets, err = tree.Find(path)
	}
	op, fits := choose(budget)
	targets := slices.DeleteFunc(Places(offsets), func(at int) bool { return !fits(tree.Head(at)) })
	if err == nil && len(targets) > 0 {
		if tree, err = tree.Edit(targets, op); err == nil {
			tree.Commit(d)
			d.indexes = tree.UpdateIndexes(d)
		}
	}
	if err != nil {
		t.Fatal(pathText, err)
	}
	return offsets, budget.Work
}

// randomEdit returns a path into the document of TestIndexesChangeNoResult, and an operation for it.
func randomEdit(t *testing.T, r *rand.Rand, step int) (path string, choose func(*Budget) (Operation, func([]byte) bool)) {
	containers := []string{"$[0]", "$[1]", "$[2]", "$[3][0]", "$[3][-1]"}
	container, isObject := containers[r.IntN(len(containers))], r.IntN(2) == 0
	child := func() string {
		if i := []int{0, 31, 32, r.IntN(200), r.IntN(200), -1}[r.IntN(6)]; !isObject {
			return fmt.Sprintf("[%d]", i)
		}
		return fmt.Sprintf(".k%d", []int{r.IntN(200), step - r.IntN(min(step, 50)+1)}[r.IntN(2)])
	}
	is := func(kind Kind) func([]byte) bool { return func(head []byte) bool { return KindOf(head) == kind } }
	all, node, fraction := func([]byte) bool { return true }, parsed(t, randomJSON(r, 1)), []int{0, 0, 2, 5, 10, 10}[r.IntN(6)]
	fixed := func(op Operation, fits func([]byte) bool) func(*Budget) (Operation, func([]byte) bool) {
		return func(*Budget) (Operation, func([]byte) bool) { return op, fits }
	}
	switch n := r.IntN(200); {
	case n < 1:
		return container, fixed(Replacing(parsed(t, largeContainer(isObject, 200, func() string { return randomJSON(r, 1) }))), all)
	case n < 3:
		keeps := []int{1000, 190, 0}[r.IntN(3)]
		return container, func(b *Budget) (Operation, func([]byte) bool) {
			return Trimming(b, func(n int) (int, int) { return min(n, 1), max(min(n, 1), min(n, keeps)) }), is(Array)
		}
	case n < 40:
		return container + child(), fixed(Replacing(node), all)
	case n < 60:
		return container + child(), fixed(Extending([]byte("more")), is(String))
	case n < 90:
		return container + child(), fixed(Removing(), all)
	case n < 95:
		return container + []string{"[30:34]", "['k31','k32','k90']"}[r.IntN(2)], fixed(Replacing(node), all)
	case n < 110:
		patch := parsed(t, fmt.Sprintf(`{"k%d":null,"k%d":1,"k%d":{"a":"b"}}`, r.IntN(100), 100+r.IntN(100), 200+step))
		return container, func(b *Budget) (Operation, func([]byte) bool) { return Merging(b, patch), is(Object) }
	case n < 130:
		return container, fixed(Adding(fmt.Append(nil, "new", step), node), is(Object))
	case n < 135: // behind a container, whose last block must not grow
		return "$[3]", func(b *Budget) (Operation, func([]byte) bool) {
			return Inserting(b, node, 1, func(int) int { return 1 }), all
		}
	}
	count := []int{1, 1, 1, 1, 1, 40}[r.IntN(6)]
	return container, func(b *Budget) (Operation, func([]byte) bool) {
		return Inserting(b, bytes.Repeat(node, count), count, func(n int) int { return n * fraction / 10 }), is(Array)
	}
}

// Replicas differ in their indexes, and must get the same documents and count the same work.
func TestIndexesChangeNoResult(t *testing.T) {
	completed := 0
	for seed := range uint64(long.Shrink(40, 8)) {
		r := rand.New(rand.NewPCG(seed, 7))
		container := func(isObject bool) string {
			return largeContainer(isObject, 200, func() string { return randomJSON(r, 1) })
		}
		doc := parsed(t, fmt.Sprintf("[%s,%s,%s,[%s,%s]]", container(false), container(true), container(true), container(false), container(false)))
		pieceSize := 500 + r.IntN(4000)
		indexed := &indexedDocument{testPieces: testPieces{doc: doc, pieceSize: pieceSize}}
		walked := &indexedDocument{testPieces: testPieces{doc: bytes.Clone(doc), pieceSize: pieceSize}}
		for step := range 1500 {
			path, choose := randomEdit(t, r, step)
			walked.indexes = &Indexes{MakeRoom: func(int64) bool { return false }}
			flatPath, _ := ParsePath([]byte(path))
			want, _ := flatPath.Find(walked.doc, new(int))
			_, wantWork := walked.change(t, path, choose)
			got, work := indexed.change(t, path, choose)
			if !slices.Equal(got, want) || work != wantWork || !bytes.Equal(indexed.doc, walked.doc) {
				t.Fatalf("seed %d, step %d: %s selects %v with work %d, want %v with %d, and equal documents", seed, step, path, got, work, want, wantWork)
			}
			completed += indexed.checkIndexes(t, step%16 == 0)
		}
	}
	if completed < 1000 {
		t.Errorf("only %d complete indexes have followed an edit", completed)
	}
}

// checkIndexes returns the number of complete indexes. If findsAll is set, it looks up each of their children.
func (d *indexedDocument) checkIndexes(t *testing.T, findsAll bool) (complete int) {
	for i := 0; d.indexes != nil && i < len(d.indexes.slots); i++ {
		x := d.indexes.slots[i].Load()
		if x == nil || !x.isComplete.Load() {
			continue
		}
		complete++
		tree, ordinal := Open(d.doc, new(Budget)), 0
		forEachChild(d.doc, x.at, func(name, value int) bool {
			s, want := skipper{until: len(d.doc), most: ordinal}, value
			if name >= 0 {
				s, want = skipUntil(len(d.doc)), name
				s.name, s.hasName = readLengthPrefixed(d.doc[name:]), true
			}
			if got := x.seek(tree, &s); got != want || s.skipped != ordinal {
				t.Fatalf("child %d of the container at %d is found as %d at %d, want %d", ordinal, x.at, s.skipped, got, want)
			}
			ordinal++
			return findsAll
		})
	}
	return complete
}

func TestRepeatedWritesReadFewPieces(t *testing.T) {
	const members = 100_000 // more than one search indexes
	d := &indexedDocument{testPieces: testPieces{doc: parsed(t, largeContainer(true, members, func() string { return `"value"` })), pieceSize: 16 << 10}}
	for i := range 20 {
		d.reads = 0
		d.change(t, fmt.Sprint("$.k", members-1-100*i), func(*Budget) (Operation, func([]byte) bool) {
			return Extending([]byte("more")), func([]byte) bool { return true }
		})
	}
	if pieces := len(d.doc) / d.pieceSize; d.reads > 10 {
		t.Errorf("the last write has read %d of %d pieces", d.reads, pieces)
	}
}
