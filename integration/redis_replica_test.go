package integration

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// redisReplica is a Larder server that receives random writes, and a redis-server that replicates it.
type redisReplica struct {
	t        *testing.T
	from, to *respConn
	workload *writeWorkload
	consumer int
}

func newRedisReplica(t *testing.T, larder, redis *nodes.Server, seed uint64) *redisReplica {
	f := &redisReplica{t: t, from: connect(t, larder), to: connect(t, redis)}
	f.workload = &writeWorkload{t: t, conn: connect(t, larder), anyDBConn: connect(t, larder), g: newGenerator(seed)}
	return f
}

// startReplication makes the redis-server a replica of larder.
func (f *redisReplica) startReplication(larder *nodes.Server) {
	f.t.Helper()
	f.to.want(f.t, "+OK\r\n", "REPLICAOF", "127.0.0.1", strconv.Itoa(larder.Port))
}

// write runs random writes, and writes that are easy to replicate incorrectly.
func (f *redisReplica) write(rounds int) {
	f.t.Helper()
	for range rounds {
		f.workload.run(5)
		f.consumer++
		consumer := fmt.Sprint("consumer", f.consumer%3)
		for _, args := range [][]string{
			{"XADD", "events", "MAXLEN", "~", "300", "*", "n", strconv.Itoa(f.consumer)},
			{"XREADGROUP", "GROUP", "readers", consumer, "COUNT", "3", "STREAMS", "events", ">"},
			{"XAUTOCLAIM", "events", "readers", consumer, "20", "-", "COUNT", "2"},
			{"SADD", "drawn", consumer, strconv.Itoa(f.consumer), strconv.Itoa(-f.consumer)},
			{"SPOP", "drawn", strconv.Itoa(f.consumer % 4)},
			{"EVAL", "redis.call('SET', KEYS[1], redis.call('TIME')[2]) return redis.call('SPOP', KEYS[2])", "2", "time", "drawn"},
			{"HSET", "timed", "a", consumer, "b", "1", "c", "2"},
			{"HPEXPIRE", "timed", strconv.Itoa(f.consumer % 50), "FIELDS", "2", "a", "b"},
			{"HSETNX", "timed", "a", "again"},
			{"SET", "short", "1", "PX", strconv.Itoa(1 + f.consumer%30)},
			{"SET", "short", "2", "NX"},
		} {
			f.from.do(f.t, args...)
		}
	}
}

// awaitSameData waits until both servers have the same data.
func (f *redisReplica) awaitSameData() {
	f.t.Helper()
	for end := time.Now().Add(waitTimeout); digestOf(f.t, f.to) != digestOf(f.t, f.from); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			reportDifferences(f.t, f.from, f.to)
		}
	}
	for _, query := range [][]string{{"XINFO", "GROUPS", "events"}, {"XPENDING", "events", "readers"}, {"FUNCTION", "LIST", "WITHCODE"}} {
		f.to.want(f.t, f.from.do(f.t, query...), query...)
	}
}

// replicationInfo returns a field of INFO replication.
func replicationInfo(t *testing.T, w *respConn, field string) string {
	t.Helper()
	_, value, _ := strings.Cut(w.do(t, "INFO", "replication"), "\r\n"+field+":")
	value, _, _ = strings.Cut(value, "\r\n")
	return value
}

// A redis-server replica stays identical to Larder under random writes and repeated disconnections.
func TestRedisReplicaFollowsLarder(t *testing.T) {
	long.Test(t, "waits for redis-server's reconnection delay")
	t.Parallel()
	larder, redis := startLarder(t), nodes.StartRedis(t)
	seed := newSeed(t)
	fillAllTypes(t, larder, seed, long.Or(largeCollectionSize, 5000))
	f := newRedisReplica(t, larder, redis, seed+1)
	f.from.want(t, "+OK\r\n", "XGROUP", "CREATE", "events", "readers", "0", "MKSTREAM")
	f.write(50)
	f.startReplication(larder)
	eventually(t, "the link is up", func() bool {
		f.write(2)
		return replicationInfo(t, f.to, "master_link_status") == "up"
	})
	for range 3 {
		f.write(50)
		f.awaitSameData()
		f.to.do(t, "CLIENT", "KILL", "TYPE", "master")
	}
	f.from.want(t, "+OK\r\n", "FUNCTION", "FLUSH")
	f.from.want(t, "+OK\r\n", "SWAPDB", "0", "3")
	f.write(20)
	f.awaitSameData()
	if out := larder.Output(); strings.Count(out, "a Redis replica has connected") != 1 {
		t.Errorf("a reconnection caused a full resynchronization: %s", out)
	}
	f.from.want(t, "+OK\r\n", "FLUSHALL")
	f.from.want(t, "+OK\r\n", "XGROUP", "CREATE", "events", "readers", "0", "MKSTREAM")
	f.write(20)
	f.awaitSameData()

	larder.Kill()
	larder.Start()
	f.from = connect(t, larder)
	f.workload.conn, f.workload.anyDBConn = connect(t, larder), connect(t, larder)
	f.write(20)
	eventually(t, "the replica has reconnected", func() bool { return replicationInfo(t, f.to, "master_link_status") == "up" })
	f.write(20)
	f.awaitSameData()
	f.to.want(t, "+OK\r\n", "REPLICAOF", "NO", "ONE")
	f.to.want(t, "+OK\r\n", "SET", "back", "home")
	if out := redis.Output(); strings.Contains(out, "CRITICAL") {
		t.Errorf("redis-server could not apply a replicated command: %s", out)
	}
}

