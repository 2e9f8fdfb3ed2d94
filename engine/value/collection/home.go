package collection

import (
	"github.com/larder-db/larder/engine/internal/scratch"
	"github.com/larder-db/larder/engine/value"
)

// Home is the storage of one collection: its key's entry and, for a large collection, its nodes. A key that does not
// exist holds an empty collection. The first ResizeRoot creates the key, and Drop deletes it.
//
// Returned slices alias the home's memory. They are valid until the next call that modifies the home.
type Home interface {
	// Root returns the entry's contents and encoding, or nil if the key does not exist.
	Root() ([]byte, value.Encoding)
	// ResizeRoot resizes the entry to n bytes, creating it if necessary, and returns it for writing. Existing bytes are
	// preserved as far as they fit, and new bytes are zero.
	ResizeRoot(n int, enc value.Encoding) []byte
	// Due notifies the home that the earliest field deadline in the entry is now at, in Unix milliseconds.
	Due(at int64)
	// Now returns the time against which field deadlines are checked, in Unix milliseconds. It is constant during a
	// command.
	Now() int64
	// Over reports whether a field with this deadline has expired, and records that the command depends on the answer.
	// A deadline of 0 never expires.
	Over(deadline int64) bool
	// Drop deletes the entry and all nodes.
	Drop()

	// Node returns the contents of a node, or nil if it is unavailable. The transaction then records the reason.
	Node(id uint32) []byte
	// WriteNode returns a node for writing. Node must have returned it before.
	WriteNode(id uint32) []byte
	// ResizeNode is like ResizeRoot for a node.
	ResizeNode(id uint32, n int) []byte
	// NewCollection allocates a collection number, under which the nodes are stored from now on.
	NewCollection() uint64
	// AddNode creates a node of n zero bytes with an unused ID, and returns it for writing.
	AddNode(id uint32, n int) []byte
	// HasNode reports whether a node exists.
	HasNode(id uint32) bool
	// RemoveNode deletes a node, which need not have been read.
	RemoveNode(id uint32)
	// Renew moves the given nodes to a new collection number, which it returns, and discards all other nodes at once.
	// The entry must be unchanged since it was last read. The caller must then save the root with the new number.
	Renew(keep []uint32) uint64
	// Unread records that nodes of the given number and total size were deleted without being read.
	Unread(nodes int, size int64)
	// Reread records that the entry was read again, for the given number of bytes in total.
	Reread(bytes int)

	// Passed records that n elements were iterated over, or added to a new collection.
	Passed(n int)

	// Hash returns the seeded hash, of hashBits bits, that orders the members of large hashes and sets.
	Hash(member []byte) uint64

	// KeepsSizesExact reports whether RemoveUnreadNode and NodeBytes may be used. They read no node's contents.
	KeepsSizesExact() bool
	// RemoveUnreadNode is RemoveNode, and returns the size of the node.
	RemoveUnreadNode(id uint32) int
	// NodeBytes returns the total size of the collection's nodes. Its cost is proportional to their number.
	NodeBytes() int64

	// MayBeCold reports whether any node of the collection may be cold.
	MayBeCold() bool
	// IsCold reports whether reading a node would wait for the disk.
	IsCold(id uint32) bool
	// LoadedNode returns a node that is in memory, or nil. It does not count as a read.
	LoadedNode(id uint32) []byte
	// LoadNodes announces that the nodes are about to be read.
	LoadNodes(ids []uint32)
	// LoadSizes announces that the nodes are about to be removed unread.
	LoadSizes(ids []uint32)

	// Directories returns the shard's directories, or nil if the command must read the pages.
	Directories() *Directories
	// DirectoryLimit returns the maximum total size of the directories, in bytes.
	DirectoryLimit() int64
	// ResidentNode is like Node, but returns nil without any other effect if the node is cold or does not exist.
	ResidentNode(id uint32) []byte

	// KeepsNodes reports whether the root and the results of Node stay valid until the command ends.
	// A String then looks up its root and each piece only once, however many bits a command reads.
	KeepsNodes() bool

	// PeekNode fills dst with the bytes of a node from an offset on, and with zeros beyond its end. It returns false if the caller has to use Node instead.
	PeekNode(dst []byte, id uint32, offset int) bool

	// InspectNode calls visit with a node, or with nil if that does not exist, if this saves a copy. visit may run under a lock. Otherwise
	// InspectNode returns false, and the caller has to use Node.
	InspectNode(id uint32, visit func(node []byte)) bool

	// RecycleLeaf reports that an iteration has left a leaf or a piece, so a copy of it can be reused.
	// Only the iteration's caller may still have slices of it.
	RecycleLeaf(id uint32)

	// ChargesVisits reports whether a script is charged for the nodes that the command visits. Their sequence must then never change.
	ChargesVisits() bool
	// MaySweep reports whether elements may be removed in bulk (sweep.go).
	MaySweep() bool
	// CursorGroupBits returns the number of low bits of a hash that scan cursors omit.
	CursorGroupBits() uint
	// Scratch returns the space for the intermediate results of a build.
	Scratch() scratch.Space
}

// MaxCountedNodes is the largest number of nodes for which a command calls Sizer.NodeBytes. Changing it needs a feature level.
const MaxCountedNodes = 4096

const hashBits = 62
