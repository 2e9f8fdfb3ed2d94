package integration

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Runs Node.js applications against three nodes while the leader is killed. Each script in testdata has its own checks. LARDER_IOREDIS
// names the directory with their libraries.
func TestNodePrograms(t *testing.T) {
	long.Test(t, "waits for failovers")
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	for _, program := range []struct{ name, kind string }{
		{"bullmq", "sentinel"},
		{"socket_io", "sentinel"},
		{"subscriptions", "cluster"},
		{"node_redis", "sentinel"},
		{"node_redis", "cluster"},
	} {
		t.Run(program.name+"/"+program.kind, func(t *testing.T) {
			if _, err := os.Stat(filepath.Join(modules, "bullmq")); err != nil {
				t.Skip("LARDER_IOREDIS does not name a directory with the Node.js libraries")
			}
			t.Parallel()
			var directives []string
			if program.kind == "cluster" {
				directives = []string{"--cluster-enabled", "yes", "--shards", "3"}
			}
			members := startMembers(t, 3, append(directives, failover)...)
			cmd := exec.Command("node", append([]string{"testdata/" + program.name + ".js", program.kind}, addrsOf(members)...)...)
			cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
			in, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			p := nodes.StartProcess(t, cmd)
			eventually(t, "the program asks for the leader to be killed", func() bool {
				if p.HasExited() {
					t.Fatalf("the program exited early: %v", p.Err())
				}
				return strings.Contains(p.Output(), "kill the leader\n")
			})
			leader, others := awaitLeader(t, members)
			leader.Kill()
			awaitLeader(t, others)
			if _, err := io.WriteString(in, "killed\n"); err != nil {
				t.Fatal(err)
			}
			if err := p.Wait(t); err != nil {
				t.Error(err)
			}
			t.Log(p.Output())
		})
	}
}

func TestBullMQDrainsAFullDatabase(t *testing.T) {
	long.Test(t, "waits for the lock of a job to be renewed")
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "bullmq")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with BullMQ")
	}
	for _, completedJobs := range []string{"remove", "keep"} {
		t.Run(completedJobs, func(t *testing.T) {
			t.Parallel()
			server := startLarder(t, "--db-config", "0", "maxbytes", "256kb", "policy", "noeviction")
			cmd := exec.Command("node", "testdata/bullmq_full.js", strconv.Itoa(server.Port), completedJobs)
			cmd.Env = append(os.Environ(), "NODE_PATH="+modules)
			p := nodes.StartProcess(t, cmd)
			if err := p.Wait(t); err != nil {
				t.Error(err)
			}
			t.Log(p.Output())
		})
	}
}
