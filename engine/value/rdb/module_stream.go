package rdb

import (
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/document"
)

// A sketchSource is a filter or sketch that is being encoded.
type sketchSource struct {
	bloom.Store
	// stream, if set, takes the encoded bytes before each array of bits or cells, and then that array, uncompressed.
	stream func(part []byte)
}

func sketchInMemory(b []byte) sketchSource { return sketchSource{Store: (*bloom.Bytes)(&b)} }

// streamedAtOnce is the size of the parts in which large values are encoded, in bytes.
const streamedAtOnce = 64 << 10

// appendBytes appends the bytes from <= i < to as a string of a module's value.
func (s sketchSource) appendBytes(dst []byte, from, to int) []byte {
	dst = appendLength(dst, moduleString)
	if s.stream == nil {
		return appendString(dst, s.Part(from, to))
	}
	s.stream(appendLength(dst, uint64(to-from)))
	for ; from < to; from += streamedAtOnce {
		s.stream(s.Part(from, min(from+streamedAtOnce, to)))
	}
	return dst[:0]
}

// sketchEncoders has the kinds that may be larger than memory. A t-digest is not.
var sketchEncoders = map[value.Kind]func(dst []byte, s sketchSource) ([]byte, error){
	value.Bloom: appendFilter, value.Cuckoo: appendCuckoo, value.Counts: appendCounts, value.Top: appendTop,
}

// WriteSketchDump is WriteDump for a filter, count-min sketch or top-k list that is read part by part. Its cells are not compressed.
func WriteSketchDump(kind value.Kind, s bloom.Store, write func(part []byte)) error {
	typ, err := objectType(Object{Kind: kind})
	if err != nil {
		return err
	}
	d := newDumpWriter(write)
	last, err := sketchEncoders[kind]([]byte{typ}, sketchSource{s, d.emit})
	if err == nil {
		d.finish(last, payloadVersion(typ, Version))
	}
	return err
}

// WriteDocumentDump is WriteDump for a JSON document that is read part by part. Its text is not compressed.
func WriteDocumentDump(t *document.Tree, write func(part []byte)) error {
	typ, err := objectType(Object{Kind: value.JSON})
	if err != nil {
		return err
	}
	printTo := func(flush func(part []byte)) (size int) {
		p := document.Printer{Flush: flush, FlushSize: streamedAtOnce}
		p.Value(t, 0, 0)
		flush(p.Text)
		return p.Len()
	}
	d, size := newDumpWriter(write), printTo(func([]byte) {})
	d.emit(appendLength(appendLength(appendLength([]byte{typ}, documentType), moduleString), uint64(size)))
	printTo(d.emit)
	d.finish(appendLength(nil, moduleEnd), payloadVersion(typ, Version))
	return nil
}
