package rdb

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
)

// The search modules of Redis and Valkey store their index definitions as auxiliary data of a module type. File reads
// only the names, and skips the rest. Larder stores its own definitions in auxiliary fields, which Redis and Valkey
// ignore.

// Module types of the search modules.
const (
	redisIndexType      = "ft_index0"
	redisDictionaryType = "scdtype00"
	valkeySearchType    = "Vk-Search"
)

// redisPostingTypes are the types of the keys in which RediSearch 1 stored the contents of an index.
var redisPostingTypes = []string{"ft_invidx", "numericdx", "ft_tagidx"}

// indexField is the name of the auxiliary field that holds one of Larder's index definitions.
const indexField = "larder-index"

const (
	// MaxSearchIndexes is the number of indexes that SearchData lists.
	MaxSearchIndexes = 4096
	// maxSearchBytes limits the names, aliases and definitions in SearchData.
	maxSearchBytes = 16 << 20
	// maxSearchString limits a string that is decoded. Longer ones, such as vectors, are skipped.
	maxSearchString = 128 << 10
	// maxAliases is the number of aliases that are listed for one index.
	maxAliases = 16
)

// SearchData describes the search indexes of an RDB file. They are not items of the file.
type SearchData struct {
	Definitions [][]byte      // Larder's indexes, as passed to FileWriter.Index
	Named       []SearchIndex // the indexes of Redis and Valkey
	// Unnamed is set if the file has further indexes, whose names cannot be read or exceed the limits.
	Unnamed bool
	// Dictionaries is set if the file has spelling dictionaries (FT.DICTADD).
	Dictionaries bool

	size int
}

// SearchIndex is an index of Redis or Valkey.
type SearchIndex struct {
	Name    string
	Aliases []string
}

// reserve accounts for another index of the given size, and reports whether it is within the limits.
func (d *SearchData) reserve(size int) bool {
	if len(d.Definitions)+len(d.Named) >= MaxSearchIndexes || d.size+size > maxSearchBytes {
		d.Unnamed = true
		return false
	}
	d.size += size
	return true
}

func (d *SearchData) add(x SearchIndex) {
	size := len(x.Name)
	for _, alias := range x.Aliases {
		size += len(alias)
	}
	if d.reserve(size) {
		d.Named = append(d.Named, x)
	}
}

// Origin writes the version of Larder that writes the file, and the ID of its cluster.
func (f *FileWriter) Origin(version, cluster string) error {
	if err := f.Aux(versionField, version); err != nil {
		return err
	}
	return f.Cluster(cluster)
}

// Cluster writes the ID of the cluster whose data the file has.
func (f *FileWriter) Cluster(id string) error { return f.Aux(clusterField, id) }

// Index writes the definition of one of Larder's search indexes. Other servers ignore it.
func (f *FileWriter) Index(definition string) error { return f.Aux(indexField, definition) }

// memberDeadlineField is the auxiliary field in which KeyDB stores the deadline of one member of the preceding key.
const memberDeadlineField = "keydb-subexpire-when"

// readAuxField reads an auxiliary field, and keeps its value if it describes an index or a feed. It sets f.item.Foreign
// if the field holds data of a key.
func (f *File) readAuxField() error {
	name, _, err := f.w.readShortString(len(memberDeadlineField)) // the longest name
	if err != nil {
		return err
	}
	if string(name) == memberDeadlineField {
		f.item.Key, f.item.Further, f.item.Foreign = f.key, true, "TTL of a member, from KeyDB's EXPIREMEMBER"
		return f.w.skipString()
	}
	if string(name) == feedField {
		return f.readFeed()
	}
	if string(name) == clusterField {
		id, _, err := f.w.readShortString(maxSearchString)
		f.Cluster = string(id)
		return err
	}
	if f.FromLarder = f.FromLarder || string(name) == versionField; string(name) != indexField {
		return f.w.skipString()
	}
	definition, fits, err := f.w.readShortString(maxSearchString)
	if !fits {
		f.Search.Unnamed = true
	} else if f.Search.reserve(len(definition)) {
		f.Search.Definitions = append(f.Search.Definitions, definition)
	}
	return err
}

