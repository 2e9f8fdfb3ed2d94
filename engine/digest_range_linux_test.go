package engine

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/internal/test/pagecache"
)

// TestRangeDigestsBypassCaches checks that computing the range digests for scrubbing does not load data into the front, the block cache,
// the dictionary cache or the page cache.
func TestRangeDigestsBypassCaches(t *testing.T) {
	dir, cache := t.TempDir(), store.NewCache(64<<20)
	defer cache.Close()
	opened, err := Open(Options{
		Store:  store.Options{Dir: dir, Cache: cache, Logger: quiet(), HoldCompactions: true},
		Random: func() uint64 { return 42 }, Reserve: 8 << 30, Logger: quiet(), SpillDir: os.TempDir(),
	})
	if err != nil {
		t.Fatal(err)
	}
	e := &testEngine{Engine: opened, t: t, clock: 1_000_000}
	defer e.close()
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 200)
	for i := range 10_000 {
		_, _ = random.Read(value) // it never fails
		// Every other value is in a value file, and is compressed with its dictionary.
		e.want("+OK", "SET", strconv.Itoa(i), string(value)+strings.Repeat("in a value file, and like all the others. ", i%2*3))
	}
	e.commit()
	e.chill()
	e.want(":200", "STRLEN", "0")
	tables, _ := filepath.Glob(filepath.Join(dir, "*.sst"))
	values, _ := filepath.Glob(filepath.Join(dir, "*.val"))
	for _, path := range slices.Concat(tables, values) {
		f, err := vfs.Default.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		uncached.Drop(f, 0, 1<<30)
		f.Close()
	}
	resident := func(paths []string) (share float64) {
		resident, total, err := pagecache.Resident(paths...)
		if total == 0 || err != nil {
			t.Fatal(errors.Join(errors.New("no files"), err))
		}
		return float64(resident) / float64(total)
	}
	front, blocks, dictionaries := e.Keys().Stats(), cache.Metrics(), e.Store().DictionaryBytes()
	tablePages, valuePages := resident(tables), resident(values) // all of them on tmpfs

	compareRanges(t, e.Keys(), e.Keys(), "a checkpoint")

	if after := e.Keys().Stats(); after != front || !front.Cold {
		t.Errorf("the front has changed from %+v to %+v", front, after)
	}
	if after := e.Store().DictionaryBytes(); after != dictionaries {
		t.Errorf("dictionaries take %d bytes, and took %d before", after, dictionaries)
	}
	// Each view reads the meta record, and Pebble may still be collecting statistics.
	if after := cache.Metrics(); after.Bytes > blocks.Bytes+100<<10 {
		t.Errorf("the block cache has changed from %+v to %+v", blocks, after)
	}
	if t2, v2 := resident(tables), resident(values); t2 > tablePages+0.25 || v2 > valuePages+0.25 {
		t.Errorf("the page cache has %.2f of the tables and %.2f of the values, and had %.2f and %.2f", t2, v2, tablePages, valuePages)
	}
}
