package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/larder-db/larder/internal/invariants"
)

// ErrDamaged is wrapped by errors about stored objects that are missing or corrupt.
var ErrDamaged = errors.New("the backup is damaged")

// partWriter stores a stream as numbered parts. It never splits the bytes of one Write across parts. A full part is
// uploaded while the next one is filled, so the caller must call flush or wait in the end.
type partWriter struct {
	ctx         context.Context
	bucket      retryingBucket
	keys        *keyring
	dir         string
	shard       uint32
	maxSize     int            // limit on a part's plaintext
	currentSize int            // plaintext bytes in the current part
	buffer      objectBuffer   // the current part, as it will be stored
	sum         hash.Hash      // SHA-256 of buffer
	writer      io.WriteCloser // encrypts into buffer and sum; nil if no part is open
	uploading   objectBuffer   // the previous part
	uploaded    chan error     // receives the result of its upload; nil if none is in flight
	// the parts whose upload has started
	parts []Part
}

// newPartWriter returns a writer whose stored parts have at most size bytes, unless a single Write is larger.
func newPartWriter(ctx context.Context, p *Location, dir string, shard uint32, size int) *partWriter {
	w := &partWriter{ctx: ctx, bucket: p.bucket, keys: &p.keys, dir: dir, shard: shard, maxSize: size, sum: sha256.New()}
	if !p.keys.isPlaintext() {
		w.maxSize -= maxEncryptionOverhead
	}
	return w
}

// Small parts need little memory, and storing one occupies the CPU only briefly. Large ones keep the manifest short. So the
// size starts at firstPartSize, and doubles after each partsPerSize parts.
const (
	firstPartSize = 8 << 20
	partsPerSize  = 128
)

// partLimit returns the limit on the plaintext of a shard's part with the given number.
func partLimit(number, maxSize int) int {
	size := firstPartSize
	for ; number >= partsPerSize && size < maxSize; number -= partsPerSize {
		size *= 2
	}
	return min(size, maxSize)
}

// Write implements io.Writer.
func (w *partWriter) Write(b []byte) (int, error) {
	if w.writer != nil && w.currentSize+len(b) > partLimit(len(w.parts), w.maxSize) {
		if err := w.startUpload(); err != nil {
			return 0, err
		}
	}
	if w.writer == nil {
		into, err := w.keys.encryptWriter(io.MultiWriter(&w.buffer, w.sum))
		if err != nil {
			return 0, err
		}
		w.writer = into
	}
	w.currentSize += len(b)
	return w.writer.Write(b)
}

// flush stores the current part, if there is one, and waits until all parts are stored.
func (w *partWriter) flush() error {
	if err := w.startUpload(); err != nil {
		return err
	}
	return w.wait()
}

// wait waits for the upload in flight, if there is one, and returns its error.
func (w *partWriter) wait() (err error) {
	if w.uploaded != nil {
		err, w.uploaded = <-w.uploaded, nil
	}
	return err
}

// startUpload waits for the previous upload, and starts that of the current part, if there is one.
func (w *partWriter) startUpload() error {
	if w.writer == nil {
		return nil
	}
	if err := w.writer.Close(); err != nil {
		return err
	}
	if err := w.wait(); err != nil {
		return err
	}
	invariants.Check(len(w.buffer) <= MaxObject, "backup: a part is too large")
	name, part, result := partName(w.dir, w.shard, len(w.parts)), w.buffer, make(chan error, 1)
	go func() { result <- w.bucket.put(w.ctx, name, part) }()
	w.parts = append(w.parts, Part{int64(len(w.buffer)), hex.EncodeToString(w.sum.Sum(nil))})
	w.sum.Reset()
	w.buffer, w.writer, w.currentSize = w.uploading[:0], nil, 0
	w.uploading, w.uploaded = part, result
	return nil
}

// partReader reads a shard's snapshot stream from its parts. Each part is verified before it is read, and the next one
// is fetched concurrently.
type partReader struct {
	ctx     context.Context
	cancel  context.CancelFunc
	parts   chan fetchedPart
	current io.Reader // the unread remainder of the current part
	err     error
}

type fetchedPart struct {
	content io.Reader
	err     error
}

// readParts returns the snapshot stream of a shard in the given backup directory. The caller must close it.
func readParts(ctx context.Context, p *Location, dir string, s *Shard) io.ReadCloser {
	r := &partReader{parts: make(chan fetchedPart), current: bytes.NewReader(nil)}
	r.ctx, r.cancel = context.WithCancel(ctx)
	go func() {
		defer close(r.parts)
		for i, part := range s.Parts {
			name := partName(dir, s.ID, i)
			var content io.Reader
			object, err := getPart(r.ctx, p.bucket, name, part)
			if err == nil {
				content, err = p.keys.decrypt(name, object)
			}
			select {
			case r.parts <- fetchedPart{content, err}:
			case <-r.ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	return r
}

// getPart fetches a part and verifies its size and checksum, retrying on a mismatch. The error wraps ErrDamaged if the
// part is missing or the mismatch persists.
func getPart(ctx context.Context, bucket retryingBucket, name string, p Part) ([]byte, error) {
	data, err := bucket.get(ctx, name, func(data []byte) error {
		if int64(len(data)) != p.Size {
			return fmt.Errorf("%w: %s has %d bytes instead of %d", ErrDamaged, name, len(data), p.Size)
		}
		if sum := sha256InSteps(data); hex.EncodeToString(sum[:]) != p.SHA256 {
			return fmt.Errorf("%w: %s is corrupt: its SHA-256 does not match", ErrDamaged, name)
		}
		return nil
	})
	if errors.Is(err, ErrNotFound) {
		err = fmt.Errorf("%w: %s is missing", ErrDamaged, name)
	}
	return data, err
}

// Read implements io.Reader.
func (r *partReader) Read(b []byte) (int, error) {
	for r.err == nil {
		n, err := r.current.Read(b)
		switch {
		case n > 0 || err == nil:
			return n, nil
		case errors.Is(err, io.EOF):
			r.current, r.err = r.nextPart()
		default:
			r.err = err
		}
	}
	return 0, r.err
}

// nextPart waits for the next part. It returns io.EOF after the last.
func (r *partReader) nextPart() (io.Reader, error) {
	next, more := <-r.parts
	switch {
	case more:
		return next.content, next.err
	case r.ctx.Err() != nil:
		return nil, context.Cause(r.ctx)
	}
	return nil, io.EOF
}

// Close cancels the background fetch and waits for it to end.
func (r *partReader) Close() error {
	r.cancel()
	for range r.parts {
	}
	return nil
}
