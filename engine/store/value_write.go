package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	valueBufferSize = 64 << 10 // bytes that a value file is written and scanned in

	// inlineNodeFactor times Options.MinValueSize is the size up to which nodes stay in the tables. Nearly all such nodes are the
	// only leaf of their collection, for which a value file would add a third read to those of the root and of the pointer.
	inlineNodeFactor = 4

	// encodingStep is the number of bytes that are compressed with a shared dictionary between two yields.
	encodingStep = 8 << 10
)

// valueWriter writes records, in the order of their keys, to as many value files as they need. It owns the files until they are
// committed.
type valueWriter struct {
	store *Store
	yield func(bytes int)
	base  int64 // bytes of the other value files that the store will have

	mayWriteBehind bool
	behind         *writeBehind // owns the files from the second on, if mayWriteBehind is set

	files   []*valueFile
	file    vfs.File // the last of files, while it is open
	sampler sampler
	encoder valueEncoder
	sharing writerSharing
	written int64
	buffer  []byte // not written to file yet

	unyielded int // see encodingStep

	start, pointer []byte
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
	return w.encodeRecord(stored, value, stamp, w.announce(stored, uint64(len(value))))
}

// valueUses lists the further uses that a writer has for a record's value.
type valueUses struct {
	private bool // the private dictionary accepts it
	sample  bool
}

// announce is called once before each record, after prepareFile.
func (w *valueWriter) announce(stored []byte, valueSize uint64) valueUses {
	size := uint64(len(stored)) + valueSize
	w.sharing.given += int64(size)
	w.sharing.givenToFile += int64(size)
	return valueUses{private: w.encoder.accepts(size), sample: w.sharing.sample.wants(size)}
}

// prepareCopy is prepareFile and announce for a record of another file. It reports whether the caller copies the record
// unchanged. Otherwise it passes the value to encodeRecord.
func (w *valueWriter) prepareCopy(stored []byte, at location, codec byte) (uses valueUses, unchanged bool, err error) {
	if err := w.prepareFile(); err != nil {
		return uses, false, err
	}
	uses = w.announce(stored, at.valueSize)
	return uses, uses == valueUses{} && w.encoder.adopts(at.valueFile, codec, at.valueSize), nil
}

// encodeRecord writes a record to the open file, and returns its pointer. uses is the result of announce.
func (w *valueWriter) encodeRecord(stored, value []byte, stamp uint64, uses valueUses) ([]byte, error) {
	if uses.sample {
		w.sharing.sample.add(stored, value)
	}
	codec, payload := w.encoder.encode(stored, value, uses.private)
	if w.encoder.shared != nil {
		w.unyielded += len(value)
	}
	if w.unyielded >= encodingStep {
		w.unyielded = 0
		w.yield(0)
	}
	w.start = appendRecordStart(w.start[:0], codec, stored, payload)
	p := pointer{recordSize: uint64(len(w.start) + len(payload)), valueSize: uint64(len(value)), head: headOf(value), stamp: stamp}
	raw, err := w.appendRecord(stored, p), w.write(w.start)
	if err == nil {
		err = w.write(payload)
	}
	return raw, err
}

// prepareFile opens the file for the next record, unless the open one has room and the right dictionary.
func (w *valueWriter) prepareFile() error {
	if w.sampleIsComplete() {
		w.endSample()
	}
	if w.file != nil && !w.isFull() && !w.wantsOtherDictionary() {
		return nil
	}
	if err := w.endFile(); err != nil {
		return err
	}
	return w.create()
}

// isFull reports whether the open file has reached its size, and has repaid its shared dictionary if it has one.
func (w *valueWriter) isFull() bool {
	s := w.store
	if w.encoder.shared != nil && w.sharing.givenToFile < s.minSharedBytes() {
		return false
	}
	return int64(w.last().dataSize) >= s.valueFileSize(w.base+w.written)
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
	if w.buffer == nil {
		w.buffer = make([]byte, 0, valueBufferSize)
	}
	return w.beginEncoding()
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
	w.endSample()
	return w.behind.wait(0)
}

// endFile completes the open file, if there is one, and syncs it or starts to.
func (w *valueWriter) endFile() error {
	if w.file == nil {
		return nil
	}
	f := w.last()
	footer := appendFooter(nil, f.number, w.sampler.result())
	dictionary, id := w.encoder.finishFile(f.number)
	f.footerSize, f.dictionarySize, f.dictionaryID = uint64(len(footer)), uint64(len(dictionary)), id
	w.endEncoding()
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
	w.store.dictionaries.release(w.sharing.acquired)
	w.files, w.written, w.sharing.acquired = nil, 0, nil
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
