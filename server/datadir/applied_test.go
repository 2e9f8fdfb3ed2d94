package datadir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestUnreadableRecordIsNotMissing(t *testing.T) {
	replace := func(old, new string) func(string) error {
		return func(path string) error {
			text, err := os.ReadFile(path)
			return errors.Join(err, os.WriteFile(path, bytes.Replace(text, []byte(old), []byte(new), 1), 0o600))
		}
	}
	damages := map[string]func(path string) error{
		"emptied":    func(path string) error { return os.Truncate(path, 0) },
		"malformed":  replace("{", "?"),
		"read error": func(path string) error { return errors.Join(os.Remove(path), os.Symlink(".", path)) },
	}
	for name, damage := range damages {
		for _, damaged := range [][]string{{appliedFile}, {appliedCopyFile}, {appliedFile, appliedCopyFile}} {
			dir := newRecord(t)
			for _, file := range damaged {
				if err := damage(filepath.Join(dir, file)); err != nil {
					t.Fatal(err)
				}
			}
			a, err := OpenApplied(dir)
			if (err != nil) != (len(damaged) == 2) || err == nil && a.Load().Users[UsersItem] != "digest" {
				t.Errorf("%v %s: got %v, want the record unless both files are damaged", damaged, name, err)
			}
		}
	}

	// Damage that leaves valid JSON is repaired too.
	dir := newRecord(t)
	path := filepath.Join(dir, appliedFile)
	if err := replace("digest", "digesT")(path); err != nil {
		t.Fatal(err)
	}
	a, err := OpenApplied(dir)
	if err == nil {
		err = a.Update(func(*AppliedFiles) {})
	}
	if text, _ := os.ReadFile(path); err != nil || !bytes.Contains(text, []byte("digest")) {
		t.Errorf("got %v and %s, want the original record", err, text)
	}
}

// newRecord returns a data directory with a record of applied users.
func newRecord(t *testing.T) string {
	dir := t.TempDir()
	a, err := OpenApplied(dir)
	if err == nil {
		err = a.Update(func(f *AppliedFiles) { f.Users = map[string]string{UsersItem: "digest"} })
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
