package server

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestBackupTo checks that a server with backup-to takes a backup automatically and on request, that the admin API lists and deletes
// backups, and that a new server can restore the latest one.
func TestBackupTo(t *testing.T) {
	location := filepath.Join(t.TempDir(), "place")
	port := servertest.FreePort(t)
	s := start(t, fmt.Sprintf("admin-port %d", port), "admin-trust-loopback yes", "backup-to "+location, "enable-protected-configs yes")
	c := s.dial()
	info := func() map[string]string { return infoFields(c.Do("INFO", "persistence")) }
	waitFor := func(what string, is func() bool) {
		t.Helper()
		for end := time.Now().Add(servertest.Timeout); !is(); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("%s: %v", what, info())
			}
		}
	}
	waitFor("the first backup", func() bool { return info()["backup_last_ok_age"] != "-1" && info()["backup_in_progress"] == "0" })
	c.Must("SET key value", "+OK\r\n")
	api := &admin.Client{Address: fmt.Sprintf("127.0.0.1:%d", port)}
	var begun control.BackupBegun
	if err := api.Call(context.Background(), "POST", "/v1/backups", nil, &begun); err != nil {
		t.Fatal(err)
	}
	waitFor("a backup that was asked for", func() bool {
		r, err := api.BackupStatus(context.Background())
		return err == nil && r.Backups.Last == begun.Name
	})
	var list []status.BackupReport
	call := func(method, path string, out any) error {
		return api.Call(context.Background(), method, path, nil, out)
	}
	if err := call("GET", "/v1/backups", &list); err != nil || len(list) != 2 || list[1].Name != begun.Name || list[1].State != "whole" || list[1].Keys != 1 {
		t.Fatalf("%+v, %v", list, err)
	}
	if err := call("DELETE", admin.BackupPath(list[0].Name), nil); err != nil {
		t.Error(err)
	}
	if err := call("GET", admin.BackupPath(list[0].Name), nil); err == nil || !strings.Contains(err.Error(), "no such backup") {
		t.Errorf("the deleted backup: got %v, want \"no such backup\"", err)
	}
	if err := call("GET", admin.BackupPath(begun.Name), nil); err != nil {
		t.Error(err)
	}
	c.Must("CONFIG SET backup-to "+location+"/larder.json", "+OK\r\n")
	waitFor("an invalid location is reported", func() bool { return strings.Contains(info()["backup_last_error"], "larder.json") })
	s.end(false)
	start(t, "restore-from "+location).dial().Must("GET key", "$5\r\nvalue\r\n")
}

// TestBackupReleasesTheLog checks that a finished backup no longer retains the log, unless it is meant to seed a standby. A full cache
// would evict keys to make room for retained log.
func TestBackupReleasesTheLog(t *testing.T) {
	port := servertest.FreePort(t)
	s := start(t, fmt.Sprintf("admin-port %d", port), "admin-trust-loopback yes", "enable-protected-configs yes")
	c, sh := s.dial(), s.host.Node.Sole()
	api := &admin.Client{Address: fmt.Sprintf("127.0.0.1:%d", port)}
	retainsLog := func() bool {
		c.Must("SET key value", "+OK\r\n")
		c.Must("SAVE", "+OK\r\n")
		return sh.Group.LogKept() > 0
	}
	take := func(release bool) {
		t.Helper()
		c.Must("SET key value", "+OK\r\n")
		o := backup.Options{Clock: time.Now, Random: rand.Uint64, ReleaseLog: release}
		if _, err := backup.Take(t.Context(), api, backup.OpenFolder(vfs.Default, t.TempDir()), o); err != nil {
			t.Fatal(err)
		}
	}
	take(true)
	servertest.Eventually(t, "the log is released after a client's backup", func() bool { return !retainsLog() })

	c.Must("CONFIG SET backup-log-interval 0 backup-to "+t.TempDir(), "+OK\r\n")
	servertest.Eventually(t, "the log is released after a scheduled backup", func() bool {
		return infoFields(c.Do("INFO", "persistence"))["backup_last_ok_age"] != "-1" && !retainsLog()
	})

	take(false)
	if !retainsLog() {
		t.Error("the log is not retained for a standby that continues from the backup")
	}
}
