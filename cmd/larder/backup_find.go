package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
)

type backupFindCmd struct {
	Commands []string `arg:"" optional:"" help:"Names of commands. Without any: FLUSHALL, FLUSHDB and SWAPDB, and with --match DEL and UNLINK." placeholder:"COMMAND"`
	backupPlace
	privateKeys
	Match string `help:"Only commands that name such a key, or all keys: cart:*" placeholder:"PATTERN"`
	Since string `help:"Only commands from a moment on: 2026-12-18 03:40:00 is in UTC." placeholder:"TIME"`
	Until string `help:"Only commands up to a moment." placeholder:"TIME"`
	Limit int    `help:"How many commands are shown." default:"100"`
}

// Help is shown below the options.
func (*backupFindCmd) Help() string {
	return "It reads the log that the cluster keeps at backup-to, and shows when each of the commands was applied, and how the state before it is restored. " +
		"Scripts are shown whose text has the name of the command. See docs/backup.md."
}

// destructive are the commands that are looked for if none is named.
var destructive = []string{"FLUSHALL", "FLUSHDB", "SWAPDB"}

// finder looks for commands in a log.
type finder struct {
	names []string // in capitals
	match []byte   // nil: any key
}

func (c *backupFindCmd) finder() *finder {
	f := &finder{names: destructive}
	if c.Match != "" {
		f.match = []byte(c.Match)
		f.names = append(slices.Clone(destructive), "DEL", "UNLINK")
	}
	if len(c.Commands) > 0 {
		f.names = nil
		for _, name := range c.Commands {
			f.names = append(f.names, strings.ToUpper(name))
		}
	}
	return f
}

// span is the time that is looked at, Unix milliseconds.
func (c *backupFindCmd) span() (since, until int64, err error) {
	since, until = 0, math.MaxInt64
	if c.Since != "" {
		t, wrong := backup.ParseMoment(c.Since)
		since, err = t.UnixMilli(), errors.Join(err, wrong)
	}
	if c.Until != "" {
		t, wrong := backup.ParseMoment(c.Until)
		until, err = t.UnixMilli(), errors.Join(err, wrong)
	}
	return since, until, err
}

func (c *backupFindCmd) Run() error {
	since, until, err := c.span()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	place, err := openPlace(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	histories, err := place.Catalogs(ctx, c.Cluster)
	if err != nil {
		return err
	}
	f, found := c.finder(), 0
	for _, h := range histories {
		if err := h.ListSince(ctx, time.UnixMilli(since)); err != nil {
			return err
		}
		for e, err := range h.Log(ctx, since, until) {
			if err != nil {
				return fmt.Errorf("cluster %.8s, shard %d: %w", h.Cluster, e.Shard, err)
			}
			lines, clock, err := f.look(e.Data)
			if err != nil {
				return fmt.Errorf("cluster %.8s, shard %d, entry %d: %w", h.Cluster, e.Shard, e.Index, err)
			}
			if len(lines) == 0 || clock < since || clock > until {
				continue
			}
			if found += len(lines); found > c.Limit {
				return fmt.Errorf("there are more than %d: name a shorter time with --since and --until, or a higher --limit", c.Limit)
			}
			tellFound(os.Stdout, h, &e, clock, lines, c.From)
		}
	}
	if found == 0 {
		return fmt.Errorf("the log at %s has no %s; what came last may not be there yet: larder aof cat reads a node's own log", c.From, strings.Join(f.names, ", "))
	}
	return nil
}

// tellFound writes commands of an entry, and how the state before them is restored.
func tellFound(w io.Writer, h *backup.History, e *backup.FoundEntry, clock int64, lines []string, from string) {
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // a terminal that has gone changes nothing
	for _, line := range lines {
		say("%s  cluster %.8s, shard %d, entry %d: %s\n", backup.Moment(clock), h.Cluster, e.Shard, e.Index, line)
	}
	target := fmt.Sprintf("--index %d", e.Index-1)
	if h.Shards() > 1 {
		target = fmt.Sprintf("--at %q", backup.Moment(clock-1))
	}
	say("    the state before: larder restore %q --cluster %.8s %s --dir NEW\n", from, h.Cluster, target)
}

// look describes the commands of an entry that are looked for. clock is when it was applied.
func (f *finder) look(entry []byte) (lines []string, clock int64, err error) {
	if entry == nil {
		return nil, 0, nil
	}
	h, rest, err := engine.DecodeHeader(entry)
	for err == nil && len(rest) > 0 {
		var db int
		var args [][]byte
		if db, args, rest, err = engine.NextCommand(rest, nil); err != nil {
			break
		}
		exec := command.Exec()
		if string(args[0]) != exec.Name || !exec.ArityOK(len(args)) {
			lines = f.add(lines, db, args)
			continue
		}
		err = command.EachNested(args, func(c command.Nested) error {
			lines = f.add(lines, c.DB, c.Args)
			return nil
		})
	}
	return lines, h.Clock, err
}

// add appends a command if it is looked for.
func (f *finder) add(lines []string, db int, args [][]byte) []string {
	row := command.Lookup(args[0])
	if row == nil {
		return lines
	}
	row = row.Resolve(args)
	runs := ""
	if row.Flags&command.RunsScript != 0 {
		runs = ", a script with that name in its text"
		if !slices.ContainsFunc(f.names, func(name string) bool { return mentions(args, name) }) {
			return lines
		}
	} else if !slices.Contains(f.names, strings.ToUpper(string(args[0]))) && !slices.Contains(f.names, row.Name) {
		return lines
	}
	if !f.matches(row, args) {
		return lines
	}
	var b strings.Builder
	fmt.Fprintf(&b, "db=%d", db)
	for i, a := range args {
		if i == mostShown {
			fmt.Fprintf(&b, " … (%d arguments)", len(args))
			break
		}
		fmt.Fprintf(&b, " %.100q", a)
	}
	return append(lines, b.String()+runs)
}

// mostShown bounds how many arguments of a command are shown.
const mostShown = 10

func mentions(args [][]byte, name string) bool {
	return slices.ContainsFunc(args[1:], func(a []byte) bool { return strings.Contains(strings.ToUpper(string(a)), name) })
}

// matches says whether a command names a key that is looked for. One that names none is about all keys.
func (f *finder) matches(row *command.Command, args [][]byte) bool {
	if f.match == nil {
		return true
	}
	at, err := row.KeyPositions(args, nil)
	return err != nil || len(at) == 0 || slices.ContainsFunc(at, func(i int) bool { return value.Glob(f.match, args[i]) })
}
