package datadir

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// addressFile holds the cluster address at which the other nodes last knew this one. In a copy of the directory, that is the
// address of the original. Its name makes it part of the node's data (IsData).
const addressFile = IdentityFile + "-address"

// SaveAddress records the node's cluster address in a data directory, unless it is recorded already.
func SaveAddress(dir, address string) error {
	if LoadAddress(dir) == address {
		return nil
	}
	return config.ReplaceFile(filepath.Join(dir, addressFile), address+"\n")
}

// LoadAddress returns the address that SaveAddress has recorded, or "".
func LoadAddress(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, addressFile)) // releases up to 0.7.0 did not write it
	return strings.TrimSpace(string(text))
}
