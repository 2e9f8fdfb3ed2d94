package keyspace

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// Function libraries are part of a shard's state: checkpoints include them, and FLUSHALL does not remove them. They are
// few and rarely change, so each change creates a new list, and readers can keep using the old one.

// Library is a function library. It is immutable once added to a Libraries.
type Library struct {
	Name      string
	Source    []byte
	Functions []Function // sorted by name, ignoring case
}

// Function describes a function that a library has registered.
type Function struct {
	Name        string
	Description string
	Described   bool   // a description was given, though it may be empty
	Flags       uint64 // bit set defined by the caller
}

// Libraries is an immutable set of libraries. A nil pointer is the empty set.
type Libraries struct {
	list      []*Library    // sorted by name
	functions []functionRef // sorted by name, ignoring case
	size      int
}

// functionRef refers to a function of a library.
type functionRef struct {
	library *Library
	index   int
}

func (p functionRef) function() *Function { return &p.library.Functions[p.index] }

// MostLibraries is the maximum total size of a shard's libraries in bytes, counting sources and registered functions.
// Changing it would change the result of replaying a log.
const MostLibraries = 8 << 20

// Fixed overhead in bytes that a library and a function count toward MostLibraries.
const (
	libraryBytes  = 1024
	functionBytes = 64
)

// size returns the bytes that the library counts toward MostLibraries.
func (l *Library) size() int {
	n := libraryBytes + len(l.Name) + len(l.Source)
	for i := range l.Functions {
		n += functionBytes + len(l.Functions[i].Name) + len(l.Functions[i].Description)
	}
	return n
}

// All returns the libraries, sorted by name.
func (x *Libraries) All() []*Library {
	if x == nil {
		return nil
	}
	return x.list
}

// Counts returns the number of libraries and functions, and their accounted size in bytes.
func (x *Libraries) Counts() (libraries, functions, bytes int) {
	if x == nil {
		return 0, 0, 0
	}
	return len(x.list), len(x.functions), x.size
}

// Find returns the library with the given name, or nil.
func (x *Libraries) Find(name string) *Library {
	if i, found := x.search(name); found {
		return x.list[i]
	}
	return nil
}

// search returns the index at which the named library is, or would be inserted.
func (x *Libraries) search(name string) (i int, found bool) {
	return slices.BinarySearchFunc(x.All(), name, func(l *Library, name string) int { return cmp.Compare(l.Name, name) })
}

// Function returns the function with the given name, ignoring case, and its library. Both are nil if there is no such
// function.
func (x *Libraries) Function(name []byte) (*Library, *Function) {
	if x == nil {
		return nil, nil
	}
	i, found := slices.BinarySearchFunc(x.functions, name, func(p functionRef, name []byte) int { return compareFold(p.function().Name, name) })
	if !found {
		return nil, nil
	}
	return x.functions[i].library, x.functions[i].function()
}

// compareFold compares two names, ignoring ASCII case.
func compareFold[B string | []byte](a string, b B) int {
	for i := range min(len(a), len(b)) {
		if c := cmp.Compare(lower(a[i]), lower(b[i])); c != 0 {
			return c
		}
	}
	return cmp.Compare(len(a), len(b))
}

func lower(c byte) byte {
	if c >= 'A' && c <= 'Z' {
		c += 'a' - 'A'
	}
	return c
}

// ErrLibrariesFull is returned if adding a library would exceed MostLibraries.
var ErrLibrariesFull = errors.New("the libraries of functions are full")

// FunctionExistsError indicates that a function name is used by another library, or twice in the same library.
type FunctionExistsError struct{ Name string }

func (e *FunctionExistsError) Error() string { return "Function " + e.Name + " already exists" }

// With returns a new set that includes l in place of any library of the same name. It sorts l.Functions. It fails with
// ErrLibrariesFull or a FunctionExistsError.
func (x *Libraries) With(l *Library) (*Libraries, error) {
	x = x.Without(l.Name)
	slices.SortStableFunc(l.Functions, func(a, b Function) int { return compareFold(a.Name, b.Name) })
	y := &Libraries{size: l.size()}
	if x != nil {
		y.size += x.size
	}
	if y.size > MostLibraries {
		return nil, ErrLibrariesFull
	}
	at, _ := x.search(l.Name)
	y.list = slices.Insert(slices.Clone(x.All()), at, l)
	var all []functionRef
	if x != nil {
		all = x.functions
	}
	y.functions = make([]functionRef, 0, len(all)+len(l.Functions))
	for i := range l.Functions {
		name := l.Functions[i].Name
		for len(all) > 0 && compareFold(all[0].function().Name, name) < 0 {
			y.functions, all = append(y.functions, all[0]), all[1:]
		}
		if len(all) > 0 && compareFold(all[0].function().Name, name) == 0 || i > 0 && compareFold(l.Functions[i-1].Name, name) == 0 {
			return nil, &FunctionExistsError{name}
		}
		y.functions = append(y.functions, functionRef{l, i})
	}
	y.functions = append(y.functions, all...)
	return y, nil
}