// readSearchAux reads the auxiliary data of a module type if it belongs to a search module, and reports whether it does. An
// unrecognized layout is not an error, because the tagged fields of a module's data can always be skipped.
func (f *File) readSearchAux(moduleID uint64) (isSearch bool, err error) {
	name := moduleName(moduleID)
	if name != redisIndexType && name != redisDictionaryType && name != valkeySearchType {
		return false, nil
	}
	p := &fieldScanner{w: f.w}
	p.advance()
	p.number() // whether the data precedes or follows the keys
	switch {
	case p.tag == moduleEnd: // some versions write nothing at one of the two positions
	case name == redisIndexType:
		p.readRedisIndexes(&f.Search, moduleID&1023)
	case name == valkeySearchType:
		p.readValkeyIndexes(&f.Search)
	case p.number() > 0:
		f.Search.Dictionaries = true
	}
	for p.tag != moduleEnd {
		p.advance()
	}
	return true, p.err
}

// isSearchKey reports whether the current key, whose value belongs to f.moduleID, is part of an index of RediSearch 1. That version
// stored each definition under the key "idx:NAME". For such a key, it also adds the index to f.Search.
func (f *File) isSearchKey() bool {
	name := moduleName(f.moduleID)
	if name == redisIndexType {
		f.Search.add(SearchIndex{Name: string(bytes.TrimPrefix(f.key, []byte("idx:")))})
		return true
	}
	return slices.Contains(redisPostingTypes, name)
}

// fieldScanner reads the tagged fields of a module's data with one field of lookahead. Once a field does not have the expected tag,
// mismatch is set and the scanner stays at that field.
type fieldScanner struct {
	w        *window
	mismatch bool
	err      error

	// The next field. tag is moduleEnd after an error.
	tag     uint64
	integer uint64
	text    []byte
	tooLong bool // text was skipped
}

// advance reads the next field.
func (p *fieldScanner) advance() {
	if p.tag, p.err = p.w.readNumber(); p.err == nil {
		switch p.tag {
		case moduleEnd:
		case moduleSigned, moduleUnsigned:
			p.tag = moduleUnsigned
			p.integer, p.err = p.w.readNumber()
		case moduleFloat:
			p.err = p.w.skip(4)
		case moduleDouble:
			p.err = p.w.skip(8)
		case moduleString:
			var fits bool
			p.text, fits, p.err = p.w.readShortString(maxSearchString)
			p.tooLong = !fits
		default:
			p.err = fmt.Errorf("%w: unknown field tag in a module value", ErrFormat)
		}
	}
	if p.err != nil {
		p.tag = moduleEnd
	}
}

// accept consumes the next field if it has the given tag, and reports whether it did.
func (p *fieldScanner) accept(tag uint64) bool {
	if p.mismatch = p.mismatch || p.tag != tag; !p.mismatch {
		p.advance()
	}
	return !p.mismatch
}

// number consumes the next field and returns its value, or returns 0 if it is not a number.
func (p *fieldScanner) number() uint64 {
	if n := p.integer; p.accept(moduleUnsigned) {
		return n
	}
	return 0
}

// name consumes the next field and returns its text without the terminating zero byte. Any other field is a mismatch.
func (p *fieldScanner) name() string {
	text, terminated := bytes.CutSuffix(p.text, []byte{0})
	p.mismatch = p.mismatch || !terminated
	if !p.accept(moduleString) {
		return ""
	}
	return string(text)
}

// repeat reads a count, and calls read that many times or until a mismatch. read must consume a field.
func (p *fieldScanner) repeat(read func()) {
	for n := p.number(); n > 0 && !p.mismatch; n-- {
		read()
	}
}

func (p *fieldScanner) skipString() { p.accept(moduleString) }

