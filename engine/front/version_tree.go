package front

import "github.com/tidwall/btree/v2"

// address is a Position with the index of its namespace. After Clear, a view can hold a namespace whose number is in use again.
type address struct {
	space uint32
	slot  uint16
	hash  uint64
}

func (l *Loc) address() address { return address{l.Space.index, l.Slot, l.Hash} }

// version is an old state of a key, saved for walks. It has no pointers, and its flags use the padding of an address.
type version struct {
	hash     uint64
	space    uint32
	slot     uint16
	inStore  bool // the reader must consult the store, and the block has only the key
	flags    versionFlags
	lastView uint64 // the number of the newest view that sees it; 0 for a checkpoint
	ref      Ref
}

// versionFlags describe the circumstances in which a version was saved.
type versionFlags uint8

const (
	versionRepeated  versionFlags = 1 << iota // the key had an earlier version
	versionExempt                             // see Walk.isExempt
	versionUnchanged                          // the entry has left the front without a change
)

func (v version) has(flag versionFlags) bool { return v.flags&flag != 0 }

func versionAt(p address, lastView uint64) version {
	return version{hash: p.hash, space: p.space, slot: p.slot, lastView: lastView}
}

func (v version) address() address { return address{v.space, v.slot, v.hash} }

// versionLess orders versions by address and age, without reading their keys, which may be spilled.
func versionLess(a, b version) bool {
	switch {
	case a.space != b.space:
		return a.space < b.space
	case a.slot != b.slot:
		return a.slot < b.slot
	case a.hash != b.hash:
		return a.hash < b.hash
	case a.lastView != b.lastView:
		return a.lastView < b.lastView
	}
	return a.ref < b.ref
}

// versionTree is a versionBTree. With a field of that type, every package that can reach a Front would compile the tree's
// methods again.
type versionTree interface {
	Set(version) (replaced version, ok bool)
	Delete(version) (deleted version, ok bool)
	ascend(from version, visit func(version) bool)
	// atOrAfter and atOrBefore return the nearest version, and whether it has the same address. They do not allocate.
	atOrAfter(version) (version, bool)
	atOrBefore(version) (version, bool)
}

type versionBTree struct{ *btree.Table[version] }

// newVersionTree is not inlined, for the same reason.
//
//go:noinline
func newVersionTree() versionTree {
	return versionBTree{btree.NewTableOptions(btree.TableOptions[version]{Less: versionLess})}
}

func (t versionBTree) ascend(from version, visit func(version) bool) { t.Ascend(from)(visit) }

func (t versionBTree) atOrAfter(from version) (version, bool) {
	v, ok := t.Seek(from)
	return v, ok && v.address() == from.address()
}

func (t versionBTree) atOrBefore(from version) (version, bool) {
	v, ok := t.Lookup(from)
	if !ok {
		v, ok = t.SeekPrev(from)
	}
	return v, ok && v.address() == from.address()
}
