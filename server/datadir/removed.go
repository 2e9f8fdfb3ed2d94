package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/larder-db/larder/server/config"
)

// removedFile holds the ID of a node that has learned of its removal from the cluster. A cluster removes only nodes
// without replicas, so the data directory then has nothing that the cluster needs.
const removedFile = "removed"

// MarkRemoved records in a data directory that a node has been removed from its cluster.
func MarkRemoved(dir, node string) error {
	return config.ReplaceFile(filepath.Join(dir, removedFile), node)
}

// ResetIfRemoved deletes the data of a removed node, which then starts as a new one, and the files whose names match
// describesData. The identity is deleted last, so the next start resumes an interrupted reset. If it has locked the
// directory, it returns the lock, even with an error.
func (d Dir) ResetIfRemoved(describesData func(name string) bool) (lock io.Closer, err error) {
	path := filepath.Join(d.Path, removedFile)
	removed, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if lock, err = Lock(d.Path); err != nil {
		return nil, err
	}
	id, known, err := LoadIdentity(d.Path)
	if err != nil {
		return lock, err
	}
	if !known || id.Node != string(removed) {
		return lock, nil // the file is from an earlier node in this directory
	}
	d.Log.Warn("this node was removed from its cluster: deleting its data to join as a new node", "node", id.Node)
	if err := deleteNodeFiles(d.Path, describesData); err != nil {
		return lock, fmt.Errorf("cannot delete the data of the removed node: %w", err)
	}
	return lock, os.Remove(path)
}

// deleteNodeFiles is Empty, and also deletes the files that describe the data.
func deleteNodeFiles(dir string, describesData func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if describesData(e.Name()) {
			if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	return Empty(dir)
}
