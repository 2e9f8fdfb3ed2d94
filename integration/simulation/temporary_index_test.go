package simulation

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

const (
	indexLifetime = 20 * time.Second
	pageCount     = 30
)

// createTemporaryIndex creates the index "pages" with its documents, and two keys that it does not cover.
func (r *region) createTemporaryIndex() {
	r.t.Helper()
	r.expect("1", "HSET", "other", "n", "1")
	r.expect("OK", "SET", "page:string", "v")
	r.expect("OK", "FT.CREATE", "pages", "PREFIX", "1", "page:", "TEMPORARY", fmt.Sprint(indexLifetime.Seconds()), "SCHEMA", "n", "NUMERIC")
	for i := range pageCount {
		r.expect("1", "HSET", "page:"+strconv.Itoa(i), "n", "1")
	}
}

// wantTemporaryIndex checks whether the index and its documents exist, without using it.
func (r *region) wantTemporaryIndex(exists bool, when string) {
	r.t.Helper()
	wantIndexes, wantKeys := 0, 2
	if exists {
		wantIndexes, wantKeys = 1, 2+pageCount
	}
	if indexes, keys := len(r.mustDo("FT._LIST").Elements), len(r.keys()); indexes != wantIndexes || keys != wantKeys {
		r.t.Fatalf("%s: there are %d indexes and %d keys, want %d and %d", when, indexes, keys, wantIndexes, wantKeys)
	}
}

func TestTemporaryIndexExpiresOnlyWhenUnused(t *testing.T) {
	for _, size := range []struct{ nodes, shards int }{{1, 1}, {3, 3}} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, size.nodes, size.shards)
			r.start()
			r.createTemporaryIndex()
			r.expect("OK", "FT.ALIASADD", "alias", "pages")
			for _, use := range [][]string{{"FT.SEARCH", "alias", "*"}, {"HSET", "page:1", "n", "1"}, {"HSET", "page:2", "n", "2"}, {"FT.INFO", "pages"}} {
				time.Sleep(indexLifetime * 3 / 4)
				r.wantTemporaryIndex(true, fmt.Sprint("before ", use))
				r.mustDo(use...)
			}
			time.Sleep(indexLifetime * 3 / 4)
			r.wantTemporaryIndex(true, "after the last use")
			r.expect("0", "HSET", "other", "n", "2")
			r.expect("OK", "SET", "page:string", "new")
			time.Sleep(indexLifetime/4 + 2*time.Second)
			r.wantTemporaryIndex(false, "after the lifetime")
			check(t, awaitSameData(r.Members))
			r.expect("OK", "FT.CREATE", "alias", "SCHEMA", "n", "TAG")
		})
	}
}

// A new leader knows nothing of the searches that its predecessor has served.
func TestTemporaryIndexOutlivesItsLeader(t *testing.T) {
	for _, count := range []int{1, 3} {
		simulate(t, func(t *testing.T) {
			r := newRegion(t, count, 1)
			r.start()
			r.createTemporaryIndex()
			for range 2 {
				time.Sleep(indexLifetime * 3 / 4)
				r.mustDo("FT.SEARCH", "pages", "*")
			}
			r.Members[slices.IndexFunc(r.Members, (*Node).IsLeader)].Kill()
			time.Sleep(2 * time.Second)
			r.start()
			time.Sleep(indexLifetime / 4)
			r.wantTemporaryIndex(true, "after the crash")
			time.Sleep(2 * indexLifetime)
			r.wantTemporaryIndex(false, "after the lifetime")
			check(t, awaitSameData(r.Members))
		})
	}
}

func TestTemporaryIndexOnAStandbyAndAfterARestore(t *testing.T) {
	t.Setenv("LARDER_ADMIN_TOKEN", secret)
	simulate(t, func(t *testing.T) {
		source, location := newSource(t, 1, 1)
		source.takeBackup()
		standby := newRegion(t, 1, 1, "--follow-from", location)
		standby.start()
		source.createTemporaryIndex()
		stop := make(chan struct{})
		var searches sync.WaitGroup
		searches.Go(func() { every(indexLifetime/4, stop, func() { _, _ = source.do("FT.SEARCH", "pages", "*") }) })
		time.Sleep(2 * indexLifetime)
		source.awaitRestorePoint(location)
		standby.catchUp()
		close(stop)
		searches.Wait()
		source.kill()
		standby.promote(false)
		restored := newRegion(t, 1, 1, "--restore-from", location)
		restored.start()
		time.Sleep(indexLifetime / 4)
		standby.wantTemporaryIndex(true, "after the promotion")
		restored.wantTemporaryIndex(true, "after the restore")
		time.Sleep(indexLifetime)
		standby.wantTemporaryIndex(false, "on the standby")
		restored.wantTemporaryIndex(false, "in the restored cluster")
	})
}

// The test bisects the time of a write, so that the last ones are in flight when the expiry deletes their document.
func TestExpiryOfAnIndexKeepsAConcurrentWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const earliest, latest = 900 * time.Millisecond, 2100 * time.Millisecond
		r := newRegion(t, 3, 1)
		r.start()
		c := r.client()
		defer c.close()
		before, after := earliest, latest
		for after-before > 100*time.Microsecond {
			delay := (before + after) / 2
			r.mustDo("FLUSHALL")
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(2 * time.Second))) // all rounds have the same phase of the polls
			r.expect("OK", "FT.CREATE", "pages", "TEMPORARY", "1", "SCHEMA", "n", "NUMERIC")
			_, err := c.do("HSET", "page", "n", "1")
			check(t, err)
			time.Sleep(delay)
			created, err := c.do("HSET", "page", "n", "2")
			check(t, err)
			if created.Text == "1" {
				after = delay
			} else {
				before = delay
			}
			time.Sleep(200 * time.Millisecond)
			r.expect("2", "HGET", "page", "n")
		}
		if before == earliest || after == latest {
			t.Errorf("the document was deleted between %v and %v after its last write, want about 1s", before, after)
		}
	})
}

// The expiry finds the documents during a long command, but can watch them only after it.
func TestExpiryOfAnIndexKeepsAKeyThatIsNoLongerADocument(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.longCommands = true
		r.start()
		r.createTemporaryIndex()
		time.Sleep(indexLifetime - 2*time.Second)
		r.leader().prolongCommands(4 * time.Second)
		r.sendLong(r.leader(), longWrite+" page:1 string")
		time.Sleep(3 * time.Second)
		if indexes := r.mustDo("FT._LIST").Elements; len(indexes) > 0 {
			t.Fatal("the index has not expired")
		}
		r.expect("0", "EXISTS", "page:0", "page:2")
		r.expect("string", "GET", "page:1")
	})
}
