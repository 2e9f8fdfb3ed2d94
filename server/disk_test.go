package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

const outOfDisk = "-" + command.OutOfDisk + "\r\n"

// diskValue is the size of the values that setRandom writes.
const diskValue = 4000

// setRandom sets the keys k:from to k:to-1 to incompressible values. It stops after the first pipeline with an error, and returns that error.
func setRandom(c *servertest.Client, from, to int) (refusal string) {
	c.T.Helper()
	random, value := rand.NewChaCha8([32]byte{byte(from), byte(from >> 8), byte(from >> 16)}), make([]byte, diskValue)
	for from < to && refusal == "" {
		var b strings.Builder
		count := min(to-from, 32)
		for i := range count {
			_, _ = random.Read(value) // it never fails
			b.WriteString(servertest.Encode("SET", fmt.Sprint("k:", from+i), string(value)))
		}
		c.Send(b.String())
		for range count {
			if reply := c.Reply(); reply != "+OK\r\n" {
				refusal = reply
			}
		}
		from += count
	}
	return refusal
}

func liveBytes(c *servertest.Client) int64 { return integerOf(c.Do("DBSIZE")) * diskValue }

func bytesOnDisk(c *servertest.Client) int64 {
	return infoOf(c, "store_bytes_on_disk") + infoOf(c, "log_bytes_on_disk")
}

// startWithMaxDisk starts a server whose log has the default sizes.
func startWithMaxDisk(t *testing.T, maxdisk int64, directives ...string) *testServer {
	return start(t, append([]string{fmt.Sprint("maxdisk ", maxdisk), "log-segment-size 64mb", "appendfsync everysec"}, directives...)...)
}

// testCacheStaysFull writes four times maxdisk to a cache. No write may fail, the newest keys must remain, and live data must stay above
// half of maxdisk.
func testCacheStaysFull(t *testing.T, maxdisk int64, maxmemory string) {
	c := startWithMaxDisk(t, maxdisk, "maxmemory-policy allkeys-lru", "maxmemory "+maxmemory).dial()
	step, minLive, largest := int(maxdisk/diskValue/16), maxdisk, int64(0)
	for i := range 4 * 16 {
		if refusal := setRandom(c, i*step, (i+1)*step); refusal != "" {
			t.Fatalf("after %d/16 of maxdisk: %q", i, refusal)
		}
		if i >= 16 {
			minLive = min(minLive, liveBytes(c))
		}
		largest = max(largest, bytesOnDisk(c))
	}
	t.Logf("live data: at least %d%% of maxdisk; files: at most %d%%", 100*minLive/maxdisk, 100*largest/maxdisk)
	newest := 2 * step
	if got := countPresent(c, "k", 4*16*step-newest, 4*16*step); got < newest*9/10 {
		t.Errorf("only %d of the newest %d keys are left", got, newest)
	}
	if minLive < maxdisk/2 {
		t.Errorf("live data fell to %d bytes, want at least half of %d", minLive, maxdisk)
	}
	servertest.Eventually(t, "the files are within maxdisk", func() bool { return bytesOnDisk(c) <= maxdisk })
}

// TestCacheAtMaxDiskKeepsAcceptingWrites checks that a cache that is filled beyond maxdisk accepts all writes and counts each missing
// key as evicted. Unlike in TestCacheStaysFull, the client waits for eviction after each step, so the machine's speed does not matter.
func TestCacheAtMaxDiskKeepsAcceptingWrites(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	const maxdisk, steps = 16 << 20, 12
	const step = maxdisk / diskValue / 8
	c := startWithMaxDisk(t, maxdisk, "maxmemory-policy allkeys-lru", "maxmemory 16mb", "appendfsync always").dial()
	for i := range steps {
		if refusal := setRandom(c, i*step, (i+1)*step); refusal != "" {
			t.Fatalf("after %d/8 of maxdisk: %q, want OK", i, refusal)
		}
		servertest.Eventually(t, "the files are within maxdisk", func() bool { return bytesOnDisk(c) <= maxdisk })
	}
	if live := liveBytes(c); live < maxdisk/3 {
		t.Errorf("%d bytes of data are left, want at least a third of %d", live, maxdisk)
	}
	servertest.Eventually(t, "each key is present or counted as evicted", func() bool {
		return int64(countPresent(c, "k", 0, steps*step))+infoOf(c, "evicted_keys") == steps*step
	})
}

