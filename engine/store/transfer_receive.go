package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/sys/uncached"
)

// The receiver of a transfer (transfer.go) writes a file under a temporary name. It renames the file once it is synced and
// all of its own checksums are verified, so a file with its final name is intact, whatever has happened since.

const (
	// receivedDirName is the subdirectory for received files. Open keeps it.
	receivedDirName = "received"
	// assembledDirName is the subdirectory of that in which the files get their original names.
	assembledDirName = "store"
	partialPrefix    = "partial-"
)

// ReceiveOptions has the arguments of ReceiveFiles.
type ReceiveOptions struct {
	// Label must begin that of the sender.
	Label string
	// Accept is called before any file is received. It returns the checkpoint's number of keys, by which Staged reports
	// the progress, or an error that ends the transfer.
	Accept func(Meta) (keys int64, err error)
	// Room returns how many more bytes may be written.
	Room func() int64
}

// receiver is the state of ReceiveFiles.
type receiver struct {
	ReceiveOptions
	store   *Store
	fs      vfs.FS
	copies  *files // writes the copies of vital parts
	dir     string
	listing *listing

	keys, totalBytes, presentBytes int64
	completing                     chan error // the result of complete for the previous file, or nil
}

// ReceiveFiles receives a transfer, and assembles a verified, durable store in a subdirectory of this one. It returns the
// subdirectory's path relative to Options.Dir. This store does not change: the caller closes it, and moves the new one to
// its place. After a failure the complete files stay for the next call, unless the disk is full. Calls of ReceiveFiles
// and DiscardReceivedFiles must not be concurrent.
func (s *Store) ReceiveFiles(conn io.ReadWriter, o ReceiveOptions) (assembled string, err error) {
	if err := s.usable(); err != nil {
		return "", err
	}
	fs := s.options.FS
	r := &receiver{ReceiveOptions: o, store: s, fs: fs, copies: newFiles(&s.options, s.fatal, s.failure), dir: fs.PathJoin(s.options.Dir, receivedDirName)}
	defer s.expectedKeys.Store(0)
	if err = errors.Join(r.receive(conn), r.awaitCompletion()); err == nil {
		err = r.assemble()
	}
	if isNoSpace(err) {
		err = errors.Join(err, s.DiscardReceivedFiles())
	}
	return fs.PathJoin(receivedDirName, assembledDirName), err
}

// DiscardReceivedFiles removes the files of earlier transfers.
func (s *Store) DiscardReceivedFiles() error {
	if err := s.options.FS.RemoveAll(s.options.FS.PathJoin(s.options.Dir, receivedDirName)); !isNotExist(err) {
		return err
	}
	return nil
}

func (r *receiver) receive(conn io.ReadWriter) (err error) {
	if r.listing, err = readListing(conn); err != nil {
		return err
	}
	if !strings.HasPrefix(r.listing.label, r.Label) {
		return fmt.Errorf("store: the files belong to %q instead of %q", r.listing.label, r.Label)
	}
	if r.keys, err = r.Accept(r.listing.meta); err != nil {
		return err
	}
	needed, err := r.prepare()
	if err != nil {
		return err
	}
	if missing := r.totalBytes - r.presentBytes; missing > r.Room() {
		return fmt.Errorf("store: %w: they need another %d bytes: %w", ErrFilesUnusable, missing, syscall.ENOSPC)
	}
	r.reportProgress()
	r.store.expectedKeys.Store(r.keys)
	if _, err := conn.Write(needed); err != nil {
		return err
	}
	buffer := make([]byte, transferChunkSize)
	for i := range r.listing.files {
		if needed[i] != 0 {
			if err := r.receiveFile(conn, &r.listing.files[i], buffer); err != nil {
				return err
			}
		}
	}
	if _, err := io.ReadFull(conn, buffer[:1]); err != nil || buffer[0] == transferEnd {
		return err
	}
	return errors.New("store: the transfer continues after its last file")
}

func (r *receiver) reportProgress() {
	r.store.stagedKeys.Store(int64(float64(r.keys) * float64(r.presentBytes) / float64(max(r.totalBytes, 1))))
}

// prepare removes everything but the data files of the listing, and returns a 1 for each file that is missing.
func (r *receiver) prepare() (needed []byte, err error) {
	if err := r.fs.MkdirAll(r.dir, 0o755); err != nil {
		return nil, err
	}
	if err := fsutil.SyncDir(r.fs.OpenDir, r.store.options.Dir); err != nil {
		return nil, err
	}
	keep := map[string]bool{}
	needed = bytes.Repeat([]byte{1}, len(r.listing.files))
	for i, f := range r.listing.files {
		r.totalBytes += int64(f.size)
		name := r.listing.receivedName(&f)
		if info, err := r.fs.Stat(r.fs.PathJoin(r.dir, name)); err == nil && IsDataFile(name) && info.Size() == int64(f.size) {
			needed[i], keep[name], keep[name+copyExtension] = 0, true, true
			r.presentBytes += int64(f.size)
		}
	}
	names, err := r.fs.List(r.dir)
	for _, name := range names {
		if !keep[name] {
			err = errors.Join(err, r.fs.RemoveAll(r.fs.PathJoin(r.dir, name)))
		}
	}
	return needed, err
}

// receiveFile writes a file, and leaves its completion to another goroutine.
func (r *receiver) receiveFile(from io.Reader, f *listedFile, buffer []byte) error {
	partial := r.fs.PathJoin(r.dir, partialPrefix+r.listing.receivedName(f))
	file, err := r.fs.Create(partial, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: bytesPerSync})
	if err = r.copyFile(file, from, f, buffer); err == nil {
		err = r.awaitCompletion()
	}
	if err != nil {
		_ = file.Close() // the next transfer removes it
		return err
	}
	result := make(chan error, 1)
	r.completing = result
	go func() { result <- r.complete(f, file, partial) }()
	return nil
}

