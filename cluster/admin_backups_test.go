package cluster

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
)

// fakeBackups implements Backups. Only the meta group's leader knows of the running backup and accepts changes.
type fakeBackups struct {
	node    *testNode
	mu      *lock.Leaf
	running *string // name of the running backup, shared by all nodes
}

func (f fakeBackups) leads() bool { return f.node.meta.Load().Leads() }

func (f fakeBackups) Status() *status.BackupStatus {
	leads := f.leads()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !leads || *f.running == "" {
		return nil
	}
	return &status.BackupStatus{To: "place", Running: &status.BackupProgress{Name: *f.running, Shards: 2, Done: 1}}
}

func (f fakeBackups) List(context.Context) ([]status.BackupReport, error) {
	return []status.BackupReport{{Name: "old", State: "whole"}, {Name: "new", State: "faulty", Fault: "it has no manifest"}}, nil
}

func (f fakeBackups) Begin(context.Context) (string, error) {
	if !f.leads() {
		return "", raftfsm.ErrNotLeader
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	*f.running = "new"
	return "new", nil
}

func (f fakeBackups) Remove(_ context.Context, name string) error {
	if !f.leads() {
		return raftfsm.ErrNotLeader
	}
	if name != "old" {
		return errors.New("there is no such backup")
	}
	return nil
}

func (f fakeBackups) Cancel(name string) error {
	if !f.leads() {
		return raftfsm.ErrNotLeader
	}
	return errors.New(name + " has already finished")
}

func (f fakeBackups) Logs() []status.ArchivedLog { return nil }

// TestBackupAPIWorksThroughAnyNode checks that followers forward backup requests to the meta group's leader, and report its progress
// immediately.
func TestBackupAPIWorksThroughAnyNode(t *testing.T) {
	inSimulatedTime(t, testBackupAPIWorksThroughAnyNode)
}

func testBackupAPIWorksThroughAnyNode(t *testing.T, w *testNetwork) {
	var mu lock.Leaf
	running := ""
	w.backups = func(n *testNode) control.Backups { return fakeBackups{n, &mu, &running} }
	nodes := w.startCluster(1, 3)
	w.eventually("all nodes know the leader and the metadata", func() bool {
		for _, n := range nodes {
			if n.meta.Load().View() == nil {
				return false
			}
			if _, err := n.meta.Load().LeaderAddress(); err != nil && !n.meta.Load().Leads() {
				return false
			}
		}
		return true
	})
	ctx := context.Background()
	for _, n := range nodes {
		c := n.admin("secret")
		running = ""
		var begun control.BackupBegun
		if err := c.Call(ctx, http.MethodPost, "/v1/backups", nil, &begun); err != nil || begun.Name != "new" {
			t.Fatalf("starting a backup: %+v, %v", begun, err)
		}
		if r, err := c.BackupStatus(ctx); err != nil || r.Backups == nil || r.Backups.Running == nil || r.Backups.Running.Name != "new" {
			t.Errorf("backup status: %+v, %v", r.Backups, err)
		}
		var b status.BackupReport
		if err := c.Call(ctx, http.MethodGet, admin.BackupPath("new"), nil, &b); err != nil || b.State != "running" || b.Progress == nil || b.Progress.Done != 1 {
			t.Errorf("running backup: %+v, %v", b, err)
		}
		if err := c.Call(ctx, http.MethodDelete, admin.BackupPath("old"), nil, nil); err != nil {
			t.Error(err)
		}
		if err := c.Call(ctx, http.MethodDelete, admin.BackupPath("never"), nil, nil); err == nil || !strings.Contains(err.Error(), "no such backup") {
			t.Errorf("deleting an unknown backup: %v", err)
		}
		if err := c.Call(ctx, http.MethodPost, "/v1/backups/old/cancel", nil, nil); err == nil || !strings.Contains(err.Error(), "old has already") {
			t.Errorf("canceling a complete backup: %v", err)
		}
	}
}
