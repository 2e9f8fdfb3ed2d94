package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"filippo.io/age"

	"github.com/larder-db/larder/internal/textfile"
)

// Objects with data, which are parts and stretches of the log, can be encrypted, each as one file of age (age-encryption.org/v1). The
// nodes that store them know only public keys, and cannot read them. Manifests and names stay in clear, so lists and checks need no
// key.

// IdentityVariable is the environment variable that names the file with private keys where nothing else does.
const IdentityVariable = "LARDER_BACKUP_IDENTITY"

// ErrLocked is wrapped by errors about what is encrypted, and cannot be decrypted with the keys at hand.
var ErrLocked = errors.New("it is encrypted")

const (
	ageMagic = "age-encryption.org/" // no part of a stream and no stretch begins like this
	maxKeys  = 20                    // public ones; a key takes up to 2 KiB of an object
	sealRoom = MaxObject>>16*16 + maxKeys*2<<10 + 1<<10
)

// keys are those that a place's objects are encrypted for, and decrypted with.
type keys struct {
	public  []age.Recipient // none: objects are stored in clear
	private []age.Identity
	file    string // with the private ones
}

// publicKeys reads public keys. Each text is one, or a file with one a line.
func publicKeys(texts []string) (found []age.Recipient, err error) {
	for _, text := range texts {
		var from io.Reader = strings.NewReader(text)
		what := fmt.Sprintf("the public key %.100s", text)
		switch {
		case strings.HasPrefix(text, "AGE-SECRET-KEY-"):
			return nil, errors.New("a backup is encrypted for public keys, age1…; this is a private one, which should not be known here")
		case !strings.HasPrefix(text, "age1"):
			file, err := textfile.ReadKeys(text)
			if err != nil {
				return nil, fmt.Errorf("%.100q is neither a public key, age1…, nor a file with some: %w", text, err)
			}
			from, what = bytes.NewReader(file), "the public keys in "+text
		}
		some, err := age.ParseRecipients(from)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", what, err)
		}
		found = append(found, some...)
	}
	if len(found) > maxKeys {
		return nil, fmt.Errorf("a backup can be encrypted for %d public keys, not for %d", maxKeys, len(found))
	}
	return found, nil
}

// Unlock reads the private keys that encrypted objects are decrypted with. Without a name the file is the one that the environment
// names; if it names none, only what is in clear can be read.
func (p *Place) Unlock(file string) error {
	if file == "" {
		file = os.Getenv(IdentityVariable)
	}
	if file == "" {
		return nil
	}
	text, err := textfile.ReadKeys(file)
	if err != nil {
		return fmt.Errorf("the private keys cannot be read: %w", err)
	}
	if bytes.HasPrefix(text, []byte(ageMagic)) || bytes.HasPrefix(text, []byte("-----BEGIN AGE")) {
		return fmt.Errorf("the private keys in %s are encrypted themselves: age --decrypt makes a file that can be used", file)
	}
	private, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("the private keys in %s: %w", file, err)
	}
	p.keys.private, p.keys.file = private, file
	return nil
}

// inClear says that objects are not encrypted.
func (k *keys) inClear() bool { return len(k.public) == 0 }

// plain is an object that is not encrypted.
type plain struct{ io.Writer }

// Close implements io.Closer.
func (plain) Close() error { return nil }

// seal is a writer whose content becomes an object in to. The object is complete once the writer is closed.
func (k *keys) seal(to io.Writer) (io.WriteCloser, error) {
	if k.inClear() {
		return plain{to}, nil
	}
	return age.Encrypt(to, k.public...)
}

// sealAll makes an object.
func (k *keys) sealAll(content []byte) ([]byte, error) {
	if k.inClear() {
		return content, nil
	}
	sealed := make(object, 0, len(content)+sealRoom)
	w, err := k.seal(&sealed)
	if err != nil {
		return nil, err
	}
	if _, err := w.Write(content); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil { // which writes the end
		return nil, err
	}
	return sealed, nil
}

// lock is an encrypted object that holds nothing. An identity that decrypts it decrypts all that is encrypted for the same keys.
func (k *keys) lock() ([]byte, error) {
	if k.inClear() {
		return nil, nil
	}
	return k.sealAll(nil)
}

// open reads an object, encrypted or not.
func (k *keys) open(name string, object []byte) (io.Reader, error) {
	from := io.Reader(bytes.NewReader(object))
	if !bytes.HasPrefix(object, []byte(ageMagic)) {
		return from, nil
	}
	if len(k.private) == 0 {
		return nil, fmt.Errorf("%s: %w: name the file with the private key with --identity, or in %s", name, ErrLocked, IdentityVariable)
	}
	content, err := age.Decrypt(from, k.private...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, fmt.Errorf("%s: %w for another key than those in %s", name, ErrLocked, k.file)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s cannot be decrypted: %w", ErrDamaged, name, err)
	}
	return &opened{name, content}, nil
}

// opened is what an encrypted object holds. Its errors name the object.
type opened struct {
	name    string
	content io.Reader
}

// Read implements io.Reader.
func (o *opened) Read(b []byte) (int, error) {
	n, err := o.content.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = fmt.Errorf("%w: %s cannot be decrypted: %w", ErrDamaged, o.name, err)
	}
	return n, err
}
