package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/datadir"
)

type aofCmd struct {
	Check  checkCmd  `cmd:"" help:"Verify every record in the log."`
	Cat    catCmd    `cmd:"" help:"Print the log's entries as readable commands, with their index and time."`
	Export exportCmd `cmd:"" help:"Write the log's commands as RESP, for redis-cli --pipe."`
}

// dirArg is a data directory given on the command line.
type dirArg struct {
	Dir string `arg:"" help:"The data directory (dir), or the log directory inside it."`
}

func (f *dirArg) path() string {
	if in := datadir.LogPath(vfs.Default, f.Dir); isDir(in) {
		return in
	}
	return f.Dir
}

func isDir(path string) bool {
	i, err := os.Stat(path)
	return err == nil && i.IsDir()
}

type checkCmd struct{ dirArg }

func (c *checkCmd) Run() error { return aof.Check(vfs.Default, c.path(), os.Stdout) }

type catCmd struct{ dirArg }

func (c *catCmd) Run() error {
	d := &logDecoder{origins: localOrigins(c.path())}
	return withBufferedStdout(func(w io.Writer) error { return aof.Cat(vfs.Default, c.path(), w, d.describeEntry) })
}

// describeEntry formats the timestamp and commands of a log entry.
func (d *logDecoder) describeEntry(_ uint64, l *raft.Log) (string, error) {
	h, commands, err := d.decode(l.Data)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "at %s", time.UnixMilli(h.Clock).UTC().Format("2006-01-02T15:04:05.000Z"))
	if h.Correction != 0 {
		fmt.Fprintf(&b, ", corrected by %+d ms", h.Correction)
	}
	for _, c := range commands {
		if !describeExec(&b, c.args) {
			describeCommand(&b, "\n\t", c.db, c.args)
		}
	}
	return b.String(), nil
}

func describeCommand(b *strings.Builder, lead string, db int, args [][]byte) {
	fmt.Fprintf(b, "%sdb=%d", lead, db)
	for _, a := range args {
		fmt.Fprintf(b, " %q", a)
	}
}

// describeExec formats a transaction and its commands. It returns false if args is not a valid transaction.
func describeExec(b *strings.Builder, args [][]byte) bool {
	desc := command.Exec()
	if string(args[0]) != desc.Name || !desc.ArityOK(len(args)) {
		return false
	}
	g, n, _, err := command.OpenExec(args)
	if err != nil {
		return false
	}
	fmt.Fprintf(b, "\n\t%s of %d commands, term=%d deadline=%d", desc.Name, n, g.Term, g.Deadline)
	return command.EachNested(args, func(c command.Nested) error {
		describeCommand(b, "\n\t\t", c.DB, c.Args)
		return nil
	}) == nil
}

type exportCmd struct{ dirArg }

func (c *exportCmd) Run() error {
	return withBufferedStdout(func(w io.Writer) error {
		x := exporter{w: w, decoder: logDecoder{origins: localOrigins(c.path())}, selected: -1}
		err := aof.Records(vfs.Default, c.path(), func(_ uint64, l *raft.Log) error {
			if l.Type != raft.LogCommand {
				return nil
			}
			return x.writeEntry(l)
		})
		if x.inexact > 0 {
			fmt.Fprintf(os.Stderr, "larder: %d SPOP commands may remove different members when replayed: the log does not record which ones they removed\n", x.inexact)
		}
		if n := x.decoder.unresolved; n > 0 {
			fmt.Fprintf(os.Stderr, "larder: %d EVALSHA commands need SCRIPT LOAD first: their sources are in the data directory's stores, which were not found beside the log\n", n)
		}
		if x.newer > 0 {
			fmt.Fprintf(os.Stderr, "larder: %d commands need a newer Redis: conditions on digests need 8.4, and INCREX BYFLOAT with bounds needs 8.8\n", x.newer)
		}
		if x.search > 0 {
			fmt.Fprintf(os.Stderr, "larder: %d FT.* commands need a server with search\n", x.search)
		}
		return err
	})
}

// withBufferedStdout calls run with a buffered standard output, which it flushes on success.
func withBufferedStdout(run func(io.Writer) error) error {
	w := bufio.NewWriterSize(os.Stdout, 1<<16)
	if err := run(w); err != nil {
		return err
	}
	return w.Flush()
}
