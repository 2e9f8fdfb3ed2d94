package main

import (
	"bytes"
	"io"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/replyio"
)

// exporter writes log entries as RESP commands. It rewrites them so that a Redis that runs them later ends up with the
// same data.
type exporter struct {
	w         io.Writer
	decoder   logDecoder
	selected  int   // the selected database; -1 before the first SELECT
	now       int64 // the latest entry timestamp so far
	oddResets bool  // of the latest entry
	inexact   int   // number of commands whose effect the log does not fully determine
	newer     int   // number of commands that Redis 7.0 does not support
	search    int   // number of FT.* commands
	// lastIndexChange has the last exported definition of each index and alias, or "" if it has been dropped.
	lastIndexChange map[string]string
}

// writeEntry writes the commands of a log entry.
func (x *exporter) writeEntry(l *raft.Log) error {
	h, logged, err := x.decoder.decode(l.Data)
	if err != nil {
		return err
	}
	if h.OddResets != x.oddResets { // the shard's clock has been reset
		x.now, x.oddResets = 0, h.OddResets
	}
	x.now = h.DateAfter(x.now)
	for _, c := range logged {
		commands := h.Portable(c.db, c.args, x.now, l.Term)
		if change, err := x.indexChange(c.args); err != nil {
			return err
		} else if change != nil {
			commands = append(commands, engine.PortableCommand{DB: keyspace.IndexedDB, Args: change})
			x.search++
		}
		for _, command := range commands {
			if name := command.Args[0]; bytes.EqualFold(name, []byte("FLUSHALL")) || bytes.EqualFold(name, []byte("FLUSHDB")) {
				clear(x.lastIndexChange)
			}
			if !engine.Exact(command.Args) {
				x.inexact++
			}
			if engine.NeedsNewer(command.Args) {
				x.newer++
			}
			if db := command.DB; db >= 0 && x.selected != db {
				if _, err := x.w.Write(replyio.AppendCommand(nil, [][]byte{[]byte("SELECT"), []byte(strconv.Itoa(db))}...)); err != nil {
					return err
				}
				x.selected = db
			}
			if _, err := x.w.Write(replyio.AppendCommand(nil, command.Args...)); err != nil {
				return err
			}
		}
	}
	return nil
}
