package test

import (
	"os/exec"
	"slices"
	"testing"
)

// TestConsoleOfAFollower checks that a follower's console includes the work that the leader does for its clients.
func TestConsoleOfAFollower(t *testing.T) {
	longBrowserTest(t)
	leader, follower := startThree(t)
	follower.do([]string{"DB.CONFIG", "0", "REDELIVER", "yes"})
	follower.connect([]string{"CLIENT", "SETNAME", "worker"}, []string{"SET", "page", "1"})
	follower.do([]string{"GET", "page"})
	// Reads behind a write are forwarded.
	follower.do(slices.Repeat([][]string{{"APPEND", "log", "x"}, {"GET", "missing"}}, 3)...)
	follower.do([]string{"MULTI"}, []string{"HSET", "user", "name", "Ada"}, []string{"EXEC"})

	b := open(t, follower, "overview", 1200)
	b.sees("Sum of 3 nodes")
	b.until(`document.querySelector("[aria-label='Sum of the nodes']").textContent.includes("Hit rate in the last minute25\u00a0%")`)
	b.sees("Redelivered elements")
	b.until(`[...document.querySelectorAll(".chart h2")].filter(e => e.textContent.startsWith("Commands per second")).length === 2`)
	b.picture("overview")

	const rows = `[...document.querySelectorAll("tbody tr")].map(r => [...r.cells].map(c => c.textContent))`
	b.js(`location.hash = "clients"`)
	b.sees("worker")
	b.picture("clients")
	nodes := ask[[]string](b, rows+`.filter(cells => cells[1] === "worker").map(cells => cells.at(-1))`)
	if want := []string{"127.0.0.1:" + follower.port}; !slices.Equal(nodes, want) {
		t.Errorf("the client is listed on %q, want %q; the leader has port %s", nodes, want, leader.port)
	}

	b.js(`location.hash = "commands"`)
	b.sees("p99 is that of the slowest node.")
	b.picture("commands")
	for name, calls := range map[string]string{"APPEND": "3", "GET": "4", "HSET": "1"} {
		cells := ask[[]string](b, `[...document.querySelectorAll("[aria-label='Commands by total time'] tbody tr")]
			.map(r => [...r.cells].map(c => c.textContent)).find(cells => cells[0] === `+quoted(name)+`) ?? []`)
		if len(cells) == 0 || cells[1] != calls || cells[4] == "–" {
			t.Errorf("%s has the row %q, want %s timed calls", name, cells, calls)
		}
	}

	b.js(`location.hash = "memory"`)
	b.sees("Hit ratio, all nodes")
	b.until(`document.querySelectorAll('[aria-label="Databases"] tbody tr').length == 1`)
	b.picture("memory")
}

// startThree forms a cluster of three voters, and returns its leader and a follower.
func startThree(t *testing.T, directives ...string) (leader, follower *server) {
	t.Helper()
	join := func(more ...string) *server {
		more = append(more, directives...)
		return start(t, append(more, "--cluster-secret", "test", "--cluster-port", freePort(t), "--loglevel", "warning")...)
	}
	leader = join()
	follower = join("--cluster-join", "127.0.0.1:"+leader.port)
	join("--cluster-join", "127.0.0.1:"+leader.port)
	wait := exec.Command(program, "cluster", "wait", "--admin", "127.0.0.1:"+follower.admin, "--voters", "3", "--settled", "--timeout", "2m")
	if out, err := wait.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return leader, follower
}
