// Package textfile reads text files in the encodings that editors and shells save them in.
package textfile

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf16"
)

var (
	errUTF32   = errors.New("the file is encoded as UTF-32: save it as UTF-8")
	errNotText = errors.New("the file's encoding is neither UTF-8 nor UTF-16: save it as UTF-8")
)

// maxKeyFileSize is the limit of ReadKeys, in bytes.
const maxKeyFileSize = 16 << 20

// ReadKeys reads a file of keys or certificates and returns it in UTF-8, without white space around its lines.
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
	text, err := Decode(raw)
	if err != nil {
		return raw, nil // binary: the caller's parser knows which formats to name in its error
	}
	var out []byte
	for line := range strings.Lines(text) {
		out = append(append(out, strings.TrimSpace(line)...), '\n')
	}
	return out, nil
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

// Decode returns the text in a file's bytes: UTF-8 or UTF-16, with a byte-order mark or without. Bytes of older encodings
// stay as they are, since Redis takes them so. A file whose only line ends are carriage returns gets newlines.
func Decode(b []byte) (text string, err error) {
	switch {
	case bytes.HasPrefix(b, []byte("\xff\xfe\x00\x00")), bytes.HasPrefix(b, []byte("\x00\x00\xfe\xff")):
		return "", errUTF32
	case bytes.HasPrefix(b, []byte("\xef\xbb\xbf")):
		b = b[3:]
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		return decodeUTF16(b[2:], binary.LittleEndian)
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		return decodeUTF16(b[2:], binary.BigEndian)
	}
	if order := unmarkedUTF16(b); order != nil {
		return decodeUTF16(b, order)
	}
	return endLines(string(b))
}

func decodeUTF16(b []byte, order binary.ByteOrder) (text string, err error) {
	if len(b)%2 != 0 {
		return "", errNotText
	}
	units := make([]uint16, len(b)/2)
	for i := range units {
		units[i] = order.Uint16(b[2*i:])
	}
	return endLines(string(utf16.Decode(units)))
}

// unmarkedUTF16 is the byte order of UTF-16 without a mark: of directives, which are ASCII, every other byte is zero.
func unmarkedUTF16(b []byte) binary.ByteOrder {
	var zeros [2]int // at even places, at odd ones
	for i, c := range b {
		if c == 0 {
			zeros[i%2]++
		}
	}
	most := len(b) / 4
	switch {
	case len(b)%2 != 0:
	case zeros[1] > most && zeros[0] <= zeros[1]/8:
		return binary.LittleEndian
	case zeros[0] > most && zeros[1] <= zeros[0]/8:
		return binary.BigEndian
	}
	return nil
}

// endLines refuses what is no text, and gives it the line ends that the loader knows.
func endLines(text string) (string, error) {
	if strings.ContainsRune(text, 0) {
		return "", errNotText
	}
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	return strings.ReplaceAll(text, "\n\ufeff", "\n"), nil // marks inside are of files that were joined
}
