package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// awaitLevel waits until each node reports a feature level for the cluster.
func awaitLevel(t *testing.T, level int, members ...*nodes.Server) {
	t.Helper()
	for _, m := range members {
		eventually(t, fmt.Sprintf("%s reports feature level %d", m.Addr(), level), func() bool {
			return strings.Contains(replyText(t, m, "INFO", "everything"), fmt.Sprintf("feature_level:%d\r", level))
		})
	}
}

// restoreLatest creates a restore point through a node, and returns a running server of a binary that has restored it.
func restoreLatest(t *testing.T, program, location, mark string, via *nodes.Server) *nodes.Server {
	t.Helper()
	mustRunLarder(t, "backup", "mark", mark, "--addr", via.Addr())
	restored := newMember(t, nil)
	restore := []string{"restore", location, "--dir", restored.Dir, "--mark", mark}
	eventually(t, "the log is archived up to the restore point", func() bool {
		_, err := runTool(larderProgram, append(restore, "--dry-run")...)
		return err == nil
	})
	mustRun(t, program, restore...)
	restored.Program = program
	restored.Start()
	return restored
}

// TestRollback takes a cluster from the last release to this one, back, and forward again, while clients write through every
// node. Each phase has checkpoints, a kill, and a backup that the last release restores.
func TestRollback(t *testing.T) {
	long.Test(t, "builds the last release, and restarts every node several times")
	for _, count := range []int{1, 3} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) { testRollback(t, count) })
	}
}

func testRollback(t *testing.T, count int) {
	released, location := nodes.BuildRelease(t, nodes.LastRelease), filepath.Join(t.TempDir(), "backups")
	members := formCluster(t, newMembers(t, released, count, "--election-timeout", "2000", "--checkpoint-log-bytes", "1mb",
		"--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0"))
	first := members[0]
	var loads []*upgradeLoad
	verify := func(s *nodes.Server) {
		t.Helper()
		for _, l := range loads {
			l.verify(s)
		}
	}
	for phase, program := range []string{larderProgram, released, larderProgram} {
		name := fmt.Sprint("phase", phase)
		load := startUpgradeLoad(t, name, members)
		loads = append(loads, load)
		for i, m := range members {
			load.await()
			if (phase+i)%2 == 1 { // the other release replays the log
				m.Kill()
			} else {
				m.Terminate()
			}
			m.Program = program
			m.Start()
			awaitSettled(t, m, count)
			if program == larderProgram && i < count-1 {
				wantClusterCLIError(t, m, "runs an earlier release", "finalize")
			}
		}
		if program == larderProgram {
			awaitUpgraded(t, first, count)
			awaitLevel(t, metadata.MinLevel, members...)
			wantContains(t, mustClusterCLI(t, first, "status"), "The upgrade is not finalized", "It will be finalized in 2")
		}
		if phase == 0 {
			runCommands(t, connect(t, first), commandsBeforeCheckpoint+"\n"+moduleCommands+"\nACL SETUSER bound db=1\nDB.CONFIG 1 MAXBYTES 1gb")
		}
		for _, m := range members {
			connect(t, m).save(t)
		}
		load.await()
		first.Kill()
		first.Start()
		awaitSettled(t, first, count)
		mustRun(t, program, "backup", "now", "--addr", first.Addr())
		if phase == 0 {
			runCommands(t, connect(t, first), commandsAfterCheckpoint+"\n"+laterModuleCommands)
		}
		load.await()
		load.stop()
		verify(first)
		awaitSameDigests(t, members)
		restored := restoreLatest(t, released, location, name, first)
		verify(restored)
		restored.Kill()
	}

	mustClusterCLI(t, first, "finalize")
	awaitLevel(t, engine.FeatureLevel, members...)
	mustClusterCLI(t, first, "finalize") // it is idempotent
	mustRunLarder(t, "backup", "now", "--addr", first.Addr())
	behind := newMember(t, first)
	behind.Program = released
	wantContains(t, behind.WantRefusal(), "it supports versions 3 to 3, and this node 1 to 2")
	eventually(t, "the finalization is logged", func() bool { return strings.Contains(first.Output(), "the upgrade is finalized") })
	for _, stop := range []func(){func() { first.Kill() }, first.Terminate} {
		stop()
		first.Program = released
		wantContains(t, first.WantRefusal(), "install that release again")
		first.Program = larderProgram
		first.Start()
		awaitSettled(t, first, count)
	}
	verify(first)
	awaitSameDigests(t, members)
}

