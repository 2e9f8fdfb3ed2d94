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
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
)

type backupFindCmd struct {
	Commands []string `arg:"" optional:"" help:"Command names. Defaults to FLUSHALL, FLUSHDB and SWAPDB, plus DEL and UNLINK with --match." placeholder:"COMMAND"`
	locationFlags
	privateKeys
	Match string `help:"Only commands on all keys, or on a key that matches this glob pattern, such as cart:*" placeholder:"PATTERN"`
	Since string `help:"Only commands at or after this time, such as 2026-12-18 03:40:00 (UTC)." placeholder:"TIME"`
	Until string `help:"Only commands up to this time." placeholder:"TIME"`
	Limit int    `help:"Maximum number of commands to show." default:"100"`
}

// Help is shown below the options.
func (*backupFindCmd) Help() string {
	return "Reads the log that the cluster archives in backup-to, and shows when each matching command was applied and how to restore the state before it. " +
		"A script matches if its text contains the command's name. See docs/backup.md."
}

// destructive lists the commands to search for by default.
var destructive = []string{"FLUSHALL", "FLUSHDB", "SWAPDB"}

// finder searches log entries for commands.
type finder struct {
	names   []string // in upper case
	match   []byte   // glob pattern; nil matches any key
	decoder logDecoder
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

// timeRange returns the range to search, in Unix milliseconds.
func (c *backupFindCmd) timeRange() (since, until int64, err error) {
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
	since, until, err := c.timeRange()
	if err != nil {
		return err
	}
	ctx, cancel := interruptible()
	defer cancel()
	location, err := openLocation(ctx, c.From, &c.privateKeys)
	if err != nil {
		return err
	}
	histories, err := location.Catalogs(ctx, c.Cluster)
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
			f.decoder.origins = archivedOrigins(ctx, h, &e)
			lines, clock, err := f.searchEntry(e.Data)
			if err != nil {
				return fmt.Errorf("cluster %.8s, shard %d, entry %d: %w", h.Cluster, e.Shard, e.Index, err)
			}
			if len(lines) == 0 || clock < since || clock > until {
				continue
			}
			if found += len(lines); found > c.Limit {
				return fmt.Errorf("more than %d matches: narrow the range with --since and --until, or raise --limit", c.Limit)
			}
			printMatches(os.Stdout, h, &e, clock, lines, c.From)
		}
	}
	if n := f.decoder.unresolved; n > 0 {
		fmt.Fprintf(os.Stderr, "larder: %d calls of scripts were not searched, because neither the log nor a readable backup has their text\n", n)
	}
	if found == 0 {
		return fmt.Errorf("the log at %s has no %s; the latest writes may not be archived yet: larder aof cat reads a node's local log", c.From, strings.Join(f.names, ", "))
	}
	return nil
}

// printMatches prints the matching commands of an entry, and the command that restores the state before them.
func printMatches(w io.Writer, h *backup.History, e *backup.FoundEntry, clock int64, lines []string, from string) {
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // output errors do not affect the result
	for _, line := range lines {
		say("%s  cluster %.8s, shard %d, entry %d: %s\n", backup.Moment(clock), h.Cluster, e.Shard, e.Index, line)
	}
	target := fmt.Sprintf("--index %d", e.Index-1)
	if h.Shards() > 1 {
		target = fmt.Sprintf("--at %q", backup.Moment(clock-1))
	}
	say("    the state before: larder restore %q --cluster %.8s %s --dir NEW\n", from, h.Cluster, target)
}

// searchEntry formats the matching commands of a log entry. clock is the entry's timestamp.
func (f *finder) searchEntry(entry []byte) (lines []string, clock int64, err error) {
	if entry == nil {
		return nil, 0, nil
	}
	h, commands, err := f.decoder.decode(entry)
	for _, c := range commands {
		exec := command.Exec()
		if string(c.args[0]) != exec.Name || !exec.ArityOK(len(c.args)) {
			lines = f.add(lines, c.db, c.args)
			continue
		}
		err = errors.Join(err, command.EachNested(c.args, func(c command.Nested) error {
			lines = f.add(lines, c.DB, c.Args)
			return nil
		}))
	}
	return lines, h.Clock, err
}

// add appends a formatted command to lines if it matches.
func (f *finder) add(lines []string, db int, args [][]byte) []string {
	desc := command.Lookup(args[0])
	if desc == nil {
		return lines
	}
	desc = desc.Resolve(args)
	if client, _ := clientIndexCommand(args); client != nil { // an unreadable definition is shown as it is logged
		args = client
	}
	runs := ""
	if desc.Flags&command.RunsScript != 0 {
		runs = ", a script with that name in its text"
		if !slices.ContainsFunc(f.names, func(name string) bool { return mentions(args, name) }) {
			return lines
		}
	} else if !slices.Contains(f.names, strings.ToUpper(string(args[0]))) && !slices.Contains(f.names, desc.Name) {
		return lines
	}
	if !f.matches(desc, args) {
		return lines
	}
	var b strings.Builder
	fmt.Fprintf(&b, "db=%d", db)
	for i, a := range args {
		if i == maxShownArgs {
			fmt.Fprintf(&b, " … (%d arguments)", len(args))
			break
		}
		fmt.Fprintf(&b, " %.100q", a)
	}
	return append(lines, b.String()+runs)
}

// maxShownArgs limits how many arguments of a command are shown.
const maxShownArgs = 10

// mentions reports whether an argument contains the upper-case name, ignoring case.
func mentions(args [][]byte, name string) bool {
	return slices.ContainsFunc(args[1:], func(a []byte) bool { return strings.Contains(strings.ToUpper(string(a)), name) })
}

// matches reports whether a command has a key that matches the pattern. A command without keys affects all keys, so it
// matches.
func (f *finder) matches(desc *command.Command, args [][]byte) bool {
	if f.match == nil {
		return true
	}
	at, err := desc.KeyPositions(args, nil)
	return err != nil || len(at) == 0 || slices.ContainsFunc(at, func(i int) bool { return value.Glob(f.match, args[i]) })
}
