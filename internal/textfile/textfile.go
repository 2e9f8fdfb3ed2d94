// Package textfile reads text files in UTF-8, or in UTF-16 with a byte-order mark.
package textfile

import (
	"crypto/tls"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file's text in UTF-8, without its byte-order mark. Without a mark, the bytes stay as they are, as in Redis.
func Decode(file []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), file)
	return text, err
}

// maxKeyFileSize is the limit of ReadKeys, in bytes.
const maxKeyFileSize = 16 << 20

// ReadKeys reads and decodes a file of keys or certificates.
func ReadKeys(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // read only
	raw, err := io.ReadAll(io.LimitReader(f, maxKeyFileSize+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > maxKeyFileSize {
		return nil, fmt.Errorf("%s has more than %d bytes", path, maxKeyFileSize)
	}
	return Decode(raw)
}

// ReadKeyPair is tls.LoadX509KeyPair for the files that ReadKeys accepts.
func ReadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadKeys(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadKeys(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
