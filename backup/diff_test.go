package backup

import (
	"maps"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

func TestDiffListsIndexes(t *testing.T) {
	b := &engine.Batch{}
	for _, args := range [][][]byte{{[]byte(command.CreateIndex), []byte("a"), []byte("spec")}, {[]byte(command.DropIndex), []byte("b")}} {
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	d := differ{changes: map[Changed]Change{}}
	if err := d.addEntry(Entry{Data: b.Seal(engine.Header{Level: engine.FeatureLevel, Clock: 5})}); err != nil {
		t.Fatal(err)
	}
	created, dropped := Changed{Scope: Index, Key: "a"}, Changed{Scope: Index, Key: "b"}
	want := map[Changed]Change{created: {created, 5, "FT.CREATE"}, dropped: {dropped, 5, "FT.DROPINDEX"}}
	if !maps.Equal(d.changes, want) {
		t.Errorf("got %v, want %v", d.changes, want)
	}
}
