package store

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strconv"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// Transfer is the sender's side of a transfer (transfer.go). It keeps the files of a checkpoint on the disk until it is
// closed, although compactions replace them.
type Transfer struct {
	fs      vfs.FS
	dir     string
	listing listing
	// reader reads nothing. It makes Metrics report the replaced files as transient. The clone's links alone would look like
	// another program's files, for which a cache would evict keys.
	reader reader
}

// NewTransfer pins the files of the last checkpoint. The label must differ between any two times that a store is opened
// and sent; the receiver resumes only a transfer with the same label. The caller closes the result.
func (s *Store) NewTransfer(ctx context.Context, label string) (*Transfer, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	if err := s.checkLinks(); err != nil {
		return nil, err
	}
	t := &Transfer{fs: s.options.FS, listing: listing{label: label}}
	if err := t.pin(ctx, s); err != nil {
		return nil, err
	}
	if err := t.list(s, t.reader.files.files); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// checkLinks fails if the file system has no hard links. A clone would then copy the store, and delay checkpoints.
func (s *Store) checkLinks() error {
	fs := s.options.FS
	path := fs.PathJoin(s.options.Dir, cloneDirName, strconv.FormatUint(s.clones.Add(1), 10))
	if err := fs.MkdirAll(fs.PathDir(path), 0o755); err != nil {
		return err
	}
	file, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err = errors.Join(file.Close(), fs.Link(path, path+".link")); err == nil {
		err = fs.Remove(path + ".link")
	}
	return errors.Join(err, fs.Remove(path))
}

// pin clones the store, and opens a reader with the same value files.
func (t *Transfer) pin(ctx context.Context, s *Store) (err error) {
	if err := s.lockCommits(ctx, true); err != nil {
		return err
	}
	defer s.unlockCommits()
	var ok bool
	if t.listing.meta, ok = s.Meta(); !ok {
		return errors.New("store: there is no checkpoint")
	}
	if t.dir, err = s.cloneLocked(); err != nil {
		return err
	}
	if t.reader, err = s.newReader(nil, nil); err != nil {
		return errors.Join(err, t.fs.RemoveAll(t.dir))
	}
	return nil
}

// list lists the files of the clone. The oldest data files come first: a later transfer is most likely to have them too.
func (t *Transfer) list(s *Store, values []*valueFile) error {
	names, err := t.fs.List(t.dir)
	if err != nil {
		return err
	}
	levels, err := s.db.SSTables()
	if err != nil {
		return err
	}
	var level0 []string
	for i := range levels[0] {
		level0 = append(level0, t.fs.PathBase(uncached.TablePath(t.fs, t.dir, uint64(levels[0][i].BackingSSTNum))))
	}
	files := make([]listedFile, 0, len(names))
	for _, v := range values {
		files = append(files, listedFile{name: valueFileName(v.number), dataSize: v.dataSize, footerSize: v.footerSize, dictionarySize: v.dictionarySize})
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	for _, name := range names {
		if _, isValueFile := parseValueFileName(name); !isValueFile && transferredName.MatchString(name) {
			f := listedFile{name: name}
			if slices.Contains(level0, name) {
				f.inLevel0 = 1
			}
			files = append(files, f)
		}
	}
	for i := range files {
		f := &files[i]
		info, err := t.fs.Stat(t.fs.PathJoin(t.dir, f.name))
		if err != nil {
			return err
		}
		if f.size, f.modified = uint64(info.Size()), uint64(info.ModTime().UnixNano()); i < len(values) && info.Size() != values[i].size() {
			return values[i].corrupt(f.size, io.ErrUnexpectedEOF)
		}
	}
	t.listing.files = files
	return nil
}

// Meta returns the meta record of the checkpoint.
func (t *Transfer) Meta() Meta { return t.listing.meta }

// Send sends the files that the receiver lacks, and returns their size. The receiver uses them only after Finish.
func (t *Transfer) Send(conn io.ReadWriter) (sent int64, err error) {
	if _, err := conn.Write(t.listing.encode()); err != nil {
		return 0, err
	}
	needed := make([]byte, len(t.listing.files))
	if _, err := io.ReadFull(conn, needed); err != nil {
		return 0, err
	}
	buffer := make([]byte, transferChunkSize+checksumSize)
	for i, f := range t.listing.files {
		if needed[i] != 0 {
			if err := t.sendFile(conn, &f, buffer); err != nil {
				return sent, err
			}
			sent += int64(f.size)
		}
	}
	return sent, nil
}

func (t *Transfer) sendFile(to io.Writer, f *listedFile, buffer []byte) error {
	file, err := t.fs.Open(t.fs.PathJoin(t.dir, f.name), vfs.SequentialReadsOption)
	if err != nil {
		return fmt.Errorf("store: %w: %w", ErrFilesUnusable, err)
	}
	defer file.Close()
	var checksum uint32
	for offset, last := uint64(0), false; !last; {
		chunk := buffer[:min(f.size-offset, transferChunkSize)]
		if len(chunk) > 0 {
			if n, err := file.ReadAt(chunk, int64(offset)); n < len(chunk) {
				return fmt.Errorf("store: %w: read %s: %w", ErrFilesUnusable, f.name, cmp.Or(err, io.ErrUnexpectedEOF))
			}
		}
		checksum, offset = crc32.Update(checksum, castagnoli, chunk), offset+uint64(len(chunk))
		if last = offset == f.size; last {
			chunk = binary.LittleEndian.AppendUint32(chunk, checksum)
		}
		if _, err := to.Write(chunk); err != nil {
			return err
		}
	}
	return nil
}

// Finish lets the receiver use the files.
func (t *Transfer) Finish(to io.Writer) error {
	_, err := to.Write([]byte{transferEnd})
	return err
}

// Close releases the files. After a failure, the next Open does. It must precede the store's Close.
func (t *Transfer) Close() (err error) {
	defer t.reader.close(&err)
	return t.fs.RemoveAll(t.dir)
}
