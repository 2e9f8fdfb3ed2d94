package keyspace

import (
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/document"
)

// valueNames has the names of the fields that hold a value in a record. The name of an element is appended to all but
// the first. A field without a name is left out.
type valueNames struct{ whole, element, deadline, absent string }

var (
	newNames = &valueNames{whole: "value", element: "value.", deadline: "expires.", absent: "deleted."}
	oldNames = &valueNames{whole: "old", element: "old."}
)

// recordValue is the state of a key, copied into the fields of a record.
type recordValue struct {
	kind    value.Kind
	expire  int64
	partial bool   // the fields have only the elements that the command named
	size    int    // for comparison with MaxValue; tooLarge if the fields are incomplete
	text    []byte // names and values, concatenated
	ends    []int  // the end of each in text
}

const (
	tooLarge        = math.MaxInt
	maxRetainedText = 256 << 10 // capacity of a buffer that is kept for later commands, bytes
	// storedSizeFactor is by how much a stored value may exceed a limit, and still be encoded to see whether it fits.
	storedSizeFactor = 8
)

func (v *recordValue) reset() { *v = recordValue{text: v.text[:0], ends: v.ends[:0]} }

// shrink releases the buffers of a large value.
func (v *recordValue) shrink() {
	if cap(v.text) > maxRetainedText {
		v.text, v.ends = nil, nil
	}
}

// appendFields appends the names and values to fields. They alias v.
func (v *recordValue) appendFields(fields [][]byte) [][]byte {
	from := 0
	for _, end := range v.ends {
		fields, from = append(fields, v.text[from:end]), end
	}
	return fields
}

// addElement adds the field name+element. It reports whether the value is still within limit.
func (v *recordValue) addElement(name string, element, val []byte, limit int) bool {
	n := len(name) + len(element) + len(val)
	if v.size > limit-n {
		v.size = tooLarge
		return false
	}
	v.size += n
	v.text = append(append(v.text, name...), element...)
	v.ends = append(v.ends, len(v.text), len(v.text)+len(val))
	v.text = append(v.text, val...)
	return true
}

// addField adds a hash field or set member, with its deadline if it has one.
func (v *recordValue) addField(tx *Tx, names *valueNames, f value.Field, limit int) bool {
	fits := v.addElement(names.element, f.Name, f.Value, limit)
	if f.Deadline == 0 || names.deadline == "" {
		return fits
	}
	var text [value.MaxIntDigits]byte
	return v.addElement(names.deadline, f.Name, strconv.AppendInt(text[:0], tx.Date(f.Deadline), 10), limit)
}

// read copies the current state of a change's key into v. It gives up on a value of more than limit bytes. If limit is
// negative, it reads only the type and the TTL.
func (t *feedTracker) read(v *recordValue, c *change, names *valueNames, limit int) {
	t.beginSides()
	r := &t.reader
	r.lastFound.loc, r.lastFound.moves = t.tx.lastFound.loc, t.tx.lastFound.moves // usually the same key
	v.reset()
	e, exists := r.Peek(c.db, c.key)
	v.kind, v.expire = e.Kind, r.Date(e.Expire)
	v.partial = exists && c.partial && e.Kind != value.String && e.Kind != value.JSON
	switch {
	case !exists || limit < 0:
	case v.partial:
		t.readNamedElements(v, c, names, limit)
	case storedSize(r, c, e) > storedSizeLimit(e.Kind, limit):
		v.size = tooLarge
	case e.Kind.IsWhole() || e.Kind == value.Stream:
		t.readWhole(v, c, e, names)
	default:
		t.readAllElements(v, c, names, limit)
	}
	t.tx.effort += len(v.text) + effortOfElement*len(v.ends)/2 // a script also pays for a value that ends up in no record
	t.endSide(r)
}

// storedSize returns the number of bytes that a value occupies, without reading its nodes.
func storedSize(r *Tx, c *change, e Entry) int64 {
	switch {
	case e.Long():
		return int64(r.LongString(c.db, c.key).Len())
	case e.Enc == value.Large:
		_, _, size := collection.Nodes(e.Value)
		return size
	}
	return int64(len(e.Value))
}

// storedSizeLimit returns the stored size beyond which a value is taken to exceed limit.
func storedSizeLimit(kind value.Kind, limit int) int64 {
	if kind == value.String {
		return int64(limit)
	}
	return int64(limit) * storedSizeFactor
}

// readWhole adds a value that takes a single field: a string, the text of a JSON document, or else a DUMP payload.
func (t *feedTracker) readWhole(v *recordValue, c *change, e Entry, names *valueNames) {
	r := &t.reader
	v.text = append(v.text, names.whole...)
	switch e.Kind {
	case value.String:
		v.text = append(v.text, r.Whole(c.db, c.key, e)...)
	case value.JSON:
		if doc := r.Whole(c.db, c.key, e); r.err == nil {
			v.text = document.AppendText(v.text, doc)
		}
	default:
		var text []byte
		var err error
		completed := r.Guard(func() { text, err = t.command.Formats.Dump(v.text, r, c.db, c.key, e) })
		if !completed || err != nil { // the reader has failed, or the value has no payload
			v.size = tooLarge
			return
		}
		v.text = text
	}
	v.size, v.ends = len(v.text)-len(names.whole), append(v.ends, len(names.whole), len(v.text))
}

// readAllElements adds all elements of a hash, set, sorted set or list. The elements of a list are named by index.
func (t *feedTracker) readAllElements(v *recordValue, c *change, names *valueNames, limit int) {
	r := &t.reader
	switch v.kind {
	case value.Hash:
		r.Hash(c.db, c.key).Fields()(func(f value.Field) bool { return v.addField(r, names, f, limit) })
	case value.Set:
		r.Set(c.db, c.key).Members()(func(f value.Field) bool { return v.addField(r, names, f, limit) })
	case value.ZSet:
		r.ZSet(c.db, c.key).From(0)(func(member []byte, score float64) bool {
			return v.addElement(names.element, member, t.command.Formats.Score(t.numberText[:0], score), limit)
		})
	case value.List:
		r.List(c.db, c.key).From(0)(func(i int, element []byte) bool {
			return v.addElement(names.element, strconv.AppendInt(t.numberText[:0], int64(i), 10), element, limit)
		})
	}
}

// readNamedElements adds the fields or members that the command names.
func (t *feedTracker) readNamedElements(v *recordValue, c *change, names *valueNames, limit int) {
	r := &t.reader
	for i := 0; i < len(c.elements) && v.size != tooLarge; i += c.step {
		f, found := value.Field{Name: c.elements[i]}, false
		switch r.pools.reset(); v.kind {
		case value.Hash:
			h := r.Hash(c.db, c.key)
			if f.Deadline, found = h.Deadline(f.Name); found {
				f.Value, _ = h.Get(f.Name)
			}
		case value.Set:
			f.Deadline, found = r.Set(c.db, c.key).Deadline(f.Name)
		case value.ZSet:
			var score float64
			score, found = r.ZSet(c.db, c.key).Score(f.Name)
			f.Value = t.command.Formats.Score(t.numberText[:0], score)
		}
		if found {
			v.addField(r, names, f, limit)
		} else if names.absent != "" {
			v.addElement(names.absent, f.Name, nil, limit)
		}
	}
}
