package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/datadir"
)

var longScript = "return redis.call('FLUSHDB') --" + strings.Repeat("-", 300)

// scriptEntry returns an entry that calls longScript once on its own and once in a transaction.
func scriptEntry(options command.ScriptOptions) []byte {
	call := [][]byte{[]byte("EVAL"), []byte(longScript), []byte("0")}
	desc, args := command.LoggedScript(command.Lookup(call[0]), call, script.ProgramOf(call[1]), options, "")
	b := &engine.Batch{}
	b.AddWrite(desc, 0, args)
	b.AddWrite(command.Exec(), 0, command.AppendNested(command.BeginExec(command.Guard{}, 1), 0, args))
	return b.Seal(engine.Header{Level: engine.FeatureLevel, Clock: 5000})
}

// openWithKeptScript returns the log directory of a running store whose checkpoint has longScript.
func openWithKeptScript(t *testing.T) string {
	dir := t.TempDir()
	e, err := engine.Open(engine.Options{Store: store.Options{FS: vfs.Default, Dir: filepath.Join(dir, datadir.ShardName(1))}, Random: func() uint64 { return 1 }, Reserve: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	if err := e.Apply(1, 1, scriptEntry(command.Keeps), nil); err != nil {
		t.Fatal(err)
	}
	c, err := e.BeginCheckpoint()
	if err == nil {
		err = c.Commit(1, 1, nil, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return datadir.LogPath(vfs.Default, dir)
}

func TestReadersResolveScriptHashes(t *testing.T) {
	logDir := openWithKeptScript(t)
	for name, newDecoder := range map[string]func() logDecoder{
		"an entry that was read": func() (d logDecoder) {
			_, _, _ = d.decode(scriptEntry(command.Keeps)) // it is well formed
			return d
		},
		"another entry": func() logDecoder {
			return logDecoder{origins: slices.Values([]scriptOrigin{{}, {entry: scriptEntry(command.Keeps)}})}
		},
		"a checkpoint": func() logDecoder { return logDecoder{origins: localOrigins(logDir)} },
	} {
		t.Run(name, func(t *testing.T) {
			entry := &raft.Log{Data: scriptEntry(command.ByHash)}
			f := finder{names: destructive, decoder: newDecoder()}
			if lines, _, err := f.searchEntry(entry.Data); len(lines) != 2 || err != nil {
				t.Errorf("a search finds %q, %v; want both calls", lines, err)
			}
			var out strings.Builder
			x := exporter{w: &out, decoder: newDecoder(), selected: -1}
			if err := x.writeEntry(entry); err != nil || strings.Count(out.String(), longScript) != 2 || strings.Contains(out.String(), "EVALSHA") {
				t.Errorf("the export is %q, %v; want the source twice", out.String(), err)
			}
			d := newDecoder()
			if text, err := d.describeEntry(1, entry); err != nil || strings.Count(text, longScript) != 2 {
				t.Errorf("the description is %q, %v; want the source twice", text, err)
			}
		})
	}
	var d logDecoder
	if _, _, err := d.decode(scriptEntry(command.ByHash)); err != nil || d.unresolved != 2 {
		t.Errorf("without a source, %d calls are unresolved (%v), want 2", d.unresolved, err)
	}
}
