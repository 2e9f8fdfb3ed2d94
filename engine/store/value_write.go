package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/klauspost/compress/s2"
)

const (
	valueBufferSize = 64 << 10 // bytes that a value file is written and scanned in

	// inlineNodeFactor times Options.MinValueSize is the size up to which nodes stay in the tables. Nearly all such nodes are the
	// only leaf of their collection, for which a value file would add a third read to those of the root and of the pointer.
	inlineNodeFactor = 4

	// maxCompressedValue is the size of the largest value that is compressed. Compression needs a second copy in memory.
	maxCompressedValue = 4 << 20

	// After maxCompressionFailures consecutive values that did not shrink, only one small value in compressionProbeInterval
	// is tried, until one does.
	maxCompressionFailures   = 256
	compressionProbeInterval = 8
)

// valueWriter writes records, in the order of their keys, to as many value files as they need. It owns the files until they are
// committed.
type valueWriter struct {
	store *Store
	yield func(bytes int)
	base  int64 // bytes of the other value files that the store will have

	mayWriteBehind bool
	behind         *writeBehind // owns the files from the second on, if mayWriteBehind is set

	files      []*valueFile
	file       vfs.File // the last of files, while it is open
	sampler    sampler
	dictionary dictionaryEncoder
	written    int64
	buffer     []byte // not written to file yet

	incompressible int // values since the last one that shrank

	start, compressed, pointer []byte
}

// separates reports whether a value goes to a value file. The key is stored a second time there, so a long key needs a longer
// value. A value that begins with pointerTag always goes there, because it would be mistaken for a pointer in a table.
func (s *Store) separates(stored, value []byte) bool {
	minSize := s.options.MinValueSize
	if len(stored) == nodeSize && stored[0] == kindKeys && isNode(stored) {
		minSize *= inlineNodeFactor
	}
	return len(value) >= minSize && len(stored) <= max(len(value), DefaultMinValueSize) || isPointer(value)
}

// add returns the bytes that the tables store for a value: the value itself, or a pointer that is valid until the next call.
func (w *valueWriter) add(stored, value []byte, stamp uint64) ([]byte, error) {
	if !w.store.separates(stored, value) {
		return value, nil
	}
	if err := w.prepareFile(); err != nil {
		return nil, err
	}
	return w.encodeRecord(stored, value, stamp, w.dictionary.accepts(uint64(len(stored)+len(value))))
}

// encodeRecord writes a record to the open file, and returns its pointer. accepted is the result of dictionaryEncoder.accepts.
func (w *valueWriter) encodeRecord(stored, value []byte, stamp uint64, accepted bool) ([]byte, error) {
	var codec byte
	var payload []byte
	encoded := false
	if accepted {
		codec, payload, encoded = w.dictionary.encode(stored, value)
	}
	if !encoded {
		if codec, payload = w.compress(value); accepted {
			w.dictionary.train(stored, value, len(payload))
		}
	}
	w.start = appendRecordStart(w.start[:0], codec, stored, payload)
	p := pointer{recordSize: uint64(len(w.start) + len(payload)), valueSize: uint64(len(value)), head: headOf(value), stamp: stamp}
	raw, err := w.appendRecord(stored, p), w.write(w.start)
	if err == nil {
		err = w.write(payload)
	}
	return raw, err
}

// compress compresses a value on its own, if that saves an eighth of it.
func (w *valueWriter) compress(value []byte) (codec byte, payload []byte) {
	w.incompressible++
	skip := len(value) <= maxDictionaryEntry && w.incompressible > maxCompressionFailures && w.incompressible%compressionProbeInterval != 0
	if skip || len(value) > maxCompressedValue {
		return codecNone, value
	}
	w.compressed = s2.EncodeSnappy(w.compressed[:cap(w.compressed)], value)
	if !savesEnough(len(w.compressed), len(value)) {
		return codecNone, value
	}
	w.incompressible = 0
	return codecSnappy, w.compressed
}

// prepareFile opens the file for the next record, unless the open one has room.
func (w *valueWriter) prepareFile() error {
	if w.file != nil && int64(w.last().dataSize) < w.store.valueFileSize(w.base+w.written) {
		return nil
	}
	if err := w.endFile(); err != nil {
		return err
	}
	return w.create()
}

