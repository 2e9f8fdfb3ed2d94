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

// Index writes the definition of one of Larder's search indexes. Other servers ignore it.
func (f *FileWriter) Index(definition string) error { return f.Aux(indexField, definition) }

// auxField reads an auxiliary field, and keeps its value if it is an index definition.
func (f *File) auxField() error {
	name, _, err := f.w.shortString(len(indexField))
	if err != nil {
		return err
	}
	if string(name) != indexField {
		return f.w.passString()
	}
	definition, fits, err := f.w.shortString(maxSearchString)
	if !fits {
		f.Search.Unnamed = true
	} else if f.Search.reserve(len(definition)) {
		f.Search.Definitions = append(f.Search.Definitions, definition)
	}
	return err
}

// searchAux reads the auxiliary data of a module type if it belongs to a search module, and reports whether it does. A
// layout that it does not recognize is not an error, because the parts of a module's data can always be skipped.
func (f *File) searchAux(module uint64) (isSearch bool, err error) {
	name := moduleName(module)
	if name != redisIndexType && name != redisDictionaryType && name != valkeySearchType {
		return false, nil
	}
	p := &partReader{w: f.w}
	p.advance()
	p.number() // whether the data precedes or follows the keys
	switch {
	case p.mark == moduleEnd: // some versions write nothing at one of the two places
	case name == redisIndexType:
		p.redisIndexes(&f.Search, module&1023)
	case name == valkeySearchType:
		p.valkeyIndexes(&f.Search)
	case p.number() > 0:
		f.Search.Dictionaries = true
	}
	for p.mark != moduleEnd {
		p.advance()
	}
	return true, p.err
}

// searchKey reports whether the current key, a value of f.module, is part of an index of RediSearch 1. That version
// stored each definition under the key "idx:NAME".
func (f *File) searchKey() bool {
	name := moduleName(f.module)
	if name == redisIndexType {
		f.Search.add(SearchIndex{Name: string(bytes.TrimPrefix(f.key, []byte("idx:")))})
		return true
	}
	return slices.Contains(redisPostingTypes, name)
}

// partReader reads the parts of a module's data with one part of lookahead. Once a part does not have the expected
// type, mismatch is set and the reader stays at that part.
type partReader struct {
	w        *window
	mismatch bool
	err      error

	// The next part. mark is moduleEnd after an error.
	mark    uint64
	integer uint64
	text    []byte
	tooLong bool // text was skipped
}

// advance reads the next part.
func (p *partReader) advance() {
	if p.mark, p.err = p.w.number(); p.err == nil {
		switch p.mark {
		case moduleEnd:
		case moduleSigned, moduleNumber:
			p.mark = moduleNumber
			p.integer, p.err = p.w.number()
		case moduleFloat:
			p.err = p.w.pass(4)
		case moduleDouble:
			p.err = p.w.pass(8)
		case moduleString:
			var fits bool
			p.text, fits, p.err = p.w.shortString(maxSearchString)
			p.tooLong = !fits
		default:
			p.err = fmt.Errorf("%w: unknown part of a module's value", ErrFormat)
		}
	}
	if p.err != nil {
		p.mark = moduleEnd
	}
}

// accept consumes the next part if it has the given mark, and reports whether it did.
func (p *partReader) accept(mark uint64) bool {
	if p.mismatch = p.mismatch || p.mark != mark; !p.mismatch {
		p.advance()
	}
	return !p.mismatch
}

// number returns the next part, or 0 if it is not a number.
func (p *partReader) number() uint64 {
	if n := p.integer; p.accept(moduleNumber) {
		return n
	}
	return 0
}

// name returns the next part without its terminating zero byte. Any other part is a mismatch.
func (p *partReader) name() string {
	text, terminated := bytes.CutSuffix(p.text, []byte{0})
	p.mismatch = p.mismatch || !terminated
	if !p.accept(moduleString) {
		return ""
	}
	return string(text)
}

// repeat reads a count, and calls read that many times or until a mismatch. read must consume a part.
func (p *partReader) repeat(read func()) {
	for n := p.number(); n > 0 && !p.mismatch; n-- {
		read()
	}
}

func (p *partReader) skipString() { p.accept(moduleString) }

// redisIndexes reads the indexes of RediSearch 2 and Redis 8. After their number, each index has:
//
//	name, flags, number of fields
//	fields       their layout depends on their types and on the version
//	rule         see skipRule
//	stop words   if flagStopWords is set: a count, and the words
//	synonyms     if flagSynonyms is set: a count, and for each a term, a count, and group names
//	timeout
//	aliases      a count, and the names
//
// Only the first name has a fixed position. The others are trusted only if all the data has this layout.
func (p *partReader) redisIndexes(d *SearchData, version uint64) {
	const flagStopWords, flagSynonyms, versionWithIndexAll = 0x08, 0x100, 24
	found := SearchData{size: d.size}
	p.repeat(func() {
		x := SearchIndex{Name: p.name()}
		if p.mismatch {
			return
		}
		flags := p.number()
		p.number()
		p.mismatch = p.mismatch || p.mark != moduleString // the name of the first field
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
	if p.mismatch || p.mark != moduleEnd {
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

// skipFieldsAndRule skips parts until it has skipped a rule. A field named HASH or JSON is not mistaken for one,
// because its types and options are two numbers in a row, of which the first is not 0.
func (p *partReader) skipFieldsAndRule() {
	for !p.mismatch && p.mark != moduleEnd {
		isType := p.mark == moduleString && (string(p.text) == "HASH\x00" || string(p.text) == "JSON\x00")
		if p.advance(); isType && p.skipRule() {
			return
		}
	}
	p.mismatch = true
}

// skipRule skips the parts that follow the key type of a rule: the prefixes, four optional strings, the default score
// and the default language. If it finds other parts, it stops and returns false.
func (p *partReader) skipRule() bool {
	p.repeat(p.skipString)
	for range 4 {
		if p.number() != 0 {
			p.skipString()
		}
	}
	p.accept(moduleDouble)
	isRule := p.accept(moduleNumber)
	p.mismatch = false
	return isRule
}

// valkeyIndexes reads the indexes of Valkey's search module. After a version and their number, each section is a
// protocol buffer, followed by its supplements. A supplement is a header and chunks, of which the last is empty.
func (p *partReader) valkeyIndexes(d *SearchData) {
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
	d.Unnamed = d.Unnamed || p.mismatch || p.mark != moduleEnd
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
