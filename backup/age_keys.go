package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"

	"github.com/larder-db/larder/internal/textfile"
)

// This file reads the age keys (age-encryption.org/v1) with which backups and exports are encrypted.

const (
	// AgeMagic begins every age file that is not armored.
	AgeMagic = "age-encryption.org/"
	// MaxPublicKeys limits the number of public keys. Each adds up to 2 KiB to a file.
	MaxPublicKeys = 20
	// IdentityVariable is the environment variable that names the default file of private keys.
	IdentityVariable = "LARDER_BACKUP_IDENTITY"
)

// IsEncrypted reports whether a file that begins with head is an age file, and whether it is armored.
func IsEncrypted(head []byte) (encrypted, armored bool) {
	armored = bytes.HasPrefix(bytes.TrimSpace(head), []byte(armor.Header))
	return armored || bytes.HasPrefix(head, []byte(AgeMagic)), armored
}

// ParsePublicKeys parses age recipients. Each text is a public key, or the path of a file with one key per line.
func ParsePublicKeys(texts []string) (found []age.Recipient, err error) {
	for _, text := range texts {
		var from io.Reader = strings.NewReader(text)
		source := fmt.Sprintf("the public key %.100s", text)
		switch {
		case strings.HasPrefix(text, "AGE-SECRET-KEY-"):
			return nil, errors.New("this is a private key, which must be kept secret: specify its public key, age1…, which age-keygen -y prints")
		case !strings.HasPrefix(text, "age1"):
			file, err := textfile.ReadKeys(text)
			if err != nil {
				return nil, fmt.Errorf("%.100q is neither a public key, age1…, nor a readable key file: %w", text, err)
			}
			from, source = bytes.NewReader(file), "the public keys in "+text
		}
		//lint:ignore SA1019 the manual allows X25519 keys, which the replacement rejects
		some, err := age.ParseRecipients(from)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", source, err)
		}
		found = append(found, some...)
	}
	if len(found) > MaxPublicKeys {
		return nil, fmt.Errorf("data can be encrypted for at most %d public keys, but %d were given", MaxPublicKeys, len(found))
	}
	return found, nil
}

// ReadPrivateKeys reads a file of private keys.
func ReadPrivateKeys(file string) ([]age.Identity, error) {
	text, err := textfile.ReadKeys(file)
	if err != nil {
		return nil, fmt.Errorf("the private keys cannot be read: %w", err)
	}
	if encrypted, _ := IsEncrypted(text); encrypted {
		return nil, fmt.Errorf("the private keys in %s are themselves encrypted: decrypt the file with age --decrypt first", file)
	}
	private, err := age.ParseIdentities(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("the private keys in %s: %w", file, err)
	}
	return private, nil
}

// KeyFileVersion identifies the contents of key files, so that a long-running process can detect a rotation.
type KeyFileVersion [sha256.Size]byte

// ReadKeyFileVersion returns the KeyFileVersion of the files at paths. It skips public keys and pipes, which cannot be read twice.
// It returns previous if a file cannot be read, as while that is being replaced.
func ReadKeyFileVersion(previous KeyFileVersion, paths ...string) KeyFileVersion {
	hash := sha256.New()
	for _, path := range paths {
		if path == "" || strings.HasPrefix(path, "age1") {
			continue
		}
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			continue
		}
		text, err := textfile.ReadKeys(path)
		if err != nil {
			return previous
		}
		hash.Write(text)
	}
	return KeyFileVersion(hash.Sum(nil))
}
