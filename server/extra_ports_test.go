package server

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/internal/clustering/membership"
)

func dialPort(t *testing.T, port int) *servertest.Client {
	t.Helper()
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	return servertest.NewClient(t, conn)
}

func wantContains(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("got %q, want it to contain %q", got, part)
		}
	}
}

// TestExtraPorts checks that sentinel-port behaves like a Redis Sentinel and serves only its commands and events, and that primary-port
// always presents the node as a master, with and without TLS.
func TestExtraPorts(t *testing.T) {
	t.Parallel()
	cert := testcert.NewIdentity(t, "node")
	ports := map[string]int{}
	directives := []string{"bind 127.0.0.1", "admin-port -1", "tls-auth-clients no", "tls-cert-file " + cert.CertFile, "tls-key-file " + cert.KeyFile}
	for _, name := range []string{"port", "tls-port", "sentinel-port", "tls-sentinel-port", "primary-port", "tls-primary-port"} {
		ports[name] = servertest.FreePort(t)
		directives = append(directives, fmt.Sprint(name, " ", ports[name]))
	}
	f := newFakeTopology(1, 1)
	f.change(func(m *membership.ClusterMap) {
		m.Shards[0].Leader = fakeID(2)
		for i := range m.Nodes {
			m.Nodes[i].Port, m.Nodes[i].TLSPort = 30001+i, 40001+i
		}
	})
	ts := startFake(t, f, directives...)
	for prefix, leaderPort := range map[string]int{"": 30002, "tls-": 40002} {
		dial := func(name string) *servertest.Client {
			if prefix == "" {
				return dialPort(t, ports[name])
			}
			c, err := dialTLS(t, ports[prefix+name], cert.Trust(t))
			if err != nil {
				t.Fatal(err)
			}
			return c
		}
		main, sentinel, primary := dial("port"), dial("sentinel-port"), dial("primary-port")
		wantContains(t, main.Do("INFO"), "\nrole:slave\r", "\nredis_mode:standalone\r")

		wantContains(t, sentinel.Do("INFO"), "\nredis_mode:sentinel\r", fmt.Sprintf("\nmaster0:name=mymaster,status=ok,address=10.0.0.2:%d,slaves=2,sentinels=3\r", leaderPort))
		sentinel.Must("INFO replication", "$0\r\n\r\n")
		sentinel.Must("ROLE", "*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster\r\n")
		wantContains(t, sentinel.Do("HELLO"), "*12\r\n", "$4\r\nmode\r\n$8\r\nsentinel\r\n$7\r\nmodules\r\n*0\r\n")
		sentinel.Must("SENTINEL get-master-addr-by-name mymaster", "*2\r\n"+servertest.Bulk("10.0.0.2")+servertest.Bulk(fmt.Sprint(leaderPort)))
		for _, c := range []*servertest.Client{main, sentinel} {
			wantContains(t, c.Do("SENTINEL", "sentinels", "mymaster"), servertest.Bulk(fmt.Sprint(leaderPort+ports[prefix+"sentinel-port"]-ports[prefix+"port"])))
		}
		for _, line := range []string{"GET k", "SET k v", "EVAL return 0", "MULTI", "SELECT 0", "CONFIG GET port", "PUBLISH c m", "SHUTDOWN"} {
			wantContains(t, sentinel.Do(strings.Fields(line)...), "-ERR unknown command")
		}

		wantContains(t, primary.Do("INFO"), "\nrole:master\r\nconnected_slaves:0\r", "\nredis_mode:standalone\r")
		primary.Must("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n")
		wantContains(t, primary.Do("HELLO"), "$4\r\nrole\r\n$6\r\nmaster\r\n")
		wantContains(t, primary.Do("SENTINEL", "masters"), "-ERR unknown command")
		primary.Must("SET k v", "+OK\r\n")
	}

	// Any user may subscribe on the Sentinel port, which carries only Sentinel's events.
	admin, listener := ts.dial(), dialPort(t, ports["sentinel-port"])
	admin.Must("ACL SETUSER app on >word +@pubsub &app:*", "+OK\r\n")
	listener.Must("AUTH app word", "+OK\r\n")
	listener.Must("PSUBSCRIBE *", "*3\r\n$10\r\npsubscribe\r\n$1\r\n*\r\n:1\r\n")
	admin.Must("ACL SETUSER other on", "+OK\r\n") // subscribers are checked again
	admin.Do("PUBLISH", "private", "secret")
	admin.Do("PUBLISH", "+switch-master", "forged")
	ts.leaderChanged(f.Map().Node(fakeID(2)), f.Map().Node(fakeID(3)))
	wantContains(t, listener.Reply(), "mymaster 10.0.0.2 30002 10.0.0.3 30003")
	wantContains(t, listener.Reply(), "+slave", "slave 10.0.0.2:30002 10.0.0.2 30002 @ mymaster 10.0.0.3 30003")
}
