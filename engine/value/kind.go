// Package value implements the data types as pure data structures, independent of the protocol, the keyspace and I/O.
package value

// Kind is the type of a key's value. The numbers are part of the stored format.
type Kind uint8

// The kinds of value.
const (
	None    Kind = 0
	String  Kind = 1
	List    Kind = 2
	Set     Kind = 3
	ZSet    Kind = 4
	Hash    Kind = 5
	Stream  Kind = 6
	JSON    Kind = 7
	Bloom   Kind = 8
	Counts  Kind = 9 // count-min sketches
	Top     Kind = 10
	Cuckoo  Kind = 11
	TDigest Kind = 12

	Newest = TDigest
)

// kinds is the table of data types. The module types, which Redis implements in modules, come last. Other packages
// derive their replies, ACL categories and keyspace events for those types from this table.
var kinds = [Newest + 1]struct {
	name  string // the reply of TYPE
	group string // of a module type: the group of its commands, which is also their ACL category
}{
	None:    {name: "none"},
	String:  {name: "string"},
	List:    {name: "list"},
	Set:     {name: "set"},
	ZSet:    {name: "zset"},
	Hash:    {name: "hash"},
	Stream:  {name: "stream"},
	JSON:    {name: "ReJSON-RL", group: "json"},
	Bloom:   {name: "MBbloom--", group: "bloom"},
	Counts:  {name: "CMSk-TYPE", group: "cms"},
	Top:     {name: "TopK-TYPE", group: "topk"},
	Cuckoo:  {name: "MBbloomCF", group: "cuckoo"},
	TDigest: {name: "TDIS-TYPE", group: "tdigest"},
}

// IsModule reports whether Redis implements the kind in a module. Such a value is stored like a string; see IsWhole.
func (k Kind) IsModule() bool { return k >= JSON && k <= Newest }

// ModuleGroups returns the command groups of the module types, in the order of their kinds.
func ModuleGroups() (groups []string) {
	for _, k := range kinds[JSON:] {
		groups = append(groups, k.group)
	}
	return groups
}

// IsWhole reports whether values of this kind are flat byte sequences, stored in one piece or in pieces of equal length, rather
// than collections.
func (k Kind) IsWhole() bool { return k == String || k >= JSON }

// String returns the kind's name as the TYPE command reports it.
func (k Kind) String() string {
	if k <= Newest {
		return kinds[k].name
	}
	return "unknown"
}

// Encoding describes how a value is stored. It also refines the reply of OBJECT ENCODING, which in Redis depends on a value's
// history. It is stored with the value, and the numbers are part of the stored format.
type Encoding uint8

// The encodings of a string.
const (
	Natural Encoding = 0 // by content: int if it is a canonical 64-bit integer, else embstr up to 44 bytes, else raw
	Raw     Encoding = 1 // raw regardless of content, because the string was extended or modified in place
	NotInt  Encoding = 2 // embstr or raw by length, though the content may be an integer (INCRBYFLOAT)
)

// The encodings of a collection. A small collection is Natural unless one of these applies.
const (
	Timed    Encoding = 1 // a small hash or set in which some fields or members have deadlines
	Integers Encoding = 2 // a small set that contains only integers, in numeric order
	Large    Encoding = 3 // the value is a root, and the elements are stored in separate nodes
)

// NodeBits is the width of the number that identifies a node within its collection.
const NodeBits = 27