// TestCacheStaysFull checks that a cache under continuous writes at a maxdisk of 24 MB rejects no write, and keeps at least half of
// maxdisk as live data.
func TestCacheStaysFull(t *testing.T) {
	long.Test(t, "needs eviction and compactions to keep pace in real time")
	t.Parallel()
	testCacheStaysFull(t, 24<<20, "16mb")
}

// TestLargeCacheStaysFull checks that a cache under continuous writes at a maxdisk of 512 MB rejects no write, and keeps at least half of
// maxdisk as live data.
func TestLargeCacheStaysFull(t *testing.T) {
	long.Test(t, "writes 2 GB")
	if long.RaceEnabled {
		t.Skip("TestCacheStaysFull runs the same code with less data")
	}
	testCacheStaysFull(t, 512<<20, "256mb")
}

// TestMaxDiskWithoutEviction checks that without eviction, writes are refused only when data fills most of maxdisk. INFO and script
// errors name the cause, queues can still be drained, and deletions make room again.
func TestMaxDiskWithoutEviction(t *testing.T) {
	long.Costly(t, "fills maxdisk several times")
	t.Parallel()
	const maxdisk = 24 << 20
	const keys = maxdisk / diskValue
	c := startWithMaxDisk(t, maxdisk).dial()
	c.Must("RPUSH jobs 1 2 3 4 5 6 7", ":7\r\n")
	for range 3 {
		if refusal := setRandom(c, 0, keys/2); refusal != "" {
			t.Fatalf("overwriting half of maxdisk: %q", refusal)
		}
	}
	for next := keys / 2; ; next += 32 {
		refusal := setRandom(c, next, next+32)
		if refusal == outOfDisk {
			break
		}
		if refusal != "" || next > 2*keys {
			t.Fatalf("key %d: %q, want %q", next, refusal, outOfDisk)
		}
	}
	if live := liveBytes(c); live < maxdisk*2/3 {
		t.Errorf("writes are refused at %d bytes of data, want at least two thirds of %d", live, maxdisk)
	}
	c.Must("CONFIG SET maxdisk 16mb", "+OK\r\n") // so that a smaller log cannot make room
	servertest.Eventually(t, "the disk is full", func() bool { return setRandom(c, 0, 1) == outOfDisk && infoOf(c, "larder_disk_full") == 1 })
	if info := c.Do("INFO", "persistence"); !strings.Contains(info, "larder_writes_refused_cause:maxdisk\r\n") {
		t.Errorf("INFO is %q, want maxdisk as the cause of the refusals", info)
	}
	for _, script := range []string{"", "#!lua\n"} {
		if reply := c.Do("EVAL", script+"return redis.call('SET', 'a', 1)", "0"); !strings.Contains(reply, "'maxdisk'") {
			t.Errorf("a script gets %q, want an error that names maxdisk", reply)
		}
	}
	wantDrainable(t, c, outOfDisk)
	del := []string{"DEL"}
	for i := range keys * 2 / 3 {
		del = append(del, fmt.Sprint("k:", i))
	}
	c.Do(del...)
	servertest.Eventually(t, "deletions make room", func() bool { return setRandom(c, 0, 1) == "" })
}

// TestLoweredMaxDiskShrinksTheLog checks that setting maxdisk at run time shrinks a log that already has large segments, without
// evicting keys.
func TestLoweredMaxDiskShrinksTheLog(t *testing.T) {
	t.Parallel()
	c := start(t, "log-segment-size 16mb", "appendfsync everysec", "maxmemory-policy allkeys-lru").dial()
	const keys = 1000
	setRandom(c, 0, keys)
	c.Must("CONFIG SET maxdisk 12mb", "+OK\r\n")
	servertest.Eventually(t, "the log shrinks", func() bool { return infoOf(c, "log_bytes_on_disk") <= 3<<20 })
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", keys))
}

