package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/value/rdb"
)

// errLibraryConflict is wrapped if a function library of the source collides with one that the import has not added.
var errLibraryConflict = errors.New("delete that library on the target")

func libraryConflict(address, name string) error {
	return fmt.Errorf("%s already has the function library %q, with other code: %w, or use --existing replace", address, name, errLibraryConflict)
}

// libraryGuard applies the FUNCTION commands of an import of some databases. All databases share the libraries, so it changes
// only those that this run has added. The masters of a source share one guard.
type libraryGuard struct {
	replaces bool              // the source may also replace or delete other libraries by name
	turn     chan struct{}     // a semaphore, which guards own
	own      map[string][]byte // the code that this run has loaded, by name
}

// newLibraryGuard returns nil if the import has the whole server.
func (f *follower) newLibraryGuard() *libraryGuard {
	if f.claims == nil {
		return nil
	}
	g := &libraryGuard{replaces: f.Existing == Replace, turn: make(chan struct{}, 1), own: map[string][]byte{}}
	for _, l := range f.ownLibraries {
		g.own[l.name] = l.source
	}
	return g
}

// libraryChange is the effect of a FUNCTION command.
type libraryChange struct {
	flushes bool
	deletes string
	loads   []library
	load    [][]byte // an idempotent command that loads them
}

func parseLibraryChange(args [][]byte) (c libraryChange, err error) {
	last := args[len(args)-1]
	switch verb := strings.ToUpper(string(args[1])); {
	case verb == "FLUSH":
		c.flushes = true
	case verb == "DELETE" && len(args) == 3:
		c.deletes = string(last)
	case verb == "LOAD" && len(args) > 2:
		c.loads, c.load = []library{{libraryName(last), last}}, [][]byte{args[0], args[1], []byte("REPLACE"), last}
	case verb == "RESTORE" && len(args) > 2:
		c.flushes, c.load = indexOfWord(args[3:], "FLUSH") >= 0, append(args[:3:3], []byte("REPLACE"))
		err = rdb.EachLibrary(args[2], func(source []byte) error {
			c.loads = append(c.loads, library{libraryName(source), source})
			return nil
		})
	default:
		err = errBadCommand
	}
	return c, err
}

// apply runs a FUNCTION command of a's stream, in database db of the target.
func (g *libraryGuard) apply(abort context.Context, a *applier, db int, args [][]byte) error {
	change, err := parseLibraryChange(args)
	if err != nil {
		return fmt.Errorf("FUNCTION %.20s: %w", args[1], err)
	}
	g.turn <- struct{}{}
	defer func() { <-g.turn }()
	h := a.worker
	has, err := h.listLibraries(abort, db)
	if err != nil {
		return err
	}
	// A library that another client has replaced is now that client's.
	maps.DeleteFunc(g.own, func(name string, code []byte) bool { return !bytes.Equal(has[name], code) })
	mayChange := func(name string) bool { return g.replaces || has[name] == nil || g.own[name] != nil }
	for _, l := range change.loads {
		if !mayChange(l.name) && !bytes.Equal(has[l.name], l.source) {
			return libraryConflict(h.target.seed, l.name)
		}
	}
	var deleted []string
	if change.flushes {
		deleted = slices.Sorted(maps.Keys(g.own))
	} else if has[change.deletes] != nil && mayChange(change.deletes) {
		deleted = []string{change.deletes}
	}
	for _, name := range deleted {
		if err := h.runOnAllNodes(abort, a.master, &a.stage, db, [][]byte{[]byte("FUNCTION"), []byte("DELETE"), []byte(name)}); err != nil {
			return err
		}
		delete(g.own, name)
		delete(has, name)
	}
	if len(change.loads) == 0 {
		return nil
	}
	if err := h.runOnAllNodes(abort, a.master, &a.stage, db, change.load); err != nil {
		return err
	}
	loaded, err := h.listLibraries(abort, db)
	if err != nil {
		return err
	}
	for _, l := range change.loads {
		if !bytes.Equal(loaded[l.name], l.source) { // runOnAllNodes ignores "already exists"
			return fmt.Errorf("cannot load the function library %q, because another library has a function of the same name: %w", l.name, errLibraryConflict)
		}
		if mayChange(l.name) {
			g.own[l.name] = bytes.Clone(l.source)
		}
	}
	return nil
}

// listLibraries returns the code of a standalone target's libraries by name. It retries after temporary errors.
func (h *worker) listLibraries(abort context.Context, db int) (codes map[string][]byte, err error) {
	for until := time.Now().Add(outageTimeout); ; time.Sleep(retryDelay) {
		err = h.withConn(h.target.seed, func(c *conn) error {
			if err := c.selectDB(db); err != nil {
				return err
			}
			r, err := c.callStrings("FUNCTION", "LIST", "WITHCODE")
			codes = libraryCodes(r)
			return err
		})
		if err == nil {
			return codes, nil
		}
		if !isRetryable(err) || abort.Err() != nil || time.Now().After(until) {
			return nil, fmt.Errorf("FUNCTION LIST: %w", err)
		}
	}
}
