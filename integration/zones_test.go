package integration

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/rueidis"

	"github.com/larder-db/larder/integration/nodes"
)

const readsPerZone = 20

// With the settings of docs/clients.md, cluster clients send all reads to the node in their zone, whether or not it leads.
func TestClusterClientsReadInTheirZone(t *testing.T) {
	t.Parallel()
	c := startSharded(t, nodes.Options{Count: 3, Directives: []string{"--cluster-zone", "zone-0"}}, 1)
	dialNode(t, awaitLeadingNode(t, c.Cluster, nil)).Must("SET greeting hello", "+OK\r\n")
	for i, n := range c.Nodes {
		conn := dialNode(t, n)
		if i > 0 {
			conn.Must(fmt.Sprint("CONFIG SET availability-zone zone-", i), "+OK\r\n")
		}
		conn.Must("READONLY", "+OK\r\n")
		eventually(t, "the node has the key, and lists all replicas", func() bool {
			return conn.Do("EXISTS", "greeting") == ":1\r\n" && strings.HasPrefix(conn.Do("CLUSTER", "SLOTS"), "*1\r\n*5\r\n")
		})
	}
	for name, read := range map[string]func(t *testing.T, seed, zone string){"rueidis": readInZoneWithRueidis, "GLIDE": readInZoneWithGlide} {
		t.Run(name, func(t *testing.T) {
			for i, n := range c.Nodes {
				conn := dialNode(t, n)
				var got string
				eventually(t, "the node redirects no read", func() bool { // a replica that lags does, as can happen on a busy machine
					conn.Must("CONFIG RESETSTAT", "+OK\r\n")
					read(t, c.Nodes[0].Addr(), fmt.Sprint("zone-", i))
					got = conn.Do("INFO", "commandstats", "errorstats")
					return !strings.Contains(got, "errorstat_MOVED")
				})
				if want := fmt.Sprintf("cmdstat_get:calls=%d,", readsPerZone); !strings.Contains(got, want) {
					t.Errorf("the node in zone-%d reports %s\nwant %s", i, got, want)
				}
			}
		})
	}
}

func readInZoneWithRueidis(t *testing.T, seed, zone string) {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress:         []string{seed},
		EnableReplicaAZInfo: true,
		SendToReplicas:      func(cmd rueidis.Completed) bool { return cmd.IsReadOnly() },
		ReadNodeSelector:    rueidis.AZAffinityReplicasAndPrimaryNodeSelector(zone),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for range readsPerZone {
		if got, err := client.Do(t.Context(), client.B().Get().Key("greeting").Build()).ToString(); got != "hello" {
			t.Fatalf("GET returned %q, %v; want hello", got, err)
		}
	}
}

func readInZoneWithGlide(t *testing.T, seed, zone string) {
	if _, err := os.Stat(filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules/@valkey/valkey-glide")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with GLIDE")
	}
	host, port, _ := net.SplitHostPort(seed)
	args := append(nodeProgram(t, "glide_zone"), zone, strconv.Itoa(readsPerZone), host, port)
	if out, err := runTool(args[0], args[1:]...); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
