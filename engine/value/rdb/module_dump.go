package rdb

import (
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/document"
)

// A sketchSource is a filter or sketch that is being encoded.
type sketchSource struct {
	bloom.Store
	// If stream is set, appendBytes passes it the output so far, and then each array of bits or cells, uncompressed.
	stream func(part []byte)
}

func sketchInMemory(b []byte) sketchSource { return sketchSource{Store: (*bloom.Bytes)(&b)} }

// streamChunkBytes is the size of the parts in which large values are encoded.
const streamChunkBytes = 64 << 10

// appendBytes appends the range [from, to) of the sketch as a string field. If s.stream is set, it streams dst and the field
// instead, and returns dst emptied.
func (s sketchSource) appendBytes(dst []byte, from, to int) []byte {
	dst = appendLength(dst, moduleString)
	if s.stream == nil {
		return appendString(dst, s.Part(from, to))
	}
	s.stream(appendLength(dst, uint64(to-from)))
	for ; from < to; from += streamChunkBytes {
		s.stream(s.Part(from, min(from+streamChunkBytes, to)))
	}
	return dst[:0]
}

// HasIncrementalDump reports whether a value of the kind can be encoded without reading it into one buffer: with
// WriteStringDump, WriteDocumentDump or WriteSketchDump.
func HasIncrementalDump(kind value.Kind) bool {
	return kind == value.String || kind == value.JSON || kind.IsModule() && moduleTypes[kind].appendSketch != nil
}

// WriteSketchDump is like WriteDump, for a filter, count-min sketch or top-k sketch that is read incrementally. Its cells are not
// compressed.
func WriteSketchDump(kind value.Kind, s bloom.Store, write func(part []byte)) error {
	typ, err := objectType(Object{Kind: kind})
	if err != nil {
		return err
	}
	d := newDumpWriter(write)
	last, err := moduleTypes[kind].appendSketch([]byte{typ}, sketchSource{s, d.emit})
	if err == nil {
		d.finish(last, payloadVersion(typ, Version))
	}
	return err
}

// WriteDocumentDump is like WriteDump, for a JSON document that is read incrementally. Its text is not compressed.
func WriteDocumentDump(t *document.Tree, write func(part []byte)) error {
	typ, err := objectType(Object{Kind: value.JSON})
	if err != nil {
		return err
	}
	printTo := func(flush func(part []byte)) (size int) {
		p := document.Printer{Flush: flush, FlushSize: streamChunkBytes}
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