// Without returns the set without the named library. It does not modify x.
func (x *Libraries) Without(name string) *Libraries {
	i, found := x.search(name)
	if !found {
		return x
	}
	if len(x.list) == 1 {
		return nil
	}
	gone := x.list[i]
	y := &Libraries{size: x.size - gone.size()}
	y.list = slices.Delete(slices.Clone(x.list), i, i+1)
	y.functions = slices.DeleteFunc(slices.Clone(x.functions), func(p functionRef) bool { return p.library == gone })
	return y
}

// Libraries returns the shard's libraries as of the last applied entry. It needs no lock.
func (ks *Keyspace) Libraries() *Libraries { return ks.catalog().libraries }

// Libraries returns the shard's libraries.
func (tx *Tx) Libraries() *Libraries {
	if x := tx.listing(); x != nil {
		return x.libraries
	}
	return tx.ks.Libraries()
}

// SetLibraries replaces the shard's libraries. If they change, running exports of databases have the old ones, and must restart.
func (tx *Tx) SetLibraries(x *Libraries) {
	tx.beforeWrite()
	old := tx.ks.Libraries()
	tx.ks.changeCatalogLocked(func(c *catalog) { c.libraries = x })
	for _, export := range tx.ks.mu.exports {
		if export.databases != AllDatabases() && !slices.EqualFunc(old.All(), x.All(), func(a, b *Library) bool { return bytes.Equal(a.Source, b.Source) }) {
			export.invalidate()
		}
	}
}

// packLateLibraries adds the libraries to an export of all databases, once its slots are frozen. Cluster clients change functions only on
// the nodes that have slots, so a new shard would keep an earlier version.
func (x *SlotExport) packLateLibraries(p *packer) {
	if x.lateSlot == nil || x.ks.SlotsOf(0).State(*x.lateSlot) != Frozen {
		return
	}
	x.lateSlot = nil
	for _, l := range x.ks.Libraries().All() {
		p.add(&slotRecord{kind: recordLibrary, library: l})
	}
}

// sharedLibrariesLevel is the feature level from which a migration of databases replaces the libraries of a shard without slots, and
// leaves those of other shards alone. Without cluster mode, every change of functions reaches the latter directly.
const sharedLibrariesLevel = 9

// hasSlots reports whether the shard owns a slot in any database.
func (tx *Tx) hasSlots() bool {
	return slices.ContainsFunc(tx.ks.Ownership().Groups(AllDatabases()), func(g SlotGroup) bool { return g.Table.OwnsAny() })
}

// importLibrary adds a library that arrived with migrated slots. It skips a library that does not fit, or whose name or
// function names are taken: libraries loaded on this shard take precedence.
func (tx *Tx) importLibrary(l *Library) {
	if tx.Libraries().Find(l.Name) != nil || tx.Level() >= sharedLibrariesLevel && tx.ks.Ownership().ByDatabase() && tx.hasSlots() {
		return
	}
	if all, err := tx.Libraries().With(l); err == nil {
		tx.SetLibraries(all)
	}
}

// append encodes the libraries section of the state. Integers are uvarints, and strings are prefixed with their length:
//
//	number of libraries, then for each, sorted by name: name, source, number of functions,
//	then for each function, sorted by name: name, flags, and either 0, or 1 and the description
func (x *Libraries) append(b []byte) []byte {
	b = appendNumbers(b, uint64(len(x.All())))
	for _, l := range x.All() {
		b = l.append(b)
	}
	return b
}

// append encodes one library; see Libraries.append.
func (l *Library) append(b []byte) []byte {
	b = appendBytes(appendText(b, l.Name), l.Source)
	b = appendNumbers(b, uint64(len(l.Functions)))
	for i := range l.Functions {
		f := &l.Functions[i]
		b = appendNumbers(appendText(b, f.Name), f.Flags)
		if !f.Described {
			b = append(b, 0)
			continue
		}
		b = appendText(append(b, 1), f.Description)
	}
	return b
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// text decodes a length-prefixed string. If that is truncated, it clears r.ok and returns "".
func (r *stateReader) text() string {
	n := r.uvarint()
	if n > uint64(len(r.b)) {
		r.ok, r.b = false, nil
		return ""
	}
	s := string(r.b[:n])
	r.b = r.b[n:]
	return s
}

// libraries decodes the output of Libraries.append.
func (r *stateReader) libraries() (x *Libraries, err error) {
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		l := r.library()
		if !r.ok {
			break
		}
		if x, err = x.With(l); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrState, err)
		}
	}
	if !r.ok {
		return nil, fmt.Errorf("%w: bad libraries", ErrState)
	}
	return x, nil
}

// library decodes the output of Library.append. The result is valid only if r.ok is still set.
func (r *stateReader) library() *Library {
	l := &Library{Name: r.text(), Source: []byte(r.text())}
	for n := r.uvarint(); n > 0 && r.ok; n-- {
		f := Function{Name: r.text(), Flags: r.uvarint()}
		if f.Described = r.uvarint() == 1; f.Described {
			f.Description = r.text()
		}
		l.Functions = append(l.Functions, f)
	}
	return l
}
