package session

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/raftfsm/reads"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session/internal/readplan"
)

// followerFixture is a follower with one session, which reads linearizably, and a client of its leader.
type followerFixture struct {
	follower       *testServer
	reader, writer *servertest.Client
}

// startFollower starts two nodes. They share a cluster port on different addresses, because they have no client ports through which
// they could find each other.
func startFollower(t *testing.T) followerFixture {
	port := servertest.FreePort(t)
	common := fmt.Sprintf("port %d\ncluster-port %d\nadmin-port -1\ncluster-secret s\ncluster-enabled yes\nshards 1\nio-threads 1\n"+
		"leader-balancing no\nfollower-leases yes\nlinearizable-replica-reads yes", port, servertest.FreePort(t))
	leader := start(t, common, "bind 127.0.0.1")
	follower := start(t, common, "bind 127.0.0.2", "cluster-announce-ip 127.0.0.2", "cluster-expect 2", fmt.Sprint("cluster-join 127.0.0.1:", port))
	f := followerFixture{follower, follower.dial(), leader.dial()}
	f.writer.Must("SET k v", "+OK\r\n")
	f.reader.Do("GET", "k") // creates the session
	return f
}

// whileAdmitted calls test on the follower's loop, right after a lease has admitted the request GET k.
func (f followerFixture) whileAdmitted(t *testing.T, test func(s *session, r *request, ls *loopShard)) {
	t.Helper()
	onLoop(f.follower, func(s *session) { s.readOnly = true })
	servertest.Eventually(t, "the follower admits a read", func() (admitted bool) {
		if f.reader.Do("GET", "k") != servertest.Bulk("v") {
			return false
		}
		onLoop(f.follower, func(s *session) {
			defer s.loop.endRead()
			ls := s.loop.shardState(s.host.Node.Local()[0])
			r := &request{call: call{caller: s.caller(), session: s, entry: s.host.Table.Find([]byte("GET")), silent: true}, args: servertest.Args("GET", "k"), onFollower: true}
			r.plan.Role = readplan.Follower
			s.arrivedAt, s.needsNewProof = ls.shard.Group.Uptime(), false
			ls.evidence = reads.Evidence{FollowerLeaseAt: s.arrivedAt} // a busy machine may keep a real lease from being granted
			s.loop.endRead()
			if admitted = s.admitRead(r, ls) == proceed; admitted {
				test(s, r, ls)
			}
		})
		return admitted
	})
}

func TestFollowerRunsScriptsOnComputedColdKeys(t *testing.T) {
	t.Parallel()
	f := startFollower(t)
	f.writer.Do("EVAL", "for i = 1, 100 do redis.call('SET', '{k}'..i, i) end", "1", "k")
	onLoop(f.follower, func(s *session) { s.readOnly = true })
	servertest.Eventually(t, "the follower has the keys", func() bool { return f.reader.Do("GET", "{k}100") == servertest.Bulk("100") })
	sh := f.follower.host.Node.Local()[0]
	for _, c := range []struct{ name, loop, want string }{{"short", "1", ":5050"}, {"long", "3000000", "-MOVED"}} {
		servertest.Eventually(t, "the "+c.name+" script gets "+c.want, func() bool {
			if sh.Group.Checkpoint() != nil || f.follower.host.Node.Reload() != nil {
				return false
			}
			sh.Engine.Keys().PauseSlotFills(true)
			sh.Engine.Keys().ResetColdReads()
			const source = "local sum = 0 for i = 1, 100 do sum = sum + redis.call('GET', '{k}'..i) end for i = 1, ARGV[1] do end return sum"
			reply := f.reader.Do("EVAL_RO", source, "1", "k", c.loop)
			return strings.HasPrefix(reply, c.want) && sh.Engine.Keys().ColdReads().Reads >= 100
		})
	}
}

func TestFollowerReadsSeeTheAdmittedState(t *testing.T) {
	t.Parallel()
	f := startFollower(t)

	// An entry that is applied in between could make the reply depend on other keys.
	t.Run("the admission holds the read lock", func(t *testing.T) {
		f.whileAdmitted(t, func(s *session, _ *request, ls *loopShard) {
			if s.loop.reading != ls {
				t.Error("entries can be applied between the admission and the read")
			}
		})
	})

	t.Run("a worker needs an admission for all keys", func(t *testing.T) {
		f.whileAdmitted(t, func(s *session, r *request, ls *loopShard) {
			s.loop.beginRead(ls) // the follower stores the entry, but cannot apply it
			f.writer.Send(servertest.Line("SET other v"))
			for end := time.Now().Add(servertest.Timeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
				if ls.shard.Group.AdmitRead(new(s.arrivedAt), new(ls.evidence), &reads.Keys{All: true}) != reads.Leased {
					break
				}
			}
			if s.readOverView(r, ls) == inFlight {
				t.Error("the read went to a worker while an entry was not applied")
			}
		})
		f.writer.Want("+OK\r\n")
	})

	t.Run("a worker's reply is dropped if the state was replaced", func(t *testing.T) {
		f.whileAdmitted(t, func(s *session, r *request, ls *loopShard) {
			v := &viewRead{call: &r.call, shard: ls.shard, resets: ls.shard.Engine.Keys().Anew()}
			s.loop.endRead()
			if err := s.host.Node.Reload(); err != nil { // resets the state, as a repair does
				t.Error(err)
			}
			if v.completeRequest(r, nil); r.finished || readplan.Next(&r.plan) != readplan.ToLeader {
				t.Errorf("finished = %v and the plan is %+v, want a read that goes to the leader", r.finished, r.plan)
			}
			s.pendingCommands = nil
		})
	})

	// The earlier commands of the pipeline may have made a write, or seen one in another shard, that is newer than the evidence.
	for name, command := range map[string]func(*session){
		"SELECT of another shard": func(s *session) {
			s.noteSelect(&node.Routing{Owners: make([]node.Owner, 3)}, 0, 1)
		},
		"RESET":  (*session).reset,
		"a call": func(s *session) { s.replies.Complete(s.issue(new(request)).seq, noSlot, resp.Reply{}) },
		"a wait": func(s *session) { s.req.onFollower = false; s.block(forBatchRoom, nil); s.unblock() },
	} {
		t.Run("new evidence after "+name, func(t *testing.T) {
			f.whileAdmitted(t, func(s *session, r *request, ls *loopShard) {
				s.arrivedAt -= time.Nanosecond // any new reading of the clock differs
				arrived := s.arrivedAt
				command(s)
				if s.admitRead(r, ls) == proceed && s.arrivedAt == arrived {
					t.Error("the read was admitted by the evidence for the start of its pipeline")
				}
			})
		})
	}
}
