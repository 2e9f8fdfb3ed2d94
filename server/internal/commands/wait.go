package commands

import (
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

var waitDescriptors = []session.Descriptor{
	{Name: "WAIT", Arity: 3, Flags: command.NoScript, Traits: command.WaitsForReplicas, Group: "generic", Since: "3.0.0", Extra: "connection",
		Summary: "Waits until this connection's writes have reached a number of replicas, and returns how many have them.", Tips: []string{"request_policy:all_shards", "response_policy:agg_min"},
		Run: waitReplicas},
	{Name: "WAITAOF", Arity: 4, Flags: command.NoScript, Traits: command.WaitsForReplicas, Group: "generic", Since: "7.2.0", Extra: "connection",
		Summary: "Waits until this connection's writes are synced to disk locally and on a number of replicas, and returns both counts.", Tips: []string{"request_policy:all_shards", "response_policy:agg_min"},
		Run: waitAOF},
}

// parseWaitDeadline converts the timeout of WAIT or WAITAOF into a deadline, which is zero for no timeout. If the
// argument is invalid, it writes an error and returns false.
func parseWaitDeadline(arg []byte, w *resp.Writer) (until time.Time, ok bool) {
	n, ok := value.ParseInt(arg)
	switch {
	case !ok:
		w.Error("ERR timeout is not an integer or out of range")
	case n < 0:
		w.Error("ERR timeout is negative")
		ok = false
	case n > maxTimeoutMillis:
		w.Error("ERR timeout is out of range")
		ok = false
	case n > 0:
		until = time.Now().Add(time.Duration(n) * time.Millisecond)
	}
	return until, ok
}

const (
	waitAtReplica    = "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to be writable (which is not the default) writes to replicas are just local and are not propagated."
	waitAOFAtReplica = "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and are not propagated."
)

// waitReplicas implements WAIT. It counts only followers: the leader always has the writes, and a majority had them
// when they were acknowledged.
func waitReplicas(c session.Client, args [][]byte, w *resp.Writer) {
	writes, ok := c.Writes()
	if !ok {
		w.Error(waitAtReplica)
		return
	}
	replicas, ok := value.ParseInt(args[1])
	if !ok {
		w.Error(reply.NotInteger)
		return
	}
	until, ok := parseWaitDeadline(args[2], w)
	if !ok {
		return
	}
	c.Await(w, writes, &session.Acknowledgement{Replicas: replicas, Answer: func(w *resp.Writer, _, replicas int64) { w.Int(replicas) }}, until)
}

func waitAOF(c session.Client, args [][]byte, w *resp.Writer) {
	local, ok := value.ParseInt(args[1])
	replicas, replicasOK := value.ParseInt(args[2])
	switch {
	case !ok:
		w.Error(reply.NotInteger)
		return
	case local < 0 || local > 1:
		w.Error("ERR value is out of range, value must between 0 and 1")
		return
	case !replicasOK:
		w.Error(reply.NotInteger)
		return
	case replicas < 0:
		w.Error("ERR value is out of range, must be positive")
		return
	}
	until, ok := parseWaitDeadline(args[3], w)
	if !ok {
		return
	}
	writes, ok := c.Writes()
	if !ok {
		w.Error(waitAOFAtReplica)
		return
	}
	c.Await(w, writes, &session.Acknowledgement{Replicas: replicas, Synced: true, Local: local == 1,
		Answer: func(w *resp.Writer, local, replicas int64) {
			w.Array(2)
			w.Int(local)
			w.Int(replicas)
		}}, until)
}
