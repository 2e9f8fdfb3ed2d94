package test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOverviewShowsAFailover(t *testing.T) {
	longBrowserTest(t)
	leader, second := startThree(t)
	b := open(t, second, "overview", 1200)
	b.sees("Node 127.0.0.1:" + second.port)
	b.sees("Any one node may be lost")
	b.sees("Sum of 3 nodes")
	b.until(`document.querySelector("main").textContent.includes("Leader127.0.0.1:` + leader.port + `")`)
	b.sees("so they can fail together, which would stop the meta group and shard 1")
	if n := b.count("All nodes and shards are working"); n != 0 {
		t.Error("the overview shows its all-clear beside an alarm")
	}
	if err := leader.process.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	b.sees("This node has replaced an unresponsive leader")
	b.sees("lost_leader=127.0.0.1:" + leader.port)
	b.sees("The loss of one more node may stop shard 1.")
	b.until(`document.querySelector(".alarms").innerText.includes("does not answer")`)
	if n := b.count("Node 127.0.0.1:" + leader.port); n != 1 {
		t.Errorf("the lost node is reported %d times, want once", n)
	}
	b.until(`[...document.querySelectorAll(".chart [role=img]")].some(e => e.ariaLabel.includes("marked: failover"))`)
	b.picture("failover")
}

// count returns how often a text occurs in the overview's alarms and verdict.
func (b *tab) count(text string) int {
	b.t.Helper()
	return strings.Count(ask[string](b, `[...document.querySelectorAll(".alarms, p[role=status]")].map(e => e.innerText).join("\n")`), text)
}

func TestOverviewWarnsOfLimits(t *testing.T) {
	longBrowserTest(t)
	cert, key := filepath.Join(t.TempDir(), "tls.crt"), filepath.Join(t.TempDir(), "tls.key")
	openssl := exec.Command("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=larder", "-keyout", key, "-out", cert)
	if out, err := openssl.CombinedOutput(); err != nil {
		t.Skipf("cannot create a certificate: %v\n%s", err, out)
	}
	s := start(t, "--tls-port", freePort(t), "--tls-cert-file", cert, "--tls-key-file", key, "--tls-auth-clients", "no", "--maxmemory", "200mb",
		"--db-config", "3", "maxbytes", "1mb", "policy", "noeviction")
	eventually(t, "database 3 is full", func() bool {
		return strings.Contains(s.do([]string{"SELECT", "3"}, []string{"APPEND", "k", strings.Repeat("x", 100_000)}), "-OOM")
	})
	b := open(t, s, "overview", 1200)
	b.sees("The TLS certificate of this node expires in 1 d 23 h")
	b.sees("Database 3 is full")
	b.sees("of 200 MiB")
	b.press("Cluster")
	b.sees("Scrub: files not verified yet")
}

// TestOverviewCountsTheKeysOfLedShards runs at a node that has replicas of three shards, and leads one.
func TestOverviewCountsTheKeysOfLedShards(t *testing.T) {
	longBrowserTest(t)
	first, _ := startThree(t, "--cluster-enabled", "yes", "--shards", "3")
	eventually(t, "each node leads a shard", func() bool {
		return strings.Contains(first.do([]string{"CLUSTER", "INFO"}), "cluster_size:3")
	})
	for i := range 60 {
		set := []string{"SET", fmt.Sprint("key:", i), "x"}
		eventually(t, "the key's master has accepted it", func() bool {
			reply := first.do(set)
			if _, port, moved := strings.Cut(strings.TrimSpace(reply), "127.0.0.1:"); moved {
				reply = (&server{t: t, port: port}).do(set)
			}
			return reply == "+OK\r\n"
		})
	}
	_, rest, _ := strings.Cut(first.do([]string{"INFO", "keyspace"}), "db0:keys=")
	keys, _, _ := strings.Cut(rest, ",")
	if keys == "" || keys == "60" {
		t.Fatalf("INFO has %q keys, want a part of 60", keys)
	}
	b := open(t, first, "overview", 1200)
	b.until(`document.querySelector("main")?.textContent.includes("Keys` + keys + `in the shards that it leads")`)
}
