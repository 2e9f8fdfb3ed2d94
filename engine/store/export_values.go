package store

const (
	maxReadAheadBytes = 4 << 20 // of all windows of one export
	// A window that is unused during this many reads is released, because the rest of its file may be garbage.
	windowSweepReads = 1 << 14
)

// valueReadAhead reads values in the order of their keys. Each value file has that order too, but the files' ranges overlap,
// so it keeps a window for each file in use. The more files there are, the smaller their windows.
type valueReadAhead struct {
	files     *fileSet
	windows   map[*valueFile]*valueWindow
	maxBytes  uint64
	usedBytes uint64 // the capacity of all windows
	reads     int
	buffers   readBuffers
}

// valueWindow is a part of a value file.
type valueWindow struct {
	offset     uint64
	data       []byte
	used       bool   // since the last sweep
	failedUpTo uint64 // the end of the last read that failed; records before it are read one by one
}

// ValueCache speeds up a long walk over values that uses one iterator after another. It holds up to 4 MiB, and pins no file.
// The zero value is empty. It is not safe for concurrent use.
type ValueCache struct{ values *valueReadAhead }

// Value is like it.Value, but reads value files in large units. The result is valid until the next call, or that of it.Next.
func (c *ValueCache) Value(it *Iter) (value []byte, err error) {
	defer it.store.recovered("read", &err)
	raw, err := it.rawValue()
	if err != nil {
		return nil, err
	}
	if c.values == nil {
		c.values = newValueReadAhead(it.files, maxReadAheadBytes)
	}
	c.values.files = it.files // value files are immutable, so their windows stay valid
	return c.values.resolve(it.it.Key(), raw)
}

func newValueReadAhead(files *fileSet, maxBytes uint64) *valueReadAhead {
	return &valueReadAhead{files: files, windows: map[*valueFile]*valueWindow{}, maxBytes: maxBytes}
}

// resolve returns the verified value for an inline value or a pointer. It is valid until the next call.
func (r *valueReadAhead) resolve(stored, raw []byte) ([]byte, error) {
	if !isPointer(raw) {
		return raw, nil
	}
	at, err := r.files.locate(raw)
	if err != nil {
		return nil, err
	}
	if r.reads++; r.reads%windowSweepReads == 0 {
		r.releaseUnused()
	}
	w := r.windows[at.valueFile]
	if w == nil {
		w = new(valueWindow)
		r.windows[at.valueFile] = w
	}
	w.used = true
	if inWindow := at.offset >= w.offset && at.offset+at.recordSize <= w.offset+uint64(len(w.data)); !inWindow && !r.fill(w, at) {
		return r.files.store.readValue(at, stored, &r.buffers)
	}
	return r.files.store.decodeRecord(at, w.data[at.offset-w.offset:][:at.recordSize], stored, &r.buffers)
}

// fill moves a window to a record, and reports whether it did. It ignores a read error, which may concern only garbage.
func (r *valueReadAhead) fill(w *valueWindow, at location) bool {
	capacity := uint64(valueBufferSize)
	for capacity*uint64(len(r.windows)) > r.maxBytes {
		capacity /= 2
	}
	others := r.usedBytes - uint64(cap(w.data))
	if 2*at.recordSize > capacity || others+capacity > r.maxBytes || at.offset < w.failedUpTo {
		return false
	}
	if uint64(cap(w.data)) != capacity {
		w.data, r.usedBytes = make([]byte, capacity), others+capacity
	}
	size := min(capacity, at.valueFile.dataSize-at.offset)
	w.offset, w.data = at.offset, w.data[:size]
	if r.files.store.readAt(at.valueFile, w.data, w.offset) != nil {
		w.data, w.failedUpTo = w.data[:0], w.offset+size
		return false
	}
	return true
}

// releaseUnused releases the windows that have not been used since its last call.
func (r *valueReadAhead) releaseUnused() {
	for f, w := range r.windows {
		if !w.used {
			r.usedBytes -= uint64(cap(w.data))
			delete(r.windows, f)
		}
		w.used = false
	}
}
