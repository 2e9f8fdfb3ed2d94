package server

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/access/audit"
)

// TestAudit checks that the audit log records logins and the configured commands with their user, keys and outcome, but no values or
// passwords, and that it is reopened after rotation.
func TestAudit(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "audit.log")
	ts := start(t, "audit-log "+file, `audit-commands "@admin @dangerous get -info"`, "requirepass hidden")
	c := ts.dial()
	read := func() (list []string) {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil
		}
		for line := range strings.Lines(string(text)) {
			if !strings.HasSuffix(line, "\n") { // the line is still being written
				break
			}
			var r audit.Record
			if err := json.Unmarshal([]byte(line), &r); err != nil {
				t.Fatal(err, line)
			}
			list = append(list, strings.Join(strings.Fields(fmt.Sprint(r.Event, " ", r.User, " ", r.Command, " ", r.Keys, " ", r.About, " ", r.Outcome)), " "))
		}
		return list
	}
	c.Do("AUTH", "wrong")
	c.Must("AUTH hidden", "+OK\r\n")
	c.Must("SET k secret", "+OK\r\n")
	c.Must("GET k", "$6\r\nsecret\r\n")
	c.Do("LPUSH", "l", "secret")
	c.Do("GET", "l")
	c.Must("CONFIG SET maxmemory 100mb", "+OK\r\n")
	c.Must("ACL SETUSER ada >secret", "+OK\r\n")
	c.Must("FLUSHALL", "+OK\r\n")
	c.Do("INFO")
	c.Do("NOSUCH")
	want := []string{
		"login default [] [] refused", "login default [] [] done", "command default get [k] [] done", "command default get [l] [] failed",
		"command default config|set [] [maxmemory] under way", "command default acl|setuser [] [ada] under way", "command default flushall [] [] under way",
	}
	servertest.Eventually(t, "all records are written", func() bool { return len(read()) >= len(want) })
	got := read()
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	text, err := os.ReadFile(file)
	if err != nil || strings.Contains(string(text), "secret") || strings.Contains(string(text), "hidden") || strings.Contains(string(text), "wrong") {
		t.Errorf("%v: %s", err, text)
	}
	if err := os.Rename(file, file+".1"); err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the file is recreated", func() bool {
		c.Do("GET", "k")
		return len(read()) > 0
	})
	if _, err := tryStart(t, "audit-log "+file, "audit-commands nosuch"); err == nil || !strings.Contains(err.Error(), "audit-commands: +nosuch") {
		t.Errorf("%v", err)
	}
}
