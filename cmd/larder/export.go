package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/search/schema"
)

// exporter writes log entries as RESP commands. It rewrites them so that a Redis that runs them later ends up with the
// same data.
type exporter struct {
	w        io.Writer
	selected int   // the selected database; -1 before the first SELECT
	now      int64 // the latest entry timestamp so far
	inexact  int   // number of commands whose effect the log does not fully determine
	newer    int   // number of commands that Redis 7.0 does not support
	search   int   // number of FT.CREATE and FT.DROPINDEX commands
	// lastIndexChange has the last exported definition of each index, or "" if the index has been dropped.
	lastIndexChange map[string]string
}

// writeEntry writes the commands of a log entry.
func (x *exporter) writeEntry(l *raft.Log) error {
	h, rest, err := engine.DecodeHeader(l.Data)
	if err != nil {
		return err
	}
	x.now = max(x.now, h.Clock)
	for len(rest) > 0 {
		var db int
		var args [][]byte
		if db, args, rest, err = engine.NextCommand(rest, nil); err != nil {
			return err
		}
		commands := engine.Portable(db, args, h.Clock, x.now, l.Term)
		if change, err := x.indexChange(args); err != nil {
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
				if err := writeCommand(x.w, [][]byte{[]byte("SELECT"), []byte(strconv.Itoa(db))}); err != nil {
					return err
				}
				x.selected = db
			}
			if err := writeCommand(x.w, command.Args); err != nil {
				return err
			}
		}
	}
	return nil
}

// indexChange returns the FT.CREATE or FT.DROPINDEX command to export for a logged command, or nil. Every shard logs
// such a change, but it is exported only once.
func (x *exporter) indexChange(logged [][]byte) ([][]byte, error) {
	args, err := clientIndexCommand(logged)
	if args == nil {
		return nil, err
	}
	name, spec := string(logged[1]), string(slices.Concat(logged[2:]...))
	if last, known := x.lastIndexChange[name]; known && last == spec {
		return nil, nil
	}
	if x.lastIndexChange == nil {
		x.lastIndexChange = map[string]string{}
	}
	x.lastIndexChange[name] = spec
	return args, nil
}

// clientIndexCommand returns the FT.CREATE or FT.DROPINDEX command that caused a logged command, or nil if there is none.
func clientIndexCommand(logged [][]byte) ([][]byte, error) {
	switch name := string(logged[0]); {
	case name == command.DropIndex && len(logged) == 2:
		return [][]byte{[]byte("FT.DROPINDEX"), logged[1]}, nil
	case name == command.CreateIndex && len(logged) == 3:
		args, err := schema.Args(logged[2])
		if err != nil {
			return nil, fmt.Errorf("search index %.100q: %w", logged[1], err)
		}
		return append([][]byte{[]byte("FT.CREATE")}, args...), nil
	}
	return nil, nil
}

func writeCommand(w io.Writer, args [][]byte) error {
	b := append(strconv.AppendInt([]byte{'*'}, int64(len(args)), 10), '\r', '\n')
	for _, a := range args {
		b = append(strconv.AppendInt(append(b, '$'), int64(len(a)), 10), '\r', '\n')
		b = append(append(b, a...), '\r', '\n')
	}
	_, err := w.Write(b)
	return err
}
