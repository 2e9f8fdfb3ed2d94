package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/snapshot"
)

type snapshotCmd struct {
	Inspect snapshotInspectCmd `cmd:"" help:"Show the shard, log position, key counts and search indexes of a snapshot."`
	Verify  snapshotVerifyCmd  `cmd:"" help:"Read a whole snapshot, and verify its checksums, counts and digest."`
}

// snapshotFiles is a snapshot given on the command line.
type snapshotFiles struct {
	Files []string `arg:"" help:"The snapshot file, or its parts in order: …/shard-1/*.part." type:"existingfile" name:"file"`
}

// open returns a reader for the concatenated files, and a function that closes them.
func (f *snapshotFiles) open() (io.Reader, func(), error) {
	var readers []io.Reader
	var files []*os.File
	done := func() {
		for _, file := range files {
			_ = file.Close() // read-only
		}
	}
	for _, name := range f.Files {
		file, err := os.Open(name)
		if err != nil {
			done()
			return nil, nil, err
		}
		files, readers = append(files, file), append(readers, file)
	}
	return io.MultiReader(readers...), done, nil
}

type snapshotInspectCmd struct{ snapshotFiles }

func (c *snapshotInspectCmd) Run() error {
	from, done, err := c.open()
	if err != nil {
		return err
	}
	defer done()
	r, err := snapshot.NewReader(from)
	if err != nil {
		return err
	}
	defer r.Close()
	h := r.Header()
	state, err := keyspace.SummarizeState(h.State)
	if err != nil {
		return err
	}
	fmt.Printf("shard %d of cluster %s\nentry %d of term %d, at %s\n", h.Shard, h.Cluster, h.Index, h.Term,
		time.UnixMilli(state.Clock).UTC().Format(time.DateTime+" UTC"))
	for _, db := range slices.Sorted(maps.Keys(state.Keys)) {
		fmt.Printf("db%d: %d keys\n", db, state.Keys[db])
	}
	for _, d := range state.Indexes {
		fmt.Printf("search index: %s\n", schema.CreateCommand([]byte(d.Spec)))
	}
	return nil
}

type snapshotVerifyCmd struct{ snapshotFiles }

func (c *snapshotVerifyCmd) Run() error {
	from, done, err := c.open()
	if err != nil {
		return err
	}
	defer done()
	h, totals, err := snapshot.Verify(from)
	if err != nil {
		return err
	}
	if n, err := io.Copy(io.Discard, from); n > 0 || err != nil {
		return fmt.Errorf("%w: %d unexpected bytes after its end", snapshot.ErrCorrupt, n)
	}
	fmt.Printf("shard %d, entry %d: %d records, %s, digest %x\n", h.Shard, h.Index, totals.Records, formatSize(int64(totals.Bytes)), totals.Digest)
	return nil
}
