package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/search/schema"
)

func TestExportIndexCommands(t *testing.T) {
	create := [][]byte{[]byte(command.CreateIndex), []byte("i"), schema.Encode(bytes.Fields([]byte("i SCHEMA a TAG")))}
	drop := [][]byte{[]byte(command.DropIndex), []byte("i")}
	alter := [][]byte{[]byte(command.AlterIndex), []byte("i"), schema.Alter(string(create[2]), bytes.Fields([]byte("b TEXT")))}
	alias, unalias := bytes.Fields([]byte(command.SetAlias+" a i ADD")), bytes.Fields([]byte(command.DropAlias+" a"))
	b := &engine.Batch{}
	for _, args := range [][][]byte{create, create, alter, alter, alias, alias, unalias, unalias, drop, drop, create, {[]byte("FLUSHALL")}, create} { // as two shards log them
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	var out strings.Builder
	x := exporter{w: &out, selected: -1}
	if err := x.writeEntry(&raft.Log{Data: b.Seal(engine.Header{Level: engine.FeatureLevel})}); err != nil {
		t.Fatal(err)
	}
	created := redistest.Line("FT.CREATE i SCHEMA a TAG")
	want := redistest.Line("SELECT 0") + created + redistest.Line("FT.ALTER i SCHEMA ADD b TEXT") + redistest.Line("FT.ALIASADD a i") + redistest.Line("FT.ALIASDEL a") +
		redistest.Line("FT.DROPINDEX i") + created + redistest.Line("FLUSHALL") + created
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
