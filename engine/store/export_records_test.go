package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// listExported is list with View.Records.
func listExported(v *View) (out []string, err error) {
	err = v.Records(func(stored, value []byte) error {
		if stored[0] == kindKeys {
			p := decodePosition(stored)
			out = append(out, fmt.Sprintf("%d/%d/%x %s=%s", p.Namespace, p.Slot, p.Hash, keyOf(stored), value))
		}
		return nil
	})
	return out, err
}

// interleavedView returns a view of a store whose consecutive keys are from different checkpoints.
func interleavedView(t *testing.T, fs vfs.FS, checkpoints, keys uint64) *View {
	s := openWith(t, Options{FS: fs, Dir: "shard", Logger: quiet(), TableSize: 4 << 10, MinValueSize: 80, HoldCompactions: true})
	t.Cleanup(func() { closeStore(t, s) })
	for index := range checkpoints {
		checkpoint(t, s, index+1, func(c *Checkpoint) {
			for i := index; i < keys; i += checkpoints {
				set(t, c, Position{Hash: i}, fmt.Sprint("k", i), strings.Repeat(fmt.Sprint(i), 80), 0)
			}
		})
	}
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { v.Close() })
	return v
}

func TestExportContinuesAfterFailedReadAhead(t *testing.T) {
	const keys = 600
	countdown := 0
	v := interleavedView(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
		if isCalledBy("tableMerger", "(*valueReadAhead).fill") {
			if countdown--; countdown == 0 {
				return syscall.EIO
			}
		}
		return nil
	})), 3, keys)
	want, k := list(t, v, All()), 0
	for countdown <= 0 {
		k++
		countdown = k
		if got, err := listExported(v); err != nil || !slices.Equal(got, want) {
			t.Fatalf("after an error of operation %d: got %d records and error %v, want %d", k, len(got), err, len(want))
		}
	}
	if k < 10 || k > keys/5 {
		t.Errorf("got %d file operations, want 10 to %d", k, keys/5)
	}
}

func TestValueCacheReadsAheadAcrossIterators(t *testing.T) {
	const files, keys, step = 10, 1000, 7
	var reads atomic.Int64
	v := interleavedView(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, valueFileExtension) {
			reads.Add(1)
		}
		return nil
	})), files, keys)
	reads.Store(0)
	var cache ValueCache
	for i := uint64(0); i < keys; {
		it, err := v.Iter(InNamespace(0).From(Position{Hash: i}))
		if err != nil {
			t.Fatal(err)
		}
		for end := min(i+step, keys); i < end; i++ {
			if !it.Next() {
				t.Fatalf("the iterator ended before key %d: %v", i, it.Close())
			}
			if got, err := cache.Value(it); err != nil || string(got) != strings.Repeat(fmt.Sprint(i), 80) {
				t.Fatalf("key %d: got %q and error %v", i, got, err)
			}
		}
		if err := it.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got := reads.Load(); got == 0 || got > 3*files {
		t.Errorf("got %d reads of %d value files, want 1 to 3 for each", got, files)
	}
}

func TestNewKeysCauseNoSurveyOfAllFiles(t *testing.T) {
	const files, keys = 3 * minSurveyFiles, 10
	s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), MinValueSize: 80, HoldCompactions: true})
	defer closeStore(t, s)
	surveys := func(index, first uint64, newKeys int64) int64 {
		s.collector.surveyCredit.Store(0)
		checkpoint(t, s, index, func(c *Checkpoint) {
			for i := first; i < first+keys; i++ {
				set(t, c, Position{Hash: i}, fmt.Sprint("k", i), strings.Repeat(fmt.Sprint(i), 800), 0)
			}
			c.NoteNewKeys(newKeys)
		})
		return s.collector.surveyCredit.Load()
	}
	for i := range uint64(files) {
		if got := surveys(i+1, i*keys, keys); got > minSurveyFiles+1 {
			t.Fatalf("new keys caused a survey of %d files, want at most %d", got, minSurveyFiles+1)
		}
	}
	if got := surveys(files+1, 0, 0); got <= minSurveyFiles+1 {
		t.Errorf("overwrites caused a survey of %d files, want more than %d", got, minSurveyFiles+1)
	}
}

func TestValueReadAheadStaysWithinItsMemory(t *testing.T) {
	v := interleavedView(t, vfs.NewMem(), 10, 1000)
	for _, limit := range []uint64{1, 500, 4 << 10, maxReadAheadBytes} {
		it, err := v.Iter(All())
		if err != nil {
			t.Fatal(err)
		}
		r := newValueReadAhead(v.files, limit)
		for it.Next() {
			raw, _ := it.rawValue()
			want, _ := it.Value()
			got, err := r.resolve(it.it.Key(), raw)
			held := 0
			for _, w := range r.windows {
				held += cap(w.data)
			}
			if err != nil || !bytes.Equal(got, want) || uint64(held) > limit {
				t.Fatalf("got %q and error %v with %d bytes, want %q with at most %d", got, err, held, want, limit)
			}
		}
		r.releaseUnused()
		r.releaseUnused()
		if err := it.Close(); err != nil || r.usedBytes != 0 {
			t.Errorf("in the end: got error %v and %d bytes in use, want none", err, r.usedBytes)
		}
	}
}

func TestReplacementReportsErrorsOfBackgroundWrites(t *testing.T) {
	source, fs := interleavedView(t, vfs.NewMem(), 1, 600), vfs.NewMem()
	var countdown atomic.Int64
	failing := errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileWrite || op.Kind == errorfs.OpFileSyncData) && strings.HasSuffix(op.Path, valueFileExtension) && countdown.Add(-1) == 0 {
			return syscall.ENOSPC
		}
		return nil
	})
	s := openWith(t, Options{FS: errorfs.Wrap(fs, failing), Dir: "shard", Logger: quiet(), MinValueSize: 80, ValueFileSize: 128 << 10})
	defer closeStore(t, s)
	for k := int64(1); countdown.Load() <= 0; k++ {
		countdown.Store(k)
		r, err := s.NewReplacement()
		if err != nil {
			t.Fatal(err)
		}
		if err = source.Records(r.Add); err == nil {
			err = r.Finish(Meta{Index: 1})
		}
		if injected := countdown.Load() <= 0; errors.Is(err, syscall.ENOSPC) != injected || !injected && r.values.behind == nil {
			t.Errorf("operation %d, injected: %t: got error %v, and background writes: %t", k, injected, err, r.values.behind != nil)
		}
		err = r.Abort()
		names, _ := fs.List("shard")
		if err != nil || strings.Contains(fmt.Sprint(names), valueFileExtension) {
			t.Errorf("operation %d: Abort returned %v and left %v, want no value files", k, err, names)
		}
	}
}
