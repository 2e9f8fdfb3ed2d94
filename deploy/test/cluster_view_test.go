package test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// largeStatus is the status of a standby cluster with 200 nodes and 1000 shards, each with three voters and a replica for reads. The last five
// nodes do not answer, and shard 900 has no leader.
func largeStatus() map[string]any {
	type object = map[string]any
	id := func(n int) string { return fmt.Sprintf("%03da%036x", n%200, 0) }
	var nodes, groups []object
	for n := range 200 {
		nodes = append(nodes, object{"id": id(n), "client": fmt.Sprintf("10.0.0.%d:6379", n), "zone": fmt.Sprint("zone-", n%4), "state": "up",
			"answers": n < 195, "replicas": 20, "leads": 5, "release": "1.0"})
	}
	for g := range 1001 {
		var replicas []object
		for i, role := range []string{"leader", "voter", "voter", "learner"} {
			replicas = append(replicas, object{"node": id(g + i), "role": role, "reads": g > 0 && i == 3, "answers": (g+i)%200 < 195, "lag": i / 3 * (g % 8)})
		}
		group := object{"group": g, "slots": []object{{"from": 16 * g, "to": 16*g + 15}}, "leader": id(g), "settled": true, "replicas": replicas}
		if g == 900 {
			delete(group, "leader")
		}
		groups = append(groups, group)
	}
	return object{"nodes": nodes, "groups": groups, "moves": []object{}, "migrations": []object{}, "read_replicas": 1, "imbalance": object{"replicas": 1, "slots": 1.75},
		"problems": []string{"Shard 900 cannot serve commands."},
		"standby":  []object{{"shard": 1, "source": id(7), "moment": time.Now().Add(-time.Minute).UnixMilli()}}}
}

// TestLargeClusterIsShownInPortions checks that problems are listed first, that the other rows can be found, and that the overview counts
// the problems that it omits.
func TestLargeClusterIsShownInPortions(t *testing.T) {
	longBrowserTest(t)
	status, err := json.Marshal(largeStatus())
	if err != nil {
		t.Fatal(err)
	}
	b := open(t, start(t), "users", 1200)
	b.until(`document.querySelector("main h1")`)
	b.js(`(real => window.fetch = (path, ...more) => path !== "/v1/status" ? real(path, ...more)
		: Promise.resolve(Response.json(` + string(status) + `)))(fetch.bind(window)), location.hash = "overview"`)
	for _, alarm := range []string{"Shard 900 cannot serve commands.", "25 shards are missing read replicas.", "1.75 times its share of slots"} {
		b.sees(alarm)
	}
	b.sees("This is a standby of cluster 007a0000")
	b.picture("overview")
	b.js(`location.hash = "cluster"`)
	b.sees("This is a standby of cluster 007a0000")
	b.sees("Read replicas: 975 of 1 000. The slowest is 7 entries behind.")
	rows := func(table string, count int, first string) {
		t.Helper()
		b.until(fmt.Sprintf(`(rows => rows.length === %d && rows[0].cells[0].textContent.startsWith(%q))(document.querySelectorAll("[aria-label=%s] tbody tr"))`, count, first, table))
	}
	rows("Nodes", 25, "10.0.0.195:6379")
	rows("Shards", 25, "900")
	b.picture("first")
	b.press("Show more nodes: 175 remaining")
	rows("Nodes", 100, "10.0.0.195:6379")
	b.fill("Find", "417")
	rows("Shards", 1, "417")
	rows("Nodes", 4, "10.0.0.17:6379")
	b.picture("found")
}

// TestDatabasesOnSeveralShards opens the console of a node without cluster mode that lacks a replica of some shards.
func TestDatabasesOnSeveralShards(t *testing.T) {
	longBrowserTest(t)
	first := start(t, "--cluster-secret", "of-the-test", "--replicas", "1", "--cluster-port", freePort(t))
	second := start(t, "--cluster-secret", "of-the-test", "--cluster-port", freePort(t), "--cluster-join", "127.0.0.1:"+first.port)
	change := func(args ...string) {
		t.Helper()
		if out, err := exec.Command(program, slices.Concat([]string{"cluster"}, args, []string{"--addr", "127.0.0.1:" + first.port})...).CombinedOutput(); err != nil {
			t.Fatalf("larder cluster %v: %v\n%s", args, err, out)
		}
	}
	first.do(sessions(100)...)
	first.do([]string{"SELECT", "1"}, []string{"SET", "job", "waiting"})
	change("spread-database", "0", "--shards", "2", "--force", "--watch")
	change("move-database", "1", "--to", "new", "--force", "--watch")

	b := open(t, second, "cluster", 1200)
	b.until(`[...document.querySelectorAll("[aria-label=Databases] tbody tr")].map(row => [...row.cells].map(cell => cell.textContent).join("|"))
		.join(";").replace(/\s*\(.*?\)/g, "") === "0|spread|1, 2;1|whole|3;2-127|whole|1"`)
	b.js(`(real => window.fetch = async (path, ...more) => path !== "/v1/status" ? real(path, ...more) : Response.json({...await (await real(path, ...more)).json(),
		reshard: {shards: 1, databases: "2", goal: "a move of database 2 to shard 3", state: "running", slots: 16384, moved: 0, bytes_left: 1000, estimate: {percent: 0}}})
		)(fetch.bind(window))`)
	b.sees("A move of database 2 to shard 3: running.")
	b.picture("cluster")
	b.press("Keys")
	b.until(`document.querySelector("[role=treeitem]")?.textContent === "session:100"`)
	b.js(`location.hash = "keys/1/job"`)
	b.until(`document.querySelector("main").textContent.includes("waiting") || document.querySelector("textarea")?.value === "waiting"`)
}

func TestBalanceIsPlannedAndExecuted(t *testing.T) {
	longBrowserTest(t)
	first := start(t, "--cluster-enabled", "yes", "--cluster-secret", "of-the-test", "--replicas", "1", "--auto-balance-after", "1", "--cluster-port", freePort(t))
	start(t, "--cluster-enabled", "yes", "--cluster-secret", "of-the-test", "--cluster-port", freePort(t), "--cluster-join", "127.0.0.1:"+first.port)

	b := open(t, first, "cluster", 1200)
	b.sees("Auto-balance is off.")
	first.do(slices.Repeat([][]string{{"INCR", "{busy}:count"}}, 10_000)...)
	b.sees("100 % of load")
	b.until(`document.querySelector("[aria-label='Busiest slots'] tbody code")?.textContent === "busy"`)
	b.press("Show the plan")
	b.sees("from shard 1 to shard 2")
	b.press("Changes are off")
	b.picture("plan")
	b.press("Turn on")
	b.press("Yes, turn on")
	b.sees("Auto-balance is on.")
	b.sees("2 shards")
}

func TestLeaderIsMoved(t *testing.T) {
	longBrowserTest(t)
	_, follower := startThree(t)
	b := open(t, follower, "cluster", 1200)
	b.press("Changes are off")
	b.until(`[...document.querySelectorAll("[aria-label=Shards] li")]
		.filter(e => e.textContent.startsWith("127.0.0.1:` + follower.port + `")).some(e => e.querySelector("button") && (e.querySelector("button").click(), true))`)
	b.sees("the leader of shard 1?")
	b.picture("asked")
	b.press("Yes")
	eventually(t, "the follower leads", func() bool { return strings.Contains(follower.run("ROLE"), "master") })
}
