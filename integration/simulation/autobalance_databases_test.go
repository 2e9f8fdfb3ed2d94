package simulation

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// incrementIn sends 200 increments per second to each of some databases, through the first three nodes. It fails the test if one
// gets an error, or is not applied exactly once.
func (r *region) incrementIn(databases ...int) (stop func()) {
	const batch = 100
	done := make(chan struct{})
	var clients sync.WaitGroup
	for _, db := range databases {
		c, count := r.newClient(db), 0
		c.node = db % 3
		clients.Go(func() {
			defer c.close()
			every(500*time.Millisecond, done, func() {
				replies, errs := c.pipeline(slices.Repeat([][]string{{"INCR", "count"}}, batch)...)
				count += batch
				if err := errors.Join(errs...); err != nil || flatten(replies[batch-1]) != strconv.Itoa(count) {
					r.t.Errorf("database %d: got %s and %.200v, want %d", db, flatten(replies[batch-1]), err, count)
				}
			})
		})
	}
	return func() {
		close(done)
		clients.Wait()
	}
}

// TestAutoBalanceMovesBusyDatabases grows from three nodes to six, and shrinks again.
func TestAutoBalanceMovesBusyDatabases(t *testing.T) {
	long.Test(t, "sends requests for several simulated minutes")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 6, 1, "--auto-balance", "yes", "--auto-balance-after", "5")
		all := r.Members
		r.Members, r.reshards = all[:3], true
		r.start()
		r.Members = all
		defer r.incrementIn(0, 1, 2)()
		each(all[3:], (*Node).Start)
		time.Sleep(40 * time.Second)
		if s := r.status(); len(s.Groups) != 2 || !strings.Contains(fmt.Sprint(s.Balance.Advice), "auto-balance on --databases") {
			t.Fatalf("without consent, there are %d shards, and the advice %q", len(s.Groups)-1, s.Balance.Advice)
		}

		r.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: "on", Databases: true}, nil)
		time.Sleep(150 * time.Second)
		rested := r.awaitBalance()
		time.Sleep(time.Minute)
		report := r.status()
		if report.Epoch != rested.Epoch || len(report.Groups) != 4 {
			t.Errorf("%d shards, and the epoch has gone from %d to %d under a steady load", len(report.Groups)-1, rested.Epoch, report.Epoch)
		}
		for _, n := range report.Nodes {
			if n.Share.Load < 0.75/6 || n.Share.Load > 1.25/6 {
				t.Errorf("node %s has %.2f of the load, want a sixth", n.Client, n.Share.Load)
			}
		}

		r.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: "off"}, nil)
		var leaving admin.DrainRequest
		for _, n := range all[3:] {
			leaving.Nodes = append(leaving.Nodes, n.addr(clientPort))
		}
		r.call(http.MethodPost, "/v1/drain", leaving, nil)
		report = r.awaitBalance()
		holds := func(n status.NodeReport) bool { return n.State == metadata.NodeDraining && n.Replicas > 0 }
		if len(report.Groups) != 2 || slices.ContainsFunc(report.Nodes, holds) {
			t.Errorf("after the drain, there are %d shards on the nodes %+v", len(report.Groups)-1, report.Nodes)
		}
	})
}

func TestRequestsTieDatabasesTogether(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--databases", "32")
		r.start()
		for i, commands := range [][]string{
			{"SELECT 1", "SET a 1", "MOVE a 2"},
			{"SELECT 3", "SET a 1", "COPY a a DB 4"},
			{"SELECT 20", "SWAPDB 5 6"},
			{"SELECT 7", "MULTI", "GET a", "SELECT 8", "SET a 1", "EXEC"},
			{"SELECT 9", "EVAL redis.call('select',10)return(redis.call('set','a',1)) 0"},
			{"SELECT 11", "EVAL return(redis.call('move','a',12)) 0"},
			// These use one database at a time.
			{"SELECT 21", "SET a 1", "COPY a b", "SELECT 22", "SET a 1", "FLUSHALL"},
			{"SELECT 23", "MULTI", "SELECT 24", "SET a 1", "EXEC"},
			{"SELECT 25", "MULTI", "MOVE a 26", "DISCARD"},
		} {
			r.Members[i%3].session(t)(commands...)
		}
		time.Sleep(5 * time.Second)
		r.kill()
		r.start()
		r.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: "on", Databases: true}, nil)
		var want []metadata.DatabaseSet
		for db := 1; db < 12; db += 2 {
			want = append(want, keyspace.DatabasesOf(db, db+1))
		}
		if got := r.awaitBalance().Balance.Together; !slices.Equal(got, want) {
			t.Errorf("the groups are %v, want %v", got, want)
		}
	})
}

// A second shard would break a transaction with FLUSHALL, so an operator's move would be refused too.
func TestAutoBalanceChecksTheTraffic(t *testing.T) {
	long.Test(t, "sends requests for a simulated minute")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--auto-balance-after", "5")
		r.start()
		r.call(http.MethodPost, "/v1/auto-balance", admin.AutoBalanceRequest{Mode: "on", Databases: true}, nil)
		send := r.Members[0].session(t)
		writes := slices.Repeat([]string{"SET a 1"}, 100)
		for range 120 {
			send(slices.Concat([]string{"SELECT 1"}, writes, []string{"SELECT 2"}, writes)...)
			wantText(t, "the transaction", send("MULTI", "FLUSHALL", "EXEC"), "OK")
			time.Sleep(500 * time.Millisecond)
		}
		var events []control.Event
		r.call(http.MethodGet, "/v1/events", nil, &events)
		if !slices.ContainsFunc(events, func(e control.Event) bool { return e.Kind == "balance" && strings.Contains(e.Details, "FLUSHALL") }) {
			t.Errorf("no event gives the reason: %+v", events)
		}
	})
}