func (r *receiver) copyFile(to io.Writer, from io.Reader, f *listedFile, buffer []byte) error {
	var checksum uint32
	for left := f.size; left > 0; {
		chunk := buffer[:min(left, uint64(len(buffer)))]
		if _, err := io.ReadFull(from, chunk); err != nil {
			return err
		}
		if r.Room() < int64(len(chunk)) {
			return fmt.Errorf("store: receive %s: %w", f.name, syscall.ENOSPC)
		}
		checksum = crc32.Update(checksum, castagnoli, chunk)
		if _, err := to.Write(chunk); err != nil {
			return err
		}
		left -= uint64(len(chunk))
		r.presentBytes += int64(len(chunk))
		r.reportProgress()
		r.store.options.Steps.Install(len(chunk))
	}
	if _, err := io.ReadFull(from, buffer[:checksumSize]); err != nil || binary.LittleEndian.Uint32(buffer) == checksum {
		return err
	}
	return fmt.Errorf("store: %s was damaged in transit", f.name)
}

func (r *receiver) awaitCompletion() (err error) {
	if r.completing != nil {
		err, r.completing = <-r.completing, nil
	}
	return err
}

// complete syncs, closes and verifies a file, and gives it its final name.
func (r *receiver) complete(f *listedFile, file vfs.File, partial string) error {
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return err
	}
	parts, err := r.verify(f, partial)
	if err != nil {
		return err
	}
	path := r.fs.PathJoin(r.dir, r.listing.receivedName(f))
	if err := r.fs.Rename(partial, path); err != nil {
		return err
	}
	r.copies.writeCopy(path, parts)
	return fsutil.SyncDir(r.fs.OpenDir, r.dir)
}

// verify verifies the checksums within a data file, and returns its vital parts. inspect covers the other files.
func (r *receiver) verify(f *listedFile, path string) (parts vitalParts, err error) {
	if !IsDataFile(f.name) {
		return nil, nil
	}
	file, err := uncached.OpenCached(r.fs, path, func(int) error { r.store.options.Steps.Install(0); return nil })
	if err != nil {
		return nil, err
	}
	var damage error
	if v := f.valueFile(path); v != nil {
		damage, parts = verifyValueFile(v, file), r.copies.valueFileParts(v)
	} else {
		damage, parts = uncached.VerifyTable(file, tableReaderOptions()), r.copies.tableParts(f.inLevel0 != 0)
	}
	if err := errors.Join(file.Err(), file.Close()); err != nil || damage == nil {
		return parts, err
	}
	return nil, fmt.Errorf("store: %w: the sender's %s is damaged: %v", ErrFilesUnusable, f.name, damage)
}

// assemble links the files into a store, verifies that, and makes it durable.
func (r *receiver) assemble() error {
	dir := r.fs.PathJoin(r.dir, assembledDirName)
	if err := r.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	link := func(from, to string) error {
		if r.fs.Link(from, to) == nil {
			return nil
		}
		return r.fs.Rename(from, to) // another transfer would have to send the file again
	}
	for _, f := range r.listing.files {
		from, to := r.fs.PathJoin(r.dir, r.listing.receivedName(&f)), r.fs.PathJoin(dir, f.name)
		if err := link(from, to); err != nil {
			return err
		}
		_ = link(from+copyExtension, to+copyExtension) // scrubbing writes a copy that is missing
	}
	if err := r.store.inspect(dir, r.listing); isNoSpace(err) {
		return err
	} else if err != nil { // Pebble does not mark all errors of a damaged MANIFEST as corruption
		return fmt.Errorf("store: %w: %v", ErrFilesUnusable, err)
	}
	// The name is that of atomicfs, which would panic if a sync failed.
	floor, err := r.fs.Create(r.fs.PathJoin(dir, fmt.Sprintf("marker.%s.%06d.%x", floorMarker, 1, r.listing.meta.Index)), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(floor.Sync(), floor.Close(), fsutil.SyncDir(r.fs.OpenDir, dir))
}

// inspect opens the store in dir without changing it. It fails unless that has all of its files, and the
// checkpoint of the listing.
func (s *Store) inspect(dir string, l *listing) (err error) {
	other := &Store{options: s.options, failing: make(chan struct{})}
	other.options.Dir, other.options.Damaged, other.options.Fatal = dir, nil, func(error) {}
	other.fs = newFiles(&other.options, other.fatal, other.failure)
	defer other.recovered("inspect", &err)
	options := pebbleOptions(other, s.cache)
	options.ReadOnly = true
	var db kv.DB
	if err := other.await("inspect", func() (err error) { db, err = kv.Open(dir, options); return err }); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, other.await("close", db.Close)) }()
	var values []*valueFile
	meta, _, err := other.readMeta(db, &values)
	if err != nil {
		return err
	}
	listed := slices.DeleteFunc(slices.Clone(l.files), func(f listedFile) bool { return f.valueFile("") == nil })
	if !bytes.Equal(appendMeta(nil, meta), appendMeta(nil, l.meta)) || !slices.EqualFunc(values, listed, func(v *valueFile, f listedFile) bool {
		return valueFileName(v.number) == f.name && v.size() == int64(f.size)
	}) {
		return fmt.Errorf("%w: the files have the checkpoint at index %d, with %d value files, instead of that at %d", ErrCorrupt, meta.Index, len(values), l.meta.Index)
	}
	return nil
}
