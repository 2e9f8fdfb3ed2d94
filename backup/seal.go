package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"filippo.io/age"
)

// Objects that contain data (snapshot parts and log chunks) can be encrypted, each as one age file
// (age-encryption.org/v1). The nodes that write them have only public keys and cannot read them. Manifests, except for
// their users, and object names are not encrypted, so listing backups and checking that they are complete needs
// no key.

// ErrLocked is wrapped by errors about encrypted objects that the available keys cannot decrypt.
var ErrLocked = errors.New("it is encrypted")

const (
	ageMagic = AgeMagic // no unencrypted part or log chunk begins with this
	// maxEncryptionOverhead allows 16 bytes per 64 KiB of data, the keys, and 1 KiB for the rest of the header.
	maxEncryptionOverhead = MaxObject>>16*16 + MaxPublicKeys*2<<10 + 1<<10
)

// keyring holds the keys that encrypt and decrypt a location's objects.
type keyring struct {
	public       []age.Recipient // if empty, objects are stored unencrypted
	private      []age.Identity
	identityFile string // the source of the private keys
}

// Unlock loads the private keys for decryption from file or, if that is empty, from the file named by IdentityVariable.
// If neither is set, it does nothing, and only unencrypted objects can be read.
func (p *Location) Unlock(file string) error {
	if file == "" {
		file = os.Getenv(IdentityVariable)
	}
	if file == "" {
		return nil
	}
	private, err := ReadPrivateKeys(file)
	if err != nil {
		return err
	}
	p.keys.private, p.keys.identityFile = private, file
	return nil
}

// isPlaintext reports whether new objects are stored unencrypted.
func (k *keyring) isPlaintext() bool { return len(k.public) == 0 }

// nopWriteCloser adds a no-op Close to a writer.
type nopWriteCloser struct{ io.Writer }

// Close implements io.Closer.
func (nopWriteCloser) Close() error { return nil }

// encryptWriter returns a writer that encrypts into to, or passes data through if there are no public keys. The output
// is complete once the writer is closed.
func (k *keyring) encryptWriter(to io.Writer) (io.WriteCloser, error) {
	if k.isPlaintext() {
		return nopWriteCloser{to}, nil
	}
	return age.Encrypt(to, k.public...)
}

// encrypt returns content encrypted, or content itself if there are no public keys.
func (k *keyring) encrypt(content []byte) ([]byte, error) {
	if k.isPlaintext() {
		return content, nil
	}
	sealed := make(objectBuffer, 0, len(content)+maxEncryptionOverhead)
	w, err := k.encryptWriter(&sealed)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(content); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil { // writes the final block
		return nil, err
	}
	return sealed, nil
}

// makeLock returns the value for Manifest.Lock: an empty message encrypted for the public keys, or nil if there are
// none.
func (k *keyring) makeLock() ([]byte, error) {
	if k.isPlaintext() {
		return nil, nil
	}
	return k.encrypt(nil)
}

// decrypt returns a reader for the plaintext of an object, which may or may not be encrypted. The error wraps ErrLocked
// if no private key fits, and otherwise ErrDamaged. name is used in errors.
func (k *keyring) decrypt(name string, object []byte) (io.Reader, error) {
	from := io.Reader(bytes.NewReader(object))
	if !bytes.HasPrefix(object, []byte(ageMagic)) {
		return from, nil
	}
	if len(k.private) == 0 {
		return nil, fmt.Errorf("%s: %w: specify the private key file with --identity or %s", name, ErrLocked, IdentityVariable)
	}
	content, err := age.Decrypt(from, k.private...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, fmt.Errorf("%s: %w for a key that is not in %s", name, ErrLocked, k.identityFile)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s cannot be decrypted: %w", ErrDamaged, name, err)
	}
	return &decryptReader{name, content}, nil
}

// decryptReader reads the plaintext of an encrypted object. Its errors wrap ErrDamaged and name the object.
type decryptReader struct {
	name    string
	content io.Reader
}

// Read implements io.Reader.
func (o *decryptReader) Read(b []byte) (int, error) {
	n, err := o.content.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %s cannot be decrypted: %w", ErrDamaged, o.name, err)
	}
	return n, err
}
