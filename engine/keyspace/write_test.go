package keyspace

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
)

var writeHooks = flag.Bool("write-hooks", false, "rewrite testdata/hooks.txt")

// hookRecorder is an eventRecorder that also records what search indexes learn.
type hookRecorder struct {
	eventRecorder
	IndexListener
}

func (r *hookRecorder) KeyChanged(_ uint64, key []byte) {
	r.list = append(r.list, "index "+string(key))
}

// mutators are the ways to change the key k. kind is the type of value that each needs.
var mutators = []struct {
	name   string
	kind   value.Kind
	change func(tx *Tx, k []byte)
}{
	{"Put", value.String, func(tx *Tx, k []byte) { tx.Put(0, k, Entry{Kind: value.String}) }},
	{"Put, long", value.String, func(tx *Tx, k []byte) {
		tx.Put(0, k, Entry{Kind: value.String, Value: make([]byte, collection.LargeString+1)})
	}},
	{"Clear and Put", value.String, func(tx *Tx, k []byte) {
		tx.Clear(0, k)
		tx.Put(0, k, Entry{Kind: value.String})
	}},
	{"Grow", value.String, func(tx *Tx, k []byte) { tx.Grow(0, k, 500, value.Raw) }},
	{"Lengthen", value.String, func(tx *Tx, k []byte) { tx.Lengthen(0, k) }},
	{"Rewrite", value.String, func(tx *Tx, k []byte) { tx.Rewrite(0, k) }},
	{"SetExpire", value.String, func(tx *Tx, k []byte) { tx.SetExpire(0, k, 1<<40) }},
	{"Delete", value.String, func(tx *Tx, k []byte) { tx.Delete(0, k) }},
	{"Lapse", value.String, func(tx *Tx, k []byte) { tx.Lapse(0, k) }},
	{"Expire", value.String, func(tx *Tx, k []byte) { tx.Expire(0, k) }},
	{"Copy", value.String, func(tx *Tx, k []byte) { tx.Copy(0, k, 0, []byte("k2"), 0) }},
	{"Move", value.String, func(tx *Tx, k []byte) { tx.Move(0, k, 0, []byte("k2")) }},
	{"Move, large", value.List, func(tx *Tx, k []byte) {
		tx.SetLevel(displacingSmallerLevel - 1)
		tx.Move(0, k, 0, []byte("k2"))
	}},
	{"Move, displaced", value.List, func(tx *Tx, k []byte) { tx.Move(0, k, 0, []byte("k2")) }},
	{"Put, over large", value.List, func(tx *Tx, k []byte) { tx.Put(0, k, Entry{Kind: value.String}) }},
	{"List.Append", value.List, func(tx *Tx, k []byte) { tx.List(0, k).Append([]byte("x")) }},
	{"List.Keep", value.List, func(tx *Tx, k []byte) { tx.List(0, k).Keep(0, min(tx.List(0, k).Len(), 1)) }},
	{"List.Keep, none", value.List, func(tx *Tx, k []byte) { tx.List(0, k).Keep(0, 0) }},
}

// hooksOf runs a mutator on a key in the given state, and describes who has learned of it.
func hooksOf(h *testKeyspace, kind value.Kind, state string, change func(tx *Tx, k []byte)) string {
	k := []byte("k")
	h.write(func(tx *Tx) {
		tx.Delete(0, k)
		tx.Delete(0, []byte("k2"))
		switch {
		case state == "absent":
		case kind == value.String:
			tx.Put(0, k, Entry{Kind: value.String, Value: make([]byte, 400)})
		default:
			for range 100 {
				tx.List(0, k).Append(make([]byte, 100))
			}
		}
		tx.SetExpire(0, k, h.now+5)
	})
	if state == "cold" {
		h.checkpoint()
		h.evictAll()
	}
	if state == "expired" {
		h.now += 10
	}
	var r hookRecorder
	defer h.Listen(ClassNew|ClassGeneric|ClassExpired, &r)()
	defer h.Observe(&r)()
	h.SetIndexListener(&r)
	defer h.SetIndexListener(nil)
	(&Salvage{doubts: map[displacedKey]doubt{}}).Trace(h.Keyspace)
	defer func() { h.trace = nil }()
	h.write(func(tx *Tx) {
		tx.BeginTrace(TracedCommand{})
		change(tx, k)
		tx.TellChange(k, Event{ClassGeneric, "command"})
		for _, name := range []string{"k", "k2"} {
			if replaced, written := h.trace.command.written[h.trace.keyOf(0, []byte(name))]; written {
				r.list = append(r.list, fmt.Sprintf("salvage %s replaced=%t", name, replaced))
			}
			if h.front.PublishChanges(); h.front.KeyChanged(h.hash([]byte(name))) {
				r.list = append(r.list, "readers "+name)
			}
		}
	})
	return strings.Join(firstOfRepeats(r.list), ", ")
}

// firstOfRepeats drops the pairs of calls that repeat the previous pair, as they do for each node of a collection.
func firstOfRepeats(list []string) (short []string) {
	for i := 0; i < len(list); i++ {
		if n := len(short); n >= 2 && i+1 < len(list) && list[i] == short[n-2] && list[i+1] == short[n-1] {
			i++
		} else {
			short = append(short, list[i])
		}
	}
	return short
}

// TestHooksOfMutators pins what observers, listeners, search indexes, a salvage and admitted readers learn of each kind of change, and
// in which order. Feeds have their own tests in package engine.
func TestHooksOfMutators(t *testing.T) {
	const path = "testdata/hooks.txt"
	h := open(t, vfs.NewMem())
	defer h.close()
	h.write(func(tx *Tx) {
		tx.SetLevel(NewestLevel)
		if err := tx.CreateIndex(IndexDefinition{Name: "index"}); err != nil {
			t.Fatal(err)
		}
	})
	var got []string
	for _, m := range mutators {
		for _, state := range []string{"absent", "resident", "cold", "expired"} {
			got = append(got, strings.TrimSpace(fmt.Sprintf("%s (%s): %s", m.name, state, hooksOf(h, m.kind, state, m.change))))
		}
	}
	text := strings.Join(got, "\n") + "\n"
	if *writeHooks {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range got {
		if !strings.Contains("\n"+string(want), "\n"+line+"\n") {
			t.Errorf("%s lacks the line %q; rewrite it with -write-hooks if the change is deliberate", path, line)
		}
	}
}

func TestOnlyOneFileChangesTheFront(t *testing.T) {
	change := regexp.MustCompile(`\b(front|f)\.(Put|OverwriteUnread|Remove|RemoveStored|Grow|SetExpire|SetColdExpire|ForgetCold|DropEntries|DropSpace)\(`)
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if call := change.Find(source); (call != nil) != (name == "write.go") && !strings.HasSuffix(name, "_test.go") {
			t.Errorf("%s has the call %q; all changes of entries belong in write.go", name, call)
		}
	}
}
