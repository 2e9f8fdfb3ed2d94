package server

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/recovery"
)

// plantHollowLists leaves large lists in the slot of {h} without their nodes, as a migration of 0.14.0 could.
func plantHollowLists(t *testing.T, ts *testServer, c *servertest.Client, keys ...string) {
	for _, key := range keys {
		for i := range 40 {
			c.Do("RPUSH", key, fmt.Sprint(i, strings.Repeat("m", 900)))
		}
	}
	sh, slot := ts.host.Node.Sole(), keyspace.Slot([]byte("h"))
	ranges := []keyspace.SlotRange{{From: slot, To: slot}}
	x := sh.Engine.Keys().ExportSlotsIn(keyspace.AllDatabases(), ranges)
	roots, _, err := x.Next(1 << 20)
	x.Close()
	if err != nil {
		t.Fatal(err)
	}
	c.Do(append([]string{"DEL"}, keys...)...)
	b := &engine.Batch{Replies: new(local.RemovedKeyCounter)}
	for _, args := range [][][]byte{
		command.SlotsArgs(command.SlotsDisown, 0, 0, ranges),
		command.SlotsArgs(command.SlotsBeginImport, 1, 1, ranges),
		command.ImportArgs(keyspace.ImportHead{Migration: 1, Attempt: 1, Entry: 1, Seed: sh.Engine.Keys().Seed()}, roots[0]),
		command.SlotsArgs(command.SlotsSeal, 1, 1, ranges),
		command.SlotsArgs(command.SlotsOwn, 1, 1, ranges),
	} {
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	if err := sh.ProposeAndWait(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", len(keys)))
}

func TestHollowKeysStopNothing(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	ts.host.Node.ExpireOff.Store(true) // and with it the sweep
	plantHollowLists(t, ts, c, "{h}read", "{h}pushed", "{h}popped", "{h}multi", "{h}script", "{h}untouched")

	if got := c.Do("LINDEX", "{h}read", "0"); !strings.Contains(got, `the key "{h}read" of database 0`) {
		t.Errorf("got %q, want an error that names the key", got)
	}
	c.Must("RPUSH {h}pushed x", ":1\r\n")
	c.Must("BLPOP {h}popped 0.01", "*-1\r\n")
	for _, line := range []string{"MULTI", "INCR {h}n", "LINDEX {h}read 0", "RPUSH {h}multi x"} {
		c.Do(strings.Fields(line)...)
	}
	if got := c.Do("EXEC"); !strings.HasPrefix(got, "*3\r\n:1\r\n-ERR ") || !strings.HasSuffix(got, "\r\n:1\r\n") {
		t.Errorf("got %q, want 1, an error and 1", got)
	}
	script := "redis.call('INCR', KEYS[1]) return redis.call('RPUSH', KEYS[2], 'x')"
	if got := c.Do("EVAL", script, "2", "{h}n", "{h}script"); got != ":1\r\n" {
		t.Errorf("got %q, want 1", got)
	}
	c.Must("GET {h}n", "$1\r\n2\r\n")

	ts.host.Node.ExpireOff.Store(false)
	servertest.Eventually(t, "the sweep removes the other keys", func() bool {
		return c.Do("EXISTS", "{h}read", "{h}untouched") == ":0\r\n"
	})
	c.Must("DBSIZE", ":4\r\n")
}

// dropNodes rewrites the store of a stopped single node without the nodes of its large collections.
func dropNodes(t *testing.T, c *config.Config) {
	id, _, err := datadir.LoadIdentity(c.Load().Dir)
	if err != nil {
		t.Fatal(err)
	}
	o, err := node.OpenOffline(c, slog.New(slog.DiscardHandler), true, nil)
	if err != nil {
		t.Fatal(err)
	}
	o.SetIdentity(id, "unused")
	err = o.WithScratchEngine("test", 1, 16<<20, func(other *engine.Engine) (bool, error) {
		return true, o.WithDamagedEngine(1, func(error) {}, func(e *engine.Engine) error {
			to, err := other.Store().NewReplacement()
			if err != nil {
				return err
			}
			view, err := e.Store().View()
			if err != nil {
				return err
			}
			meta, _ := view.Meta()
			err = view.Salvage(func(stored, record []byte) error {
				if p, _, ok := store.SplitKey(stored); ok && p.Namespace&store.Nodes != 0 {
					return nil
				}
				return to.Add(stored, record)
			}, func(l store.Loss) error { return l.Cause })
			return errors.Join(err, to.Finish(meta), view.Close(), other.Install(t.Context(), to))
		})
	})
	if err := errors.Join(err, o.Close(t.Context())); err != nil {
		t.Fatal(err)
	}
}

func TestRepairUsesTheBackupAlthoughAKeyLacksNodes(t *testing.T) {
	dir, location, text := t.TempDir(), t.TempDir(), incompressibleText()
	ts := start(t, "dir "+dir, "checkpoint-interval 0", "enable-protected-configs yes")
	c := ts.dial()
	for i := range 40 {
		c.Do("RPUSH", "list", fmt.Sprint(i, strings.Repeat("m", 900)))
	}
	c.Do("SET", "key", text)
	c.Must("SAVE", "+OK\r\n")
	c.Must("CONFIG SET backup-to "+location, "+OK\r\n")
	for end := time.Now().Add(servertest.Timeout); ; time.Sleep(10 * time.Millisecond) {
		info := infoFields(c.Do("INFO", "persistence"))
		if age := info["backup_last_ok_age"]; age != "" && age != "-1" && info["backup_in_progress"] == "0" {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("no backup was taken: %v", info)
		}
	}
	ts.end(false)

	conf, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--maxmemory", "256mb"}})
	if err != nil {
		t.Fatal(err)
	}
	dropNodes(t, conf)
	if err := damage.Text(vfs.Default, damage.StoreFiles(vfs.Default, dir), text[100:140]); err != nil {
		t.Fatal(err)
	}
	var report bytes.Buffer
	o := recovery.RepairOptions{Out: &report, Backups: func() (*backup.Location, error) {
		return backup.Open(t.Context(), backup.OpenFolder(vfs.Default, location))
	}}
	if err := recovery.Repair(t.Context(), conf, o, slog.New(slog.DiscardHandler)); !errors.Is(err, recovery.ErrDataLost) {
		t.Fatalf("without consent: got %v, want ErrDataLost\n%s", err, &report)
	}
	o.DropLost = true
	if err := recovery.Repair(t.Context(), conf, o, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatalf("%v\n%s", err, &report)
	}
	c = startIn(t, dir).dial()
	c.Must("EXISTS list", ":0\r\n")
	if got := c.Do("GET", "key"); got != servertest.Bulk(text) {
		t.Errorf("got %.40q, want the value of the backup\n%s", got, &report)
	}
}