// appendRecord assigns the next offset of the open file to the record that p describes, and returns the encoded pointer. The caller then
// writes the record's bytes.
func (w *valueWriter) appendRecord(stored []byte, p pointer) []byte {
	f := w.last()
	p.stamp = w.store.stampOfCopy(p.effectiveStamp()) // 0 for a new value, which has no file yet
	p.file, p.offset = f.number, f.dataSize
	w.sampler.add(stored, p.offset, p.recordSize)
	f.dataSize += p.recordSize
	f.records++
	w.pointer = appendPointer(w.pointer[:0], p)
	return w.pointer
}

func (w *valueWriter) last() *valueFile { return w.files[len(w.files)-1] }

func (w *valueWriter) create() error {
	s := w.store
	f := &valueFile{number: s.values.lastNumber.Add(1)}
	f.path = s.options.FS.PathJoin(s.options.Dir, valueFileName(f.number))
	file, err := s.options.FS.Create(f.path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("store: create a value file: %w", err)
	}
	w.files = append(w.files, f)
	w.file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: bytesPerSync})
	if w.mayWriteBehind && len(w.files) == 2 {
		w.behind = newWriteBehind()
	}
	if w.behind != nil {
		w.behind.begin(w.file, func(err error) error { return s.valueFileClosed(f, err) })
	}
	w.sampler = newSampler(f.number)
	w.dictionary.reset(int(min(max(s.options.ValueFileSize/256, s2.MinDictSize), maxDictionarySize)))
	if w.buffer == nil {
		w.buffer = make([]byte, 0, valueBufferSize)
	}
	return nil
}

func (w *valueWriter) write(p []byte) error {
	for len(p) > 0 {
		n := min(len(p), cap(w.buffer)-len(w.buffer))
		w.buffer, p = append(w.buffer, p[:n]...), p[n:]
		if len(w.buffer) == cap(w.buffer) {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *valueWriter) flush() (err error) {
	s := w.store
	if err := s.failure(); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	w.yield(len(w.buffer))
	n := len(w.buffer)
	if w.behind != nil {
		w.behind.write(w.buffer)
	} else {
		n, err = w.file.Write(w.buffer)
	}
	w.buffer = w.buffer[:0]
	w.written += int64(n)
	s.values.pendingBytes.Add(int64(n))
	s.fs.written.Add(int64(n))
	if err != nil {
		return fmt.Errorf("store: write %s: %w", w.last().path, err)
	}
	return nil
}

// finish completes the open file, if there is one, and waits until all files are synced.
func (w *valueWriter) finish() error {
	if err := w.endFile(); err != nil {
		return err
	}
	return w.behind.wait(0)
}

// endFile completes the open file, if there is one, and syncs it or starts to.
func (w *valueWriter) endFile() error {
	if w.file == nil {
		return nil
	}
	f := w.last()
	footer := appendFooter(nil, f.number, w.sampler.result())
	dictionary := w.dictionary.marshal(f.number)
	f.footerSize, f.dictionarySize = uint64(len(footer)), uint64(len(dictionary))
	if err := w.write(append(footer, dictionary...)); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	file := w.file
	w.file = nil
	if w.behind != nil {
		return w.behind.wait(1)
	}
	return w.store.valueFileClosed(f, errors.Join(file.Sync(), file.Close()))
}

// valueFileClosed returns the error of writing a value file, if there is one, and otherwise copies the file's vital parts.
func (s *Store) valueFileClosed(f *valueFile, err error) error {
	if err != nil {
		return fmt.Errorf("store: write %s: %w", f.path, err)
	}
	s.fs.writeCopy(f.path, s.fs.valueFileParts(f))
	return nil
}

// disown makes the caller responsible for the files.
func (w *valueWriter) disown() []*valueFile {
	files := w.files
	w.store.values.pendingBytes.Add(-w.written)
	w.files, w.written = nil, 0
	return files
}

// discard removes the files that the writer still owns.
func (w *valueWriter) discard() (err error) {
	if w.behind != nil {
		_ = w.behind.wait(0) // the files are removed
	} else if w.file != nil {
		_ = w.file.Close()
	}
	w.file = nil
	for _, f := range w.disown() {
		if removeErr := w.store.fs.removeFile(f.path); removeErr != nil && !isNotExist(removeErr) && err == nil {
			err = fmt.Errorf("store: remove an uncommitted value file: %w", removeErr)
		}
	}
	return err
}
