package integration

import (
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// One worker has its job, and the reply to the other is still in the server's buffer, when the server is killed.
func TestKillNeitherLosesNorRepeatsAJob(t *testing.T) {
	long.Costly(t, "restarts a server")
	t.Parallel()
	s := startLarder(t)
	c, ctx := newClient(t, s), t.Context()
	large := strings.Repeat("j", 16<<20) // more than the sockets hold
	if err := c.RPush(ctx, "jobs", large, "answered", "waiting").Err(); err != nil {
		t.Fatal(err)
	}
	stalled, err := nodes.Dial(s.Addr(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	if err := stalled.Send(time.Minute, []string{"BLPOP", "jobs", "0"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the large job is taken", func() bool { return c.LLen(ctx, "jobs").Val() == 2 })
	if got, err := c.BLPop(ctx, 0, "jobs").Result(); err != nil || got[1] != "answered" {
		t.Fatalf("BLPOP = %q, %v, want the second job", got, err)
	}
	if err := c.Ping(ctx).Err(); err != nil { // a kill within the system call that sends a reply leaves that in doubt
		t.Fatal(err)
	}

	s.Kill()
	s.Start()
	eventually(t, "all pops are resolved", func() bool {
		return strings.Contains(c.Info(ctx, "stats").Val(), "larder_unconfirmed_pops:0\r") && c.LLen(ctx, "jobs").Val() > 1
	})
	if got := c.LRange(ctx, "jobs", 0, -1).Val(); !slices.Equal(got, []string{large, "waiting"}) {
		t.Errorf("the jobs are %.20q, want the large and the waiting one", got)
	}
	if stats := c.Info(ctx, "stats").Val(); !strings.Contains(stats, "larder_doubtful_pops:0\r") {
		t.Errorf("a pop is doubtful:\n%s", stats)
	}
}

// A worker reads only after the server was killed with some of its replies in the kernel, and others in the process.
func TestKillLosesNoJobUnnoticed(t *testing.T) {
	long.Costly(t, "restarts a server")
	t.Parallel()
	const jobs = 600
	padding := strings.Repeat("j", 20_000)
	for name, c := range map[string]struct {
		usesTLS     bool
		first       [][]string
		leavesInput bool // the kernel then discards what it has not transmitted
	}{
		"TLS":                {usesTLS: true},
		"behind a long read": {first: [][]string{{"INCR", "n"}, {"LRANGE", "long", "0", "-1"}}},
		"with unread input":  {leavesInput: true},
	} {
		t.Run(name, func(t *testing.T) {
			files, clientTLS := newTLSFiles(t)
			tlsPort := strconv.Itoa(servertest.FreePort(t))
			s := startLarder(t, append(files, "--tls-port", tlsPort)...)
			admin, ctx := newClient(t, s), t.Context()
			pipeline := slices.Clone(c.first)
			fill := admin.Pipeline()
			for i := range 12_000 { // more than the sockets hold
				fill.RPush(ctx, "long", fmt.Sprintf("%0500d", i))
			}
			for i := range jobs {
				job := fmt.Sprint(i, padding)
				pipeline = append(pipeline, []string{"RPUSH", "jobs", job}, []string{"BLPOP", "jobs", "0"})
			}
			if _, err := fill.Exec(ctx); err != nil {
				t.Fatal(err)
			}
			conn, err := net.Dial("tcp", s.Addr())
			if c.usesTLS {
				_ = conn.Close()
				conn, err = tls.Dial("tcp", "127.0.0.1:"+tlsPort, clientTLS)
			}
			if err != nil {
				t.Fatal(err)
			}
			worker := nodes.NewConn(conn)
			defer worker.Close()
			if err := worker.Send(time.Minute, append(pipeline, []string{"SET", "done", "1"}, []string{"BLPOP", "none", "0"})...); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the worker blocks", func() bool {
				return admin.Exists(ctx, "done").Val() == 1 && strings.Contains(admin.Info(ctx, "clients").Val(), "blocked_clients:1\r")
			})
			if c.leavesInput {
				if err := worker.Send(time.Minute, []string{"PING"}); err != nil {
					t.Fatal(err)
				}
			}

			s.Kill()
			received := 0
			for reply, err := worker.Receive(); err == nil; reply, err = worker.Receive() {
				if len(reply.Elements) == 2 {
					received++
				}
			}
			s.Start()
			eventually(t, "all pops are resolved", func() bool {
				return admin.LLen(ctx, "jobs").Val() > 0 && strings.Contains(admin.Info(ctx, "stats").Val(), "larder_unconfirmed_pops:0\r")
			})
			returned := int(admin.LLen(ctx, "jobs").Val())
			switch lost := jobs - received - returned; {
			case lost < 0 || lost > 0 && !c.leavesInput:
				t.Errorf("of %d jobs, %d were received and %d have returned", jobs, received, returned)
			case lost > 0:
				eventually(t, "the lost jobs are reported", func() bool {
					doubtful, _ := strconv.Atoi(admin.InfoMap(ctx, "stats").Item("Stats", "larder_doubtful_pops"))
					return doubtful >= lost
				})
			}
		})
	}
}
