package config

import "os"

// ReadText reads a file that people write, whatever program has saved it.
func ReadText(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", cause(err)
	}
	defer f.Close()
	return readBounded(f)
}
