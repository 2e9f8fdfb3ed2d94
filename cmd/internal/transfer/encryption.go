package transfer

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"

	"filippo.io/age"
	"filippo.io/age/armor"

	"github.com/larder-db/larder/backup"
)

// An encrypted export is an RDB file inside an age file. It is encrypted and decrypted as a stream, so the plaintext
// never reaches a disk.

// exportWriter writes the RDB file of an export, encrypted or not. It holds back the last bytes, because a copied
// snapshot is followed by a marker that is recognized only after it has been read.
type exportWriter struct {
	out     io.Writer
	cipher  io.WriteCloser // nil without encryption
	held    []byte
	written uint64 // bytes passed to out
}

// heldBytes is the number of bytes that an exportWriter holds back.
const heldBytes = 4 << 10

func newExportWriter(file io.Writer, keys []age.Recipient) (w *exportWriter, err error) {
	w = &exportWriter{out: file}
	if len(keys) > 0 {
		w.cipher, err = age.Encrypt(file, keys...)
		w.out = w.cipher
	}
	return w, err
}

// Write implements io.Writer.
func (w *exportWriter) Write(b []byte) (int, error) {
	w.held = append(w.held, b...)
	if n := len(w.held) - heldBytes; n >= heldBytes {
		if _, err := w.out.Write(w.held[:n]); err != nil {
			return 0, err
		}
		w.written, w.held = w.written+uint64(n), append(w.held[:0], w.held[n:]...)
	}
	return len(b), nil
}

// size returns the number of bytes that have been passed to Write.
func (w *exportWriter) size() uint64 { return w.written + uint64(len(w.held)) }

// finish ends the file after its first size bytes.
func (w *exportWriter) finish(size uint64) error {
	if size < w.written || size > w.size() {
		return errTrailingData
	}
	if _, err := w.out.Write(w.held[:size-w.written]); err != nil || w.cipher == nil {
		return err
	}
	return w.cipher.Close()
}

// openEncrypted returns a source that decrypts the file at path with the keys in identityFile, or with those that
// backup.IdentityVariable names. It returns nil if path is not an age file.
func openEncrypted(path, identityFile string) (*source, error) {
	s, err := openSource(path)
	if err != nil {
		return nil, nil // a directory, or an error that the caller meets again
	}
	head, err := s.readHead()
	encrypted, armored := backup.IsEncrypted(head)
	if !encrypted {
		return nil, err
	}
	if identityFile = cmp.Or(identityFile, os.Getenv(backup.IdentityVariable)); identityFile == "" {
		return nil, fmt.Errorf("%s: it is encrypted: specify the private key file with --identity or %s", path, backup.IdentityVariable)
	}
	keys, err := backup.ReadPrivateKeys(identityFile)
	if err != nil {
		return nil, err
	}
	s.open = func() (io.ReadCloser, error) {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		var in io.Reader = bufio.NewReader(file)
		if armored {
			in = armor.NewReader(in)
		}
		plain, err := age.Decrypt(in, keys...)
		if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
			err = fmt.Errorf("it is encrypted for a key that is not in %s", identityFile)
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", path, err), file.Close())
		}
		return struct {
			io.Reader
			io.Closer
		}{plain, file}, nil
	}
	return s, nil
}

// readHead returns enough of the file's first bytes to recognize its format.
func (s *source) readHead() ([]byte, error) {
	in, err := s.open()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	return io.ReadAll(io.LimitReader(in, 1<<10))
}