// TestOpenViewDoesNotEmptyTheCache checks that a cache at maxdisk does not evict most of its data while an open view, like that of a
// backup, keeps evicted keys on disk.
func TestOpenViewDoesNotEmptyTheCache(t *testing.T) {
	long.Costly(t, "fills maxdisk twice")
	t.Parallel()
	const maxdisk = 16 << 20
	const keys = maxdisk / diskValue
	ts := startWithMaxDisk(t, maxdisk, "maxmemory-policy allkeys-lru")
	c := ts.dial()
	setRandom(c, 0, keys*2/3)
	c.Must("SAVE", "+OK\r\n")
	view, err := ts.host.Node.Sole().Engine.Store().View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if refusal := setRandom(c, keys*2/3, 2*keys); refusal != "" {
		t.Fatal(refusal)
	}
	if live := liveBytes(c); live < maxdisk/3 {
		t.Errorf("%d bytes of data are left, want at least a third of %d", live, maxdisk)
	}
	if err := view.Close(); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the files are within maxdisk", func() bool { return bytesOnDisk(c) <= maxdisk })
}

// TestSpaceReturnsAfterDeletions checks that the store shrinks automatically after most keys are deleted.
func TestSpaceReturnsAfterDeletions(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	c := start(t, "appendfsync everysec").dial()
	const keys = 5000
	setRandom(c, 0, keys)
	c.Must("SAVE", "+OK\r\n")
	del := []string{"DEL"}
	for i := range keys - 100 {
		del = append(del, fmt.Sprint("k:", i))
	}
	c.Do(del...)
	servertest.Eventually(t, "the store shrinks", func() bool { return infoOf(c, "store_bytes_on_disk") < 2<<20 })
}

// TestCompact checks that COMPACT reclaims the space of overwritten values in the store and the log, and keeps all keys.
func TestCompact(t *testing.T) {
	t.Parallel()
	c := start(t, "appendfsync everysec", "log-segment-size 2mb").dial()
	const keys = 800 // too few for an automatic compaction
	for range 3 {
		setRandom(c, 0, keys)
		c.Must("SAVE", "+OK\r\n")
	}
	c.Must("COMPACT", "+Background compaction started\r\n")
	servertest.Eventually(t, "the compaction ends", func() bool { return infoOf(c, "larder_compact_in_progress") == 0 })
	if size := infoOf(c, "log_bytes_on_disk"); size > 3<<20 {
		t.Errorf("the log has %d bytes, want at most one segment and 1 MiB", size)
	}
	servertest.Eventually(t, "the store shrinks", func() bool { return infoOf(c, "store_bytes_on_disk") < keys*diskValue*5/4 })
	c.Must("DBSIZE", fmt.Sprintf(":%d\r\n", keys))
}

// TestSaveWaitsForAutomaticCheckpoints checks that SAVE succeeds while automatic checkpoints run, and returns only when a checkpoint
// includes all earlier writes.
func TestSaveWaitsForAutomaticCheckpoints(t *testing.T) {
	t.Parallel()
	ts := start(t, "appendfsync everysec")
	c := ts.dial()
	stop, done := make(chan struct{}), make(chan error)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if err := ts.host.Node.Checkpoint(); err != nil {
				<-stop
				done <- err
				return
			}
		}
	}()
	defer func() {
		close(stop)
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	for i := range 10 {
		setRandom(c, 50*i, 50*i+50)
		applied := infoOf(c, "raft_applied_index")
		c.Must("SAVE", "+OK\r\n")
		if saved := infoOf(c, "larder_checkpoint_index"); saved < applied {
			t.Fatalf("SAVE returned with a checkpoint at index %d, want at least %d", saved, applied)
		}
	}
}

