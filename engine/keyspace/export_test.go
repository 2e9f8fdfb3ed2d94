package keyspace

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// testMigration copies all slots from one keyspace to another, step by step.
type testMigration struct {
	target    *testKeyspace
	export    *SlotExport
	head      ImportHead
	afterPart func()
}

const testPartSize = 16 << 10

var everySlot = []SlotRange{{0, SlotCount - 1}}

// beginMigration starts an import and its export, which the caller closes.
func beginMigration(source, target *testKeyspace) *testMigration {
	m := &testMigration{
		target:    target,
		head:      ImportHead{Migration: 2, Attempt: 1, Seed: source.Seed()},
		afterPart: func() {},
	}
	m.step(Freeze, 1)
	m.step(Disown, 1)
	m.step(BeginImport, 2)
	m.export = source.ExportSlots(everySlot)
	return m
}

func (m *testMigration) must(err error) {
	m.target.t.Helper()
	if err != nil {
		m.target.t.Fatal(err)
	}
}

func (m *testMigration) step(step SlotStep, id uint64) {
	m.target.t.Helper()
	m.must((&testSpace{m.target.Keyspace}).step(step, id, 1, everySlot...))
}

func (m *testMigration) send(parts [][]byte, err error) {
	m.target.t.Helper()
	m.must(err)
	for _, part := range parts {
		m.head.Entry++
		m.target.write(func(tx *Tx) { _, err = tx.Import(m.head, part) })
		m.must(err)
		m.afterPart()
	}
}

// sendRange sends the next records of the walk, and reports whether more follow.
func (m *testMigration) sendRange() bool {
	parts, more, err := m.export.Next(testPartSize)
	m.send(parts, err)
	return more
}

// sendChanges sends all tracked changes.
func (m *testMigration) sendChanges() {
	for {
		changed, err := m.export.Changed()
		m.must(err)
		if changed == 0 {
			return
		}
		m.send(m.export.Changes(changed, testPartSize))
	}
}

// finish makes the target own the slots.
func (m *testMigration) finish() {
	m.sendChanges()
	m.step(Seal, 2)
	m.step(Own, 2)
}

// sendRangeWhile is sendRange, but calls write when the walk reads a table of fs. It reports whether that happened.
func (m *testMigration) sendRangeWhile(fs *blockingFS, write func()) (more, wrote bool) {
	var parts [][]byte
	var err error
	done := make(chan struct{})
	fs.armed.Store(true)
	go func() {
		defer close(done)
		parts, more, err = m.export.Next(testPartSize)
	}()
	select {
	case <-fs.reached:
		wrote = true
	case <-done:
		if !fs.armed.Swap(false) { // a background read is blocked
			<-fs.reached
			fs.proceed <- struct{}{}
		}
	}
	if wrote {
		write()
		fs.proceed <- struct{}{}
		<-done
	}
	m.send(parts, err)
	return more, wrote
}

// Keys and nodes are created while the walk reads the store, on both sides of its position. The tracked changes are sent,
// and the records are deleted before the walk continues. The target must not keep them.
func TestExportSendsDeletionOfEveryRecordThatItSent(t *testing.T) {
	const behind, cold, ahead = "{b}", "{c}", "{a}" // in the order of their slots
	const elements = 200
	fs := newBlockingFS()
	source, target := open(t, fs), open(t, vfs.NewMem())
	defer source.close()
	defer target.close()
	source.minValueSize = 1 << 20 // keeps the nodes in tables, whose reads fs blocks
	source.reopen()
	push := func(key string, n int) {
		source.write(func(tx *Tx) {
			for range n {
				tx.List(0, []byte(key)).Append([]byte(strings.Repeat("e", 100)))
			}
		})
	}
	for i := range 1500 {
		source.set(fmt.Sprint(cold, i), strings.Repeat("v", 100), 0)
	}
	push(cold+"list", 25_000)
	source.checkpoint()
	source.reopen()
	push(behind+"list", elements)
	push(ahead+"list", elements)

	m := beginMigration(source, target)
	defer m.export.Close()
	var interrupted [2]int // ranges of keys, and of nodes
	for round, more := 0, true; more; round++ {
		var wrote bool
		more, wrote = m.sendRangeWhile(fs, func() {
			interrupted[m.export.cursor.space%2]++
			for _, tag := range []string{behind, ahead} {
				source.set(fmt.Sprint(tag, "deleted", round), "v", 0)
				source.set(fmt.Sprint(tag, "kept", round), "v", 0)
				push(tag+"list", elements)
			}
		})
		if !wrote {
			continue
		}
		m.sendChanges()
		for _, tag := range []string{behind, ahead} {
			source.del(fmt.Sprint(tag, "deleted", round))
			source.write(func(tx *Tx) { tx.List(0, []byte(tag+"list")).RemoveRange(elements, 2*elements) })
		}
	}
	m.finish()

	if interrupted[0] == 0 || interrupted[1] == 0 {
		t.Errorf("writes interrupted %d ranges of keys and %d of nodes, want some of each", interrupted[0], interrupted[1])
	}
	got, want := target.Stats(), source.Stats()
	if got.Keys[0] != want.Keys[0] {
		t.Errorf("the target has %d keys, want %d", got.Keys[0], want.Keys[0])
	}
	if got.Nodes != want.Nodes {
		t.Errorf("the target has %d nodes, want %d", got.Nodes, want.Nodes)
	}
	if m.export.trackedBytes != 0 {
		t.Errorf("%d bytes are tracked after all changes were sent, want 0", m.export.trackedBytes)
	}
}
