package config

import (
	"bytes"
	"errors"
	"os"
)

// ReadText reads a text file of bounded size, and decodes it with textfile.Decode.
func ReadText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", underlyingError(err)
	}
	defer f.Close()
	return readBounded(f)
}

// checkLines refuses text in which a comment would hide the lines that follow it.
func checkLines(text []byte) error {
	switch {
	case bytes.IndexByte(text, 0) >= 0:
		return errors.New("the file contains null bytes: save it as UTF-8")
	case bytes.ContainsRune(bytes.TrimSpace(text), '\r') && !bytes.ContainsRune(bytes.TrimSpace(text), '\n'):
		return errors.New("the file's lines end with carriage returns alone: save it with LF or CRLF")
	}
	return nil
}