// TestBlockCacheShare checks that setting the directive overflow to no shrinks the block cache in favor of the keys in memory, and that
// setting it to yes restores the block cache.
func TestBlockCacheShare(t *testing.T) {
	t.Parallel()
	c := start(t, "maxmemory 512mb").dial()
	total := func() int64 { return infoOf(c, "larder_front_budget") + infoOf(c, "larder_cache_budget") }
	before, cache := total(), infoOf(c, "larder_cache_budget")
	c.Must("CONFIG SET overflow no", "+OK\r\n")
	if got := infoOf(c, "larder_cache_budget"); got > 4<<20 || total() != before {
		t.Errorf("overflow no: the block cache has %d of %d bytes, want at most 4 MiB of %d", got, total(), before)
	}
	c.Must("CONFIG SET overflow yes", "+OK\r\n")
	if got := infoOf(c, "larder_cache_budget"); got != cache || total() != before {
		t.Errorf("overflow yes: the block cache has %d of %d bytes, want %d of %d", got, total(), cache, before)
	}
}

// TestBlockCacheGrowsUnderIterations checks that the block cache's budget grows while Pebble's iterators miss it on a node with a search
// index. Plain cold reads do not use that cache.
func TestBlockCacheGrowsUnderIterations(t *testing.T) {
	long.Test(t, "reads for several seconds")
	const keys = 150_000
	c := start(t, "maxmemory 32mb", "appendfsync everysec").dial()
	before := infoOf(c, "larder_cache_budget")
	c.Do("FT.CREATE", "index", "PREFIX", "1", "document:", "SCHEMA", "name", "TAG")
	for from := 0; from < keys; from += 100 {
		var b strings.Builder
		for i := from; i < from+100; i++ {
			value := make([]byte, 400)
			_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(value) // it never fails
			b.WriteString(servertest.Encode("SET", fmt.Sprint("k:", i), string(value)))
		}
		c.Send(b.String())
		for range 100 {
			c.Want("+OK\r\n")
		}
	}
	cursor := "0"
	servertest.Eventually(t, "the block cache grows", func() bool {
		for range 10 {
			cursor = strings.Split(c.Do("SCAN", cursor, "MATCH", "none*", "COUNT", "1000"), "\r\n")[2]
		}
		return infoOf(c, "larder_cache_budget") > before
	})
}

// TestDiskTierInInfo checks that INFO reports plausible hit ratios, cold reads, live and garbage bytes and write amplification for data
// larger than memory.
func TestDiskTierInInfo(t *testing.T) {
	long.Costly(t, "writes more than fits in memory")
	t.Parallel()
	c := start(t, "maxmemory 16mb", "appendfsync everysec").dial()
	const keys = 6000
	setRandom(c, 0, keys)
	c.Must("SAVE", "+OK\r\n")
	servertest.Eventually(t, "most keys are cold", func() bool { return infoOf(c, "front_entries") < keys/2 })
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	for i := range keys / 10 {
		c.Do("GET", fmt.Sprint("k:", 10*i))
	}
	fields := infoFields(c.Do("INFO", "everything"))
	for name, bounds := range map[string][2]float64{
		"key_accesses": {keys / 10, keys / 10}, "memory_hit_ratio": {0, 0.7}, "cold_key_reads": {keys / 40, keys / 5}, "cold_read_p99_usec": {1, 1e9},
		"cold_lookups": {keys / 40, 2 * keys}, "cold_lookup_file_reads": {keys / 40, 10 * keys}, "table_index_bytes": {1, keys * 10}, "table_index_missing_bytes": {0, 0},
		"store_live_bytes": {keys * diskValue, keys * diskValue * 1.1}, "store_garbage_bytes": {0, keys * diskValue / 10}, "store_write_amplification": {1, 2},
	} {
		if got, err := strconv.ParseFloat(fields[name], 64); err != nil || got < bounds[0] || got > bounds[1] {
			t.Errorf("%s is %q, want %v to %v", name, fields[name], bounds[0], bounds[1])
		}
	}
	c.Must("SET new 1", "+OK\r\n") // dirty, so it stays in memory
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	c.Do("GET", "new")
	if ratio := infoFields(c.Do("INFO", "everything"))["memory_hit_ratio"]; ratio != "1.0000" {
		t.Errorf("memory_hit_ratio is %s after a read from memory, want 1.0000", ratio)
	}
}

