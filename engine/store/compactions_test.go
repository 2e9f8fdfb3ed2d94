package store

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestCompactionOfADamagedTableIsRetriedWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxFailures = 500
		var failures atomic.Int64
		var f *directFixture
		fs := vfs.NewMem()
		f = newDirectFixture(t, Options{FS: fs, Dir: "db", HoldCompactions: true, Damaged: func(error) {
			if failures.Add(1) == maxFailures { // otherwise simulated time would never advance
				f.store.compactions.stop()
			}
		}}, 50)
		for range 3 * l0Sublevels {
			f.checkpoint(nil, func(int) ([]byte, bool) { return make([]byte, 20), true })
		}
		synctest.Wait()
		names, err := fs.List("db")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if !strings.HasSuffix(name, ".sst") {
				continue
			}
			file, err := fs.OpenReadWrite("db/"+name, vfs.WriteCategoryUnspecified)
			if err == nil {
				_, err = file.WriteAt([]byte("damage"), 20)
			}
			if err != nil {
				t.Fatal(err)
			}
			file.Close()
		}
		f.store.cache.SetSize(0)
		f.store.AllowCompactions()
		time.Sleep(10 * retryDelay)
		if n := failures.Load(); n < 5 || n >= maxFailures {
			t.Errorf("%d compactions failed within ten delays, want about 10", n)
		}
	})
}

// If Pebble renames the function, it would retry a damaged table's statistics without pauses.
func TestPebbleStillHasTheStatsCollector(t *testing.T) {
	found := make(chan bool, 1)
	db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem(), EventListener: &pebble.EventListener{
		TableStatsLoaded: func(pebble.TableStatsInfo) { found <- func() bool { return isCalledBy(statsCollector) }() },
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if !<-found {
		t.Errorf("Pebble no longer collects the statistics of tables in %s", statsCollector)
	}
}
