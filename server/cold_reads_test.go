package server

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// coldServer has several times more data than memory, and a disk whose reads can be stalled.
type coldServer struct {
	*testServer
	disk sync.RWMutex // while locked, reads of the store block
	keys *keyspace.Keyspace
}

const coldServerKeys = 8000

func coldValue(key string) string { return key + strings.Repeat("v", 3000) }

func startColdServer(t *testing.T) *coldServer {
	cs, dir := &coldServer{}, t.TempDir()
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--port", "0", "--unixsocket", filepath.Join(dir, "s"),
		"--maxmemory", "8mb", "--log-segment-size", "4mb", "--appendfsync", "no"}})
	if err != nil {
		t.Fatal(err)
	}
	files := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt {
			cs.disk.RLock()
			defer cs.disk.RUnlock()
		}
		return nil
	}))
	srv, err := StartWith(context.Background(), c, slog.New(slog.DiscardHandler), Options{OneOfMany: true, Files: files})
	if err != nil {
		t.Fatal(err)
	}
	cs.testServer = &testServer{Server: srv, t: t, path: c.Load().UnixSocket}
	t.Cleanup(func() { cs.end(false) })
	cs.keys = srv.host.Node.Local()[0].Engine.Keys()
	client := cs.dial()
	for from := 0; from < coldServerKeys; from += 200 {
		strs, fields := []string{"MSET"}, []string{"HSET", "hash"}
		for i := from; i < from+200; i++ {
			key := fmt.Sprint("k", i)
			strs, fields = append(strs, key, coldValue(key)), append(fields, key, coldValue(key))
		}
		client.Do(strs...)
		client.Do(fields...)
	}
	client.Must("SAVE", "+OK\r\n")
	cs.keys.Measure()
	servertest.Eventually(t, "most keys are cold", func() bool { return cs.keys.Used() < 16<<20 })
	return cs
}

// coldKeys returns n keys that are not in memory.
func (cs *coldServer) coldKeys(n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprint("k", i); cs.keys.InMemory([]keyspace.Key{{Key: []byte(key)}}) == 0 {
			keys = append(keys, key)
		}
	}
	return keys
}

// TestColdReadsOverlap checks that with a stalled disk, the loads of all cold keys of a pipeline, MGET, script or transaction start
// concurrently, and other clients are still served. Replies must stay in order.
func TestColdReadsOverlap(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	cs := startColdServer(t)
	c, other := cs.dial(), cs.dial()
	other.Must("SELECT 1", "+OK\r\n")
	for _, key := range cs.coldKeys(40) { // lets the server learn the size of records
		c.Must("GET "+key, servertest.Bulk(coldValue(key)))
	}
	const n = 50
	each := func(format string) func(keys []string) []string {
		return func(keys []string) (commands []string) {
			for _, key := range keys {
				commands = append(commands, fmt.Sprintf(format, key))
			}
			return commands
		}
	}
	for name, commands := range map[string]func(keys []string) []string{
		"pipeline":            each("GET %s"),
		"pipeline of scripts": each("EVAL_RO return(redis.call('GET',KEYS[1])) 1 %s"),
		"MGET":                func(keys []string) []string { return []string{"MGET " + strings.Join(keys, " ")} },
		"script": func(keys []string) []string {
			return []string{fmt.Sprint("EVAL_RO return(redis.call('MGET',unpack(KEYS))) ", n, " ", strings.Join(keys, " "))}
		},
		"transaction": func(keys []string) []string {
			return append(append([]string{"MULTI"}, each("GET %s")(keys)...), "EXEC")
		},
	} {
		keys := cs.coldKeys(n)
		list, before, logged := commands(keys), cs.keys.Stats().Misses, cs.host.Node.Local()[0].Engine.AppliedIndex()
		func() {
			cs.disk.Lock()
			defer cs.disk.Unlock()
			c.Send(servertest.Pipeline(strings.Join(list, "\n")))
			servertest.Eventually(t, name+": all fills have started", func() bool { return cs.keys.Stats().Misses >= before+n })
			other.Must("GET a", "$-1\r\n")
		}()
		var got, want strings.Builder
		for range list {
			got.WriteString(c.Reply())
		}
		for _, key := range keys {
			want.WriteString(servertest.Bulk(coldValue(key)))
		}
		if !strings.HasSuffix(got.String(), want.String()) {
			t.Errorf("%s: got %d bytes %.200q", name, got.Len(), got.String())
		}
		if now := cs.host.Node.Local()[0].Engine.AppliedIndex(); now != logged {
			t.Errorf("%s: reads took %d log entries", name, now-logged)
		}
	}

	t.Run("leaves", func(t *testing.T) {
		c.T = t
		c.Must("HLEN hash", fmt.Sprintf(":%d\r\n", coldServerKeys))
		keys := cs.coldKeys(500)
		c.Send(servertest.Pipeline(strings.Join(each("HGET hash %s")(keys), "\n")))
		for _, key := range keys {
			c.Want(servertest.Bulk(coldValue(key)))
		}
	})

	t.Run("order with writes and SELECT", func(t *testing.T) {
		c.T = t
		k := cs.coldKeys(3)
		c.Send(servertest.Pipeline(fmt.Sprintf("GET %[1]s\nSET %[2]s new\nGET %[2]s\nSELECT 1\nGET %[3]s\nSELECT 0\nGET %[3]s", k[0], k[1], k[2])) + "*x\r\n")
		wantReplies(c, servertest.Bulk(coldValue(k[0])), "+OK\r\n", servertest.Bulk("new"), "+OK\r\n", "$-1\r\n", "+OK\r\n", servertest.Bulk(coldValue(k[2])),
			"-ERR Protocol error: invalid multibulk length\r\n")
	})
}