// INFO, ROLE and CLIENT LIST show a Redis replica as Redis does.
func TestRedisReplicasAreListed(t *testing.T) {
	t.Parallel()
	larder, redis := startLarder(t), nodes.StartRedis(t)
	from, to := connect(t, larder), connect(t, redis)
	from.want(t, "+OK\r\n", "SET", "k", "v")
	to.want(t, "+OK\r\n", "REPLICAOF", "127.0.0.1", strconv.Itoa(larder.Port))
	eventually(t, "the replica is online", func() bool { return strings.Contains(replicationInfo(t, from, "slave0"), "state=online") })
	from.want(t, "+OK\r\n", "SET", "k", "w")
	eventually(t, "the replica has caught up", func() bool {
		offset := replicationInfo(t, from, "master_repl_offset")
		return replicationInfo(t, from, "slave0") == fmt.Sprintf("ip=127.0.0.1,port=%d,state=online,offset=%s,lag=0", redis.Port, offset) &&
			replicationInfo(t, to, "slave_repl_offset") == offset
	})
	if id := replicationInfo(t, from, "master_replid"); id != replicationInfo(t, to, "master_replid") || replicationInfo(t, from, "connected_slaves") != "1" {
		t.Errorf("INFO replication is %s, want one replica with the same replication ID", from.do(t, "INFO", "replication"))
	}
	if role := from.do(t, "ROLE"); !strings.Contains(role, "*3\r\n"+bulk("127.0.0.1")+bulk(strconv.Itoa(redis.Port))) {
		t.Errorf("ROLE returned %q, want it to list the replica", role)
	}
	if list := from.do(t, "CLIENT", "LIST"); !strings.Contains(list, " flags=S ") {
		t.Errorf("CLIENT LIST returned %s, want a client with the flag S", list)
	}
	from.want(t, ":0\r\n", "WAIT", "0", "10") // counts only Larder's own replicas
	redis.Kill()
	eventually(t, "the replica is disconnected", func() bool { return replicationInfo(t, from, "connected_slaves") == "0" })
}

// A replica that does not read is disconnected, and does not block writes.
func TestStalledRedisReplicaIsDisconnected(t *testing.T) {
	t.Parallel()
	larder := startLarder(t, "--client-output-buffer-limit", "replica 4mb 0 0")
	from, stalled := connect(t, larder), connect(t, larder)
	stalled.want(t, "+OK\r\n", "REPLCONF", "listening-port", "1", "capa", "eof")
	stalled.enqueue("PSYNC", "?", "-1")
	if err := stalled.flush(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the full synchronization has started", func() bool { return replicationInfo(t, from, "connected_slaves") == "1" })
	value := strings.Repeat("v", 1<<20)
	for i := range 8 {
		from.want(t, "+OK\r\n", "SET", fmt.Sprint(i), value)
	}
	eventually(t, "the replica is disconnected", func() bool { return replicationInfo(t, from, "connected_slaves") == "0" })
	larder.AwaitOutput(t, "too far behind")
}

// larder import can follow another Larder server, like a redis-server.
func TestImportFromLarder(t *testing.T) {
	t.Parallel()
	old, larder := startLarder(t), startLarder(t)
	from, to := connect(t, old), connect(t, larder)
	from.want(t, "$3\r\n1-1\r\n", "XADD", "stream", "1-1", "f", "v")
	p := startLiveImport(t, old, larder)
	p.AwaitOutput(t, "following")
	from.want(t, ":1\r\n", "INCR", "counter")
	eventually(t, "both servers have the same digest", func() bool { return digestOf(t, to) == digestOf(t, from) })
	to.want(t, bulk("1"), "GET", "counter")
}
