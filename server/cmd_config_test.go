package server

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// TestConfigSetTakesEffect checks that CONFIG SET applies appendfsync, maxmemory, maxmemory-policy and proto-max-bulk-len at once, also
// to existing connections, and changes nothing if one value is invalid.
func TestConfigSetTakesEffect(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c := ts.dial()
	c.Must("CONFIG SET appendfsync everysec maxmemory 100mb", "+OK\r\n")
	if ts.host.SyncsAlways() {
		t.Error("batches are still synced as under appendfsync always")
	}
	if front, _ := governor.Budgets(100<<20, 0); ts.host.Node.Sole().Engine.Keys().Stats().Budget != front {
		t.Errorf("the front's budget is %d, want %d", ts.host.Node.Sole().Engine.Keys().Stats().Budget, front)
	}
	c.Must("CONFIG SET maxmemory 200mb appendfsync nosuch", "-ERR CONFIG SET failed (possibly related to argument 'appendfsync') - "+
		"argument(s) must be one of the following: everysec, always, no\r\n")
	c.Must("CONFIG GET maxmemory", "*2\r\n"+servertest.Bulk("maxmemory")+servertest.Bulk("104857600"))
	c.Must("CONFIG SET maxmemory-policy allkeys-lfu", "+OK\r\n")
	c.Must("OBJECT FREQ nosuch", "$-1\r\n")
	c.Must("CONFIG SET proto-max-bulk-len 1mb", "+OK\r\n")
	other := ts.dial()
	other.Send("*2\r\n$4\r\nECHO\r\n$1048577\r\n")
	other.Want("-ERR Protocol error: invalid bulk length\r\n")
	c.Send("*2\r\n$4\r\nECHO\r\n$1048577\r\n")
	c.Want("-ERR Protocol error: invalid bulk length\r\n")
}

// TestConfigRewrite checks that CONFIG REWRITE updates and adds directives in the configuration file, and keeps its comments.
func TestConfigRewrite(t *testing.T) {
	t.Parallel()
	ts := start(t, "timeout 7", "# a remark")
	c := ts.dial()
	c.Must("CONFIG SET timeout 9 appendfsync no", "+OK\r\n")
	c.Must("CONFIG REWRITE", "+OK\r\n")
	text, err := os.ReadFile(ts.host.Config.File())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"timeout 9\n", "# a remark\n", "appendfsync no\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

// TestConfigResetStat checks that CONFIG RESETSTAT clears the connection, error and command statistics of all event loops.
func TestConfigResetStat(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 2")
	for range 4 {
		c := ts.dial()
		c.Must("SET a 1", "+OK\r\n")
		c.Do("NOSUCH")
		c.Do("INCR", "a", "b")
	}
	c := ts.dial()
	c.Must("CONFIG RESETSTAT", "+OK\r\n")
	f := infoFields(c.Do("INFO", "everything"))
	if f["total_connections_received"] != "0" || f["total_error_replies"] != "0" || f["errorstat_ERR"] != "" || f["cmdstat_set"] != "" {
		t.Errorf("after CONFIG RESETSTAT there are %s connections, %s errors, SET %s", f["total_connections_received"], f["total_error_replies"], f["cmdstat_set"])
	}
}

// TestSecretsOfDirectivesAreHidden checks that CONFIG GET and the slow log hide passwords and the secrets in URLs, but not
// ordinary values.
func TestSecretsOfDirectivesAreHidden(t *testing.T) {
	t.Parallel()
	const location = "ftp://host/path?token=hunter2"
	c := start(t, "enable-protected-configs yes", "slowlog-log-slower-than 0").dial()
	c.Must("CONFIG SET backup-to "+location, "+OK\r\n")
	c.Do("CONFIG", "SET", "maxmemory-samples", "7", "backup-to", location, "masterauth", "hunter2", "backup_to", location, "odd")
	for _, command := range [][]string{{"CONFIG", "GET", "backup-to"}, {"SLOWLOG", "GET"}} {
		if reply := c.Do(command...); strings.Contains(reply, "hunter2") || !strings.Contains(reply, "backup-to") {
			t.Errorf("%v: %q", command, reply)
		}
	}
	if reply := c.Do("SLOWLOG", "GET"); !strings.Contains(reply, fmt.Sprint(servertest.Bulk("maxmemory-samples"), servertest.Bulk("7"))) {
		t.Errorf("SLOWLOG GET hides an ordinary value: %q", reply)
	}
}
