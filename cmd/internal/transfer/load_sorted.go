package transfer

import (
	"cmp"
	"strconv"
	"sync"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/psync"
)

// The target orders a large set or hash by a secret hash of its elements. In any other order, each part changes nodes all over
// the collection, and each checkpoint writes all of it again. So the parts are collected, and sent in the target's order.

// maxSortMemory is the size from which the elements of a collection are sorted in files.
const maxSortMemory = 64 << 20

// elementOrder collects the elements of one set or hash.
type elementOrder struct {
	seed func() (seed uint64, known bool)
	// dir has the files. If it is empty, each maxSortMemory bytes are sorted and sent separately.
	dir string

	sorter *keyspace.ElementSorter // nil while there are no elements
	kind   value.Kind
	bytes  int
}

// newElementOrder returns an elementOrder for the target t. The data of an encrypted file must stay off the disk.
func newElementOrder(t *Target, scratch string, isEncrypted bool) *elementOrder {
	o := &elementOrder{seed: sync.OnceValues(t.hashSeed)}
	if !isEncrypted {
		o.dir = cmp.Or(scratch, psync.ScratchFolder())
	}
	return o
}

// hashSeed returns the target's hash seed. It is not known if the user may not claim databases.
func (t *Target) hashSeed() (seed uint64, known bool) {
	d := *t.dialer
	d.Importing, d.location = true, stageLocation{claimed: true}
	c, err := d.dial(t.addressOf(keyspace.Slot([]byte(command.SeedName))))
	if err != nil {
		return 0, false
	}
	defer c.Close()
	r, err := c.callStrings("IMPORT.GET", command.SeedName)
	if err == nil {
		seed, err = strconv.ParseUint(string(r.text), 10, 64)
	}
	return seed, err == nil
}

// collect keeps the elements of a part, unless their order does not matter or is not known. It does nothing for a nil o.
func (o *elementOrder) collect(part rdb.Object) (kept bool) {
	if o == nil || part.Kind != value.Set && part.Kind != value.Hash {
		return false
	}
	seed, known := o.seed()
	if !known {
		return false
	}
	if o.sorter == nil {
		o.sorter, o.kind = keyspace.NewElementSorter(seed, o.dir, maxSortMemory), part.Kind
	}
	const overhead = 32
	add := func(name, val []byte) bool {
		o.sorter.Add(name, val)
		o.bytes += len(name) + len(val) + overhead
		return true
	}
	if part.Kind == value.Hash {
		part.Fields(add)
	} else {
		part.Elements(func(member []byte) bool { return add(member, nil) })
	}
	return true
}

// isFull reports whether the elements must be sent before more are collected.
func (o *elementOrder) isFull() bool { return o.dir == "" && o.bytes >= maxSortMemory }

// discard drops the collected elements. It does nothing for a nil o.
func (o *elementOrder) discard() {
	if o != nil && o.sorter != nil {
		o.sorter.Reset()
		o.sorter, o.bytes = nil, 0
	}
}

// addInOrder is addElements for a part of a collection that finishKey completes.
func (l *loader) addInOrder(it *rdb.Item, part rdb.Object) error {
	switch {
	case !l.order.collect(part):
		return l.addElements(it, part)
	case l.order.isFull():
		return l.sendCollected(it)
	}
	return nil
}

// sendCollected adds the collected elements to their key.
func (l *loader) sendCollected(it *rdb.Item) error {
	if l.order == nil || l.order.sorter == nil {
		return nil
	}
	defer l.order.discard()
	var readErr error
	fields := func(yield func(name, val []byte) bool) { readErr = l.order.sorter.Drain(yield) }
	members := func(yield func(member []byte) bool) {
		fields(func(name, _ []byte) bool { return yield(name) })
	}
	err := l.addElements(it, rdb.Object{Kind: l.order.kind, Fields: fields, Elements: members})
	return cmp.Or(err, readErr)
}
