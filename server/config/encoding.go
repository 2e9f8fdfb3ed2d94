package config

import "os"

// ReadText reads a text file of bounded size, and decodes it with textfile.Decode.
func ReadText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", underlyingError(err)
	}
	defer f.Close()
	return readBounded(f)
}