// The last release announces itself only if its entry differs in the first metadata that it loads.
func TestRollbackIsAnnounced(t *testing.T) {
	long.Test(t, "builds the last release")
	released := nodes.BuildRelease(t, nodes.LastRelease)
	members := formCluster(t, newMembers(t, released, 3))
	m := members[2]
	for _, program := range []string{larderProgram, released} {
		m.Terminate()
		m.Program = program
		m.Start()
		awaitSettled(t, m, 3)
		eventually(t, "the status has the node's release", func() bool {
			return strings.Contains(mustClusterCLI(t, m, "status"), " "+node.Version) == (program == larderProgram)
		})
	}
}

// The last release starts with a file that CONFIG REWRITE has written before the finalization, whichever directives it has.
func TestRollbackAfterConfigRewrite(t *testing.T) {
	long.Test(t, "builds the last release")
	file := filepath.Join(t.TempDir(), "larder.conf")
	var text strings.Builder
	for _, d := range config.Directives() {
		if d.Flags&config.FileOnly == 0 && !d.Inert && d.Name != "dir" {
			value := d.Default
			if value == "" {
				value = `""`
			}
			fmt.Fprintln(&text, d.Name, value)
		}
	}
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	c, _, err := config.Load(config.Options{Args: []string{file}})
	if err != nil {
		t.Fatal(err)
	}
	c.AllowRollback(true)
	if err := c.Rewrite(); err != nil {
		t.Fatal(err)
	}
	mustRun(t, nodes.BuildRelease(t, nodes.LastRelease), "config", "check", file)
}

// An upgrade is finalized once finalize-after has passed on all nodes, and they all answer.
func TestRollingUpgradeFinalizesAutomatically(t *testing.T) {
	long.Test(t, "builds the last release")
	members := startReleasedCluster(t, nodes.LastRelease, "--election-timeout", "2000")
	for i, m := range members {
		m.Terminate()
		m.Program, m.Directives = larderProgram, append(m.Directives, "--finalize-after", []string{"never", "0", "1"}[i])
		m.Start()
		awaitSettled(t, m, 3)
	}
	awaitUpgraded(t, members[1], 3)
	wantContains(t, mustClusterCLI(t, members[1], "status"), "To finalize it, run larder cluster finalize")
	members[2].Terminate()
	connect(t, members[0]).want(t, "+OK\r\n", "CONFIG", "SET", "finalize-after", "0")
	wantClusterCLIError(t, members[0], "does not answer", "finalize")
	members[2].Start()
	awaitLevel(t, engine.FeatureLevel, members...)
	if r := clusterStatus(t, members[0]); r.Upgrade != nil {
		t.Errorf("the status has the upgrade %+v after the finalization", r.Upgrade)
	}
}

func TestNewNodeContinuesTheCountdown(t *testing.T) {
	long.Test(t, "builds the last release")
	first := formCluster(t, newMembers(t, nodes.BuildRelease(t, nodes.LastRelease), 1))[0]
	first.Terminate()
	first.Program = larderProgram
	first.Start()
	lowestCount := func() time.Duration {
		if u := clusterStatus(t, first).Upgrade; u != nil && u.SecondsLeft != nil {
			return 24*time.Hour - time.Duration(*u.SecondsLeft)*time.Second
		}
		return 0
	}
	eventually(t, "the countdown has begun", func() bool { return lowestCount() >= 3*time.Second })

	started := time.Now()
	newMember(t, first).Start()
	awaitUpgraded(t, first, 2)
	eventually(t, "the new node has counted more than its own age", func() bool { return lowestCount() > time.Since(started) })
}