// readRedisIndexes reads the indexes of RediSearch 2 and Redis 8. After their number, each index has:
//
//	name, flags, number of schema fields
//	schema       the layout of its fields depends on their types and on the version
//	rule         see skipRule
//	stop words   if flagStopWords is set: a count, and the words
//	synonyms     if flagSynonyms is set: a count, and for each a term, a count, and group names
//	timeout
//	aliases      a count, and the names
//
// Only the first name has a fixed position. The others are trusted only if all the data has this layout.
func (p *fieldScanner) readRedisIndexes(d *SearchData, version uint64) {
	const flagStopWords, flagSynonyms, versionWithIndexAll = 0x08, 0x100, 24
	found := SearchData{size: d.size}
	p.repeat(func() {
		x := SearchIndex{Name: p.name()}
		if p.mismatch {
			return
		}
		flags := p.number()
		p.number()
		p.mismatch = p.mismatch || p.tag != moduleString // the name of the first schema field
		p.skipFieldsAndRule()
		if version >= versionWithIndexAll {
			p.number()
		}
		if flags&flagStopWords != 0 {
			p.repeat(p.skipString)
		}
		if flags&flagSynonyms != 0 {
			p.repeat(func() {
				p.skipString()
				p.repeat(p.skipString)
			})
		}
		p.number()
		p.repeat(func() {
			if alias := p.name(); len(x.Aliases) < maxAliases {
				x.Aliases = append(x.Aliases, alias)
			}
		})
		found.add(x)
	})
	if p.mismatch || p.tag != moduleEnd {
		if d.Unnamed = true; len(found.Named) > 0 {
			d.add(SearchIndex{Name: found.Named[0].Name})
		}
		return
	}
	d.Unnamed = d.Unnamed || found.Unnamed
	for _, x := range found.Named {
		d.add(x)
	}
}

// skipFieldsAndRule skips an index's schema and the rule after it. A schema field named HASH or JSON is not mistaken for a rule,
// because its types and options are two numbers in a row, of which the first is not 0.
func (p *fieldScanner) skipFieldsAndRule() {
	for !p.mismatch && p.tag != moduleEnd {
		isType := p.tag == moduleString && (string(p.text) == "HASH\x00" || string(p.text) == "JSON\x00")
		if p.advance(); isType && p.skipRule() {
			return
		}
	}
	p.mismatch = true
}

// skipRule skips the fields that follow the key type of a rule: the prefixes, four optional strings, the default score and the
// default language. If it finds other fields, it stops and returns false.
func (p *fieldScanner) skipRule() bool {
	p.repeat(p.skipString)
	for range 4 {
		if p.number() != 0 {
			p.skipString()
		}
	}
	p.accept(moduleDouble)
	isRule := p.accept(moduleUnsigned)
	p.mismatch = false
	return isRule
}

// readValkeyIndexes reads the indexes of Valkey's search module. After a version and their number, each section is a protocol
// buffer, followed by its supplements. A supplement is a header and chunks, of which the last is empty.
func (p *fieldScanner) readValkeyIndexes(d *SearchData) {
	const supplementsField, schemaField, nameField = 2, 3, 1
	p.number()
	p.repeat(func() {
		section := p.text
		p.mismatch = p.mismatch || p.tooLong
		if !p.accept(moduleString) {
			return
		}
		if _, schema := protoField(section, schemaField); schema != nil {
			if _, name := protoField(schema, nameField); name != nil {
				d.add(SearchIndex{Name: string(name)})
			} else {
				d.Unnamed = true
			}
		}
		for n, _ := protoField(section, supplementsField); n > 0 && !p.mismatch; n-- {
			p.skipString()
			for last := false; !last && !p.mismatch; p.skipString() {
				last = len(p.text) == 0 && !p.tooLong
			}
		}
	})
	d.Unnamed = d.Unnamed || p.mismatch || p.tag != moduleEnd
}

// protoField returns the integer or the bytes of a field of a protocol buffer. It returns zero values if the field is
// absent or the message is malformed.
func protoField(message []byte, field uint64) (integer uint64, data []byte) {
	const wireVarint, wireFixed64, wireBytes, wireFixed32 = 0, 1, 2, 5
	for len(message) > 0 {
		tag, n := binary.Uvarint(message)
		if n <= 0 {
			break
		}
		message = message[n:]
		var size uint64
		switch integer, n = binary.Uvarint(message); {
		case tag&7 == wireFixed64:
			integer, n, size = 0, 0, 8
		case tag&7 == wireFixed32:
			integer, n, size = 0, 0, 4
		case n <= 0 || tag&7 != wireVarint && tag&7 != wireBytes:
			return 0, nil
		case tag&7 == wireBytes:
			integer, size = 0, integer
		}
		if message = message[n:]; size > uint64(len(message)) {
			break
		}
		if tag>>3 == field {
			return integer, message[:size]
		}
		message = message[size:]
	}
	return 0, nil
}