// clusterWriter sets keys in a cluster, and follows redirections.
type clusterWriter struct {
	t       *testing.T
	clients []*servertest.Client
	random  *rand.ChaCha8
}

func newClusterWriter(t *testing.T, nodes []*testServer) *clusterWriter {
	w := &clusterWriter{t: t, random: rand.NewChaCha8([32]byte{})}
	for _, ts := range nodes {
		w.clients = append(w.clients, ts.dial())
	}
	return w
}

func (w *clusterWriter) set(key string, size int) {
	value := make([]byte, size)
	_, _ = w.random.Read(value) // it never fails
	servertest.Eventually(w.t, "a leader accepts the write", func() bool {
		return slices.ContainsFunc(w.clients, func(c *servertest.Client) bool {
			reply := c.Do("SET", key, string(value))
			if strings.HasPrefix(reply, "-OOM") {
				w.t.Fatalf("%s: %q", key, reply)
			}
			return reply == "+OK\r\n"
		})
	})
}

// TestQuietShardDoesNotPinTheLog checks that an idle shard, which keeps many entries for its followers, does not prevent the shared log
// from being truncated while another shard is busy.
func TestQuietShardDoesNotPinTheLog(t *testing.T) {
	long.Test(t, "writes 100 MB to three nodes")
	nodes := startThree(t, "shards 2", "maxdisk 64mb", "appendfsync everysec")
	w := newClusterWriter(t, nodes)
	for range 60 {
		w.set("a", 50_000)
	}
	for range 2000 {
		w.set("b", 50_000) // in the other shard
	}
	for i, c := range w.clients {
		servertest.Eventually(t, fmt.Sprint("the log of node ", i, " is small"), func() bool { return infoOf(c, "log_bytes_on_disk") < 24<<20 })
	}
}

// TestReplicatedCacheStaysFull checks that a cache with three nodes and three shards at maxdisk rejects no write, and keeps at least
// half of maxdisk as live data.
func TestReplicatedCacheStaysFull(t *testing.T) {
	long.Test(t, "writes 200 MB to three nodes")
	const maxdisk, size = 64 << 20, 20_000
	nodes := startThree(t, "shards 3", fmt.Sprint("maxdisk ", maxdisk), "maxmemory-policy allkeys-lru", "appendfsync everysec")
	w := newClusterWriter(t, nodes)
	minLive, largest := int64(maxdisk), int64(0)
	for i := range long.Or(3*maxdisk, maxdisk*5/4) / size {
		w.set(fmt.Sprint("k:", i), size)
		if i > maxdisk/size && i%100 == 0 {
			minLive = min(minLive, nodes[0].host.Node.Memory().Total*size)
			largest = max(largest, bytesOnDisk(w.clients[i/100%3]))
		}
	}
	t.Logf("live data: at least %d%% of maxdisk; files: at most %d%%", 100*minLive/maxdisk, 100*largest/maxdisk)
	if minLive < maxdisk/2 {
		t.Errorf("live data fell to %d bytes, want at least half of %d", minLive, maxdisk)
	}
	for _, c := range w.clients {
		servertest.Eventually(t, "the files are within maxdisk", func() bool { return bytesOnDisk(c) <= maxdisk })
	}
}

// A value of many pieces is one read from the disk.
func TestMemoryHitRatioCountsCommands(t *testing.T) {
	t.Parallel()
	ts := start(t, "appendfsync everysec")
	c := ts.dial()
	c.Do("SET", "large", strings.Repeat("v", 2<<20))
	ts.makeCold()
	ts.host.Node.Sole().Engine.Keys().PauseSlotFills(true)
	c.Must("SET small v", "+OK\r\n")
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	c.Do("GET", "large")
	for range 19 {
		c.Must("GET small", "$1\r\nv\r\n")
	}
	if ratio := infoFields(c.Do("INFO", "everything"))["memory_hit_ratio"]; ratio != "0.9500" {
		t.Errorf("memory_hit_ratio is %s after one cold read in 20, want 0.9500", ratio)
	}
}
