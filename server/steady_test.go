package server

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// smallValue is the size of the values that setSmall writes.
const smallValue = 150

// setSmall sets the keys prefix:from to prefix:to-1 to incompressible values, with the given options of SET.
func setSmall(c *servertest.Client, prefix string, from, to int, options ...string) {
	c.T.Helper()
	random, value := rand.NewChaCha8([32]byte{byte(from), byte(from >> 8), byte(from >> 16)}), make([]byte, smallValue)
	var b strings.Builder
	for i := from; i < to; i++ {
		_, _ = random.Read(value) // it never fails
		b.WriteString(servertest.Encode(append([]string{"SET", fmt.Sprint(prefix, ":", i), string(value)}, options...)...))
	}
	c.Send(b.String())
	for range to - from {
		c.Want("+OK\r\n")
	}
}

// TestCacheOfSmallValuesStaysFull checks that a cache of small values with long TTLs stays full while its data turns over, and keeps the
// keys that are in use. The test is not parallel: under the race detector and beside other tests, one compaction can take longer than
// writes wait at maxdisk.
func TestCacheOfSmallValuesStaysFull(t *testing.T) {
	long.Test(t, "measures a cache whose contents depend on the timing of compactions")
	const maxdisk, batch, hot = 20 << 20, 500, 50
	const written = 3 * maxdisk / 2 / smallValue / batch * batch
	c := startWithMaxDisk(t, maxdisk, "maxmemory-policy allkeys-lru", "maxmemory 16mb").dial()
	setSmall(c, "hot", 0, hot)
	fewest := int64(written)
	for next := 0; next < written; next += batch {
		setSmall(c, "k", next, next+batch, "EX", "100000")
		for i := range hot {
			c.Do("GET", fmt.Sprint("hot:", i))
		}
		if next*smallValue > maxdisk {
			fewest = min(fewest, integerOf(c.Do("DBSIZE")))
		}
	}
	if fewest*smallValue < maxdisk/3 {
		t.Errorf("the values fell to %d bytes, want at least a third of %d", fewest*smallValue, maxdisk)
	}
	newest := int(fewest / 8)
	if got := countPresent(c, "k", written-newest, written); got < newest*9/10 {
		t.Errorf("only %d of the newest %d keys are left", got, newest)
	}
	if got := countPresent(c, "hot", 0, hot); got < hot*9/10 {
		t.Errorf("only %d of %d hot keys are left", got, hot)
	}
	servertest.Eventually(t, "the files are within maxdisk", func() bool { return bytesOnDisk(c) <= maxdisk })
}

// TestDelayedWritesAreReported checks that writes that are delayed at maxdisk appear in INFO and LATENCY LATEST.
func TestDelayedWritesAreReported(t *testing.T) {
	t.Parallel()
	c := startWithMaxDisk(t, 64<<20, "maxmemory-policy allkeys-lru", "latency-monitor-threshold 1").dial()
	if infoOf(c, "larder_delayed_writes") != 0 || !strings.Contains(c.Do("INFO", "stats"), "larder_write_pressure_cause:none") {
		t.Fatal("a new server reports delays")
	}
	servertest.Eventually(t, "writes are delayed", func() bool {
		c.Must("CONFIG SET maxdisk 64mb", "+OK\r\n")
		setRandom(c, 0, 3000)
		before := infoOf(c, "evicted_keys")
		c.Must("CONFIG SET maxdisk 8mb", "+OK\r\n")
		servertest.Eventually(t, "keys are evicted", func() bool {
			setRandom(c, 0, 32)
			return infoOf(c, "evicted_keys") > before
		})
		events := c.Do("LATENCY", "LATEST")
		named := strings.Contains(events, "write-delay") && strings.Contains(events, "write-admission")
		return infoOf(c, "larder_delayed_writes") > 0 && infoOf(c, "larder_write_delay_usec") > 0 && named
	})
}
