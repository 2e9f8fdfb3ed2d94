package integration

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// The tests in this file use the index "numbered". Its document doc:N has the number N, and the vector (N). The vector
// field comes from FT.ALTER, and searches use an alias, so that each test also covers those definitions.

var createNumbered = []any{"FT.CREATE", "numbered", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC", "word", "TEXT"}

func numberedKey(n int) string { return "doc:" + strconv.Itoa(n) }

func numberedVector(n int) []byte {
	return binary.LittleEndian.AppendUint32(nil, math.Float32bits(float32(n)))
}

func putNumbered(ctx context.Context, c redis.Cmdable, n int) error {
	return c.HSet(ctx, numberedKey(n), "n", n, "word", "numbered", "v", numberedVector(n), "padding", strings.Repeat("x", 500)).Err()
}

// fillNumbered writes the documents from first up to, but not including, end.
func fillNumbered(t *testing.T, c redis.Cmdable, first, end int) {
	t.Helper()
	eventually(t, "the documents are written", func() bool {
		_, err := c.Pipelined(t.Context(), func(p redis.Pipeliner) error {
			for n := first; n < end; n++ {
				_ = putNumbered(t.Context(), p, n) // the pipeline returns the errors
			}
			return nil
		})
		return err == nil
	})
}

// addNumbered writes and counts more documents. After appendNumbered, that determines the outcome of its last write.
func addNumbered(t *testing.T, c redis.Cmdable, count *atomic.Int64, more int) {
	t.Helper()
	first := int(count.Load())
	fillNumbered(t, c, first, first+more)
	count.Add(int64(more))
}

// searchClientOf returns a RESP2 client that does not retry.
func searchClientOf(t *testing.T, addr string) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: addr, Protocol: 2, MaxRetries: -1, ReadTimeout: waitTimeout})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func mustCreateNumbered(t *testing.T, c *redis.Client) {
	t.Helper()
	alter := []any{"FT.ALTER", "numbered", "SCHEMA", "ADD", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2"}
	for _, args := range [][]any{createNumbered, alter, {"FT.ALIASADD", "alias", "numbered"}} {
		var err error
		eventually(t, "all nodes are known to support the command", func() bool {
			err = c.Do(t.Context(), args...).Err()
			return err == nil || !strings.Contains(err.Error(), "upgrade")
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// searchKeys runs FT.SEARCH, and returns the total and the keys.
func searchKeys(ctx context.Context, c *redis.Client, query string, options ...any) (total int, keys []string, err error) {
	reply, err := c.Do(ctx, append([]any{"FT.SEARCH", "alias", query, "NOCONTENT", "LIMIT", 0, 1_000_000}, options...)...).Slice()
	if err != nil {
		return 0, nil, err
	}
	for _, key := range reply[1:] {
		keys = append(keys, key.(string))
	}
	return int(reply[0].(int64)), keys, nil
}

// searchNumbered returns the number of documents. It fails the test if one appears twice, or if one of the first
// acknowledged is missing. Later ones may have gaps, because the shards answer at different times.
func searchNumbered(t *testing.T, c *redis.Client, acknowledged int) (count int, err error) {
	t.Helper()
	total, keys, err := searchKeys(context.Background(), c, "numbered", "SORTBY", "n")
	if err != nil {
		return 0, err
	}
	for n, key := range keys {
		if n < acknowledged && key != numberedKey(n) || n > 0 && key == keys[n-1] {
			t.Errorf("%s: result %d of %d is %s, want %s", c.Options().Addr, n, len(keys), key, numberedKey(n))
			break
		}
	}
	if total != len(keys) || total < acknowledged {
		t.Errorf("%s: got %d results and a total of %d, want equal numbers of at least %d", c.Options().Addr, len(keys), total, acknowledged)
	}
	return total, nil
}

// wantNumbered retries a search until it succeeds. The first result must have exactly count documents.
func wantNumbered(t *testing.T, addr string, count int) {
	t.Helper()
	c, got, lastError := searchClientOf(t, addr), 0, ""
	eventually(t, "a search succeeds", func() bool {
		var err error
		if got, err = searchNumbered(t, c, count); err != nil && err.Error() != lastError {
			lastError = err.Error()
			t.Log(addr, err)
		}
		return err == nil
	})
	if got != count {
		t.Fatalf("%s: got %d documents, want %d", addr, got, count)
	}
	_, keys, err := searchKeys(t.Context(), c, "*=>[KNN 1 @v $p]", "PARAMS", 2, "p", numberedVector(count+1), "DIALECT", 2)
	if want := []string{numberedKey(count - 1)}; err != nil || !slices.Equal(keys, want) {
		t.Fatalf("%s: nearest neighbor = %v, %v; want %v", addr, keys, err, want)
	}
}

// appendNumbered writes documents from *count on, and counts those that are acknowledged. It retries failed writes. The
// returned function stops it.
func appendNumbered(t *testing.T, c redis.Cmdable, count *atomic.Int64) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if putNumbered(context.Background(), c, int(count.Load())) == nil {
				count.Add(1)
			}
			time.Sleep(time.Millisecond)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// searchContinuously searches through each address until stop is called, which returns the errors. Every result must
// have all documents that were acknowledged before the search began.
func searchContinuously(t *testing.T, addrs []string, count *atomic.Int64) (stop func() []error) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	errs := make([][]error, len(addrs))
	for i, addr := range addrs {
		c := searchClientOf(t, addr)
		running.Go(func() {
			for ; ctx.Err() == nil && !t.Failed(); time.Sleep(5 * time.Millisecond) {
				if _, err := searchNumbered(t, c, int(count.Load())); err != nil {
					errs[i] = append(errs[i], err)
				}
			}
		})
	}
	stop = func() []error {
		cancel()
		running.Wait()
		return slices.Concat(errs...)
	}
	t.Cleanup(func() { stop() })
	return stop
}

func awaitDocuments(t *testing.T, count *atomic.Int64, more int64) {
	t.Helper()
	target := count.Load() + more
	eventually(t, "more documents are written", func() bool { return count.Load() >= target })
}

// wantNoRebuild fails the test if a server's current process has discarded its indexes.
func wantNoRebuild(t *testing.T, s *nodes.Server) {
	t.Helper()
	for line := range strings.Lines(s.Output()) {
		if strings.Contains(line, "search indexes") {
			t.Errorf("%s logged %q, want no rebuild of its indexes", s.Addr(), line)
		}
	}
}

func TestSearchAfterKill(t *testing.T) {
	long.Test(t, "kills a server under load")
	s := startLarder(t, "--checkpoint-log-bytes", "1mb")
	c := searchClientOf(t, s.Addr())
	mustCreateNumbered(t, c)
	var count atomic.Int64
	for round := range 5 {
		addNumbered(t, c, &count, 1000)
		stop := appendNumbered(t, c, &count)
		if round == 1 {
			connect(t, s).save(t)
		}
		awaitDocuments(t, &count, 100)
		s.Kill()
		stop()
		s.Start()
		stored := int(searchClientOf(t, s.Addr()).DBSize(t.Context()).Val())
		if acknowledged := int(count.Load()); stored < acknowledged {
			t.Fatalf("got %d keys, want at least the acknowledged %d", stored, acknowledged)
		}
		wantNumbered(t, s.Addr(), stored)
		wantNoRebuild(t, s)
	}
}

func TestSearchThroughFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	members := startMembers(t, 3, failover)
	_, followers := awaitLeader(t, members)
	mustCreateNumbered(t, searchClientOf(t, followers[0].Addr()))
	var count atomic.Int64
	stopSearching := searchContinuously(t, addrsOf(members), &count)
	for range 3 {
		leader, followers := awaitLeader(t, members)
		stop := appendNumbered(t, newClient(t, followers[0]), &count)
		awaitDocuments(t, &count, 50)
		leader.Kill()
		awaitDocuments(t, &count, 50)
		leader.Start()
		awaitSettled(t, followers[0], 3)
		stop()
	}
	stopSearching()
	addNumbered(t, newClient(t, members[0]), &count, 1)
	for _, m := range members {
		transferLeadership(t, members, m)
		wantNumbered(t, m.Addr(), int(count.Load()))
		wantNoRebuild(t, m)
	}
}

// TestSearchAfterSnapshot lets a replica with an index miss deletions, insertions and definitions, until only a
// snapshot can bring it up to date.
func TestSearchAfterSnapshot(t *testing.T) {
	long.Test(t, "restarts a replica after the leader has truncated its log")
	members := startMembers(t, 3, "--maxdisk", "128mb") // limits the retained log
	leader, followers := awaitLeader(t, members)
	c, behind := searchClientOf(t, leader.Addr()), followers[0]
	mustCreateNumbered(t, c)
	fillNumbered(t, c, 0, 500)
	replyText(t, leader, "HSET", "doc:deleted", "n", -1, "word", "numbered")
	replyText(t, leader, "FT.CREATE", "dropped", "SCHEMA", "n", "NUMERIC")
	replyText(t, leader, "WAIT", 2, 0)
	behind.Terminate()
	replyText(t, leader, "DEL", "doc:deleted")
	replyText(t, leader, "FT.DROPINDEX", "dropped")
	replyText(t, leader, "FT.CREATE", "added", "PREFIX", 1, "doc:999", "SCHEMA", "n", "NUMERIC")
	fillNumbered(t, c, 500, 1000)
	filler, w := make([]byte, 1<<20), connect(t, leader)
	rand.Read(filler) // the log would compress a regular value
	for range 24 {
		w.want(t, "+OK\r\n", "SET", "filler", string(filler))
	}
	w.save(t)
	behind.Start()
	for round := range 2 {
		awaitSettled(t, leader, 3)
		transferLeadership(t, members, behind)
		wantNumbered(t, behind.Addr(), 1000)
		wantNoRebuild(t, behind)
		connect(t, behind).want(t, "*2\r\n"+bulk("added")+bulk("numbered"), "FT._LIST")
		connect(t, behind).want(t, "*2\r\n:1\r\n"+bulk("doc:999"), "FT.SEARCH", "added", "*", "NOCONTENT")
		if round == 0 {
			if log := behind.Output(); !strings.Contains(log, "a snapshot has been installed") {
				t.Fatalf("the replica has not installed a snapshot:\n%s", log)
			}
			behind.Terminate()
			behind.Start()
		}
	}
}

func TestSearchAfterRestore(t *testing.T) {
	long.Test(t, "waits for backups and for the archived log")
	location := t.TempDir()
	s := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1")
	s.Start()
	c := searchClientOf(t, s.Addr())
	mustCreateNumbered(t, c)
	fillNumbered(t, c, 0, 300)
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	restore := func(options ...string) *nodes.Server {
		restored := newMember(t, nil)
		mustRunLarder(t, append([]string{"restore", location, "--dir", restored.Dir}, options...)...)
		restored.Start()
		return restored
	}
	wantNumbered(t, restore().Addr(), 300)

	fillNumbered(t, c, 300, 400)
	replyText(t, s, "FT.CREATE", "added", "SCHEMA", "n", "NUMERIC")
	time.Sleep(5 * time.Millisecond) // entries have timestamps in milliseconds
	point := time.Now().UTC().Format("2006-01-02 15:04:05.000")
	time.Sleep(5 * time.Millisecond)
	replyText(t, s, "FT.DROPINDEX", "numbered", "DD")
	mustRunLarder(t, "backup", "mark", "end", "--addr", s.Addr())
	eventually(t, "the log is archived", func() bool {
		_, err := runTool(larderProgram, "restore", location, "--dir", t.TempDir(), "--mark", "end", "--dry-run")
		return err == nil
	})
	restored := restore("--at", point)
	wantNumbered(t, restored.Addr(), 400)
	connect(t, restored).want(t, "*1\r\n:400\r\n", "FT.SEARCH", "added", "*", "LIMIT", "0", "0")
}

func TestSearchOnStandby(t *testing.T) {
	long.Test(t, "waits for backups and for the archived log")
	location := t.TempDir()
	source := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1")
	source.Start()
	c := searchClientOf(t, source.Addr())
	mustCreateNumbered(t, c)
	fillNumbered(t, c, 0, 300)
	mustRunLarder(t, "backup", "now", "--addr", source.Addr(), "--to", location)
	standby := newMember(t, nil, "--follow-from", location)
	standby.Start()
	awaitKeys := func(count int) {
		s := searchClientOf(t, standby.Addr())
		eventually(t, "the standby catches up", func() bool { return s.DBSize(t.Context()).Val() == int64(count) })
		wantNumbered(t, standby.Addr(), count)
	}
	awaitKeys(300)
	replyText(t, source, "FT.CREATE", "added", "SCHEMA", "n", "NUMERIC")
	fillNumbered(t, c, 300, 400)
	awaitKeys(400)
	w := connect(t, standby)
	w.want(t, "*1\r\n:400\r\n", "FT.SEARCH", "added", "*", "LIMIT", "0", "0")
	for _, command := range []string{"FT.CREATE other SCHEMA n NUMERIC", "FT.DROPINDEX added", "FT.DROPINDEX added DD"} {
		if got := w.do(t, strings.Fields(command)...); !strings.HasPrefix(got, "-READONLY") {
			t.Errorf("%s = %q, want READONLY", command, got)
		}
	}
	source.Kill()
	mustClusterCLI(t, standby, "promote")
	fillNumbered(t, newClient(t, standby), 400, 500)
	wantNumbered(t, standby.Addr(), 500)
	connect(t, standby).want(t, "+OK\r\n", "FT.CREATE", "other", "SCHEMA", "n", "NUMERIC")
	wantNoRebuild(t, standby)
}
