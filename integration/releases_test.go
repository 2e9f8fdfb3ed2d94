package integration

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// firstRelease is the commit of 0.1.0, which had no backups.
const firstRelease = "dde43e7"

// releasesWithBackups maps the later versions to their commits.
var releasesWithBackups = map[string]string{"0.2.0": "0156cee", "0.3.0": "1cb021de", "0.4.0": "416502cf", "0.5.0": "2e226dab", "0.6.0": "d12c8775", "0.7.0": "16cf45dc", "0.8.0": "062e92ce", "0.9.0": "e8007651", "0.10.0": "32381d18", "0.11.0": "d0028277", "0.12.0": "86e78dfc", "0.13.0": "00257003", "0.14.0": nodes.LastRelease}

// moduleCommands and laterModuleCommands add the types of moduleReads to commandsBeforeCheckpoint and commandsAfterCheckpoint.
const (
	moduleCommands = `SELECT 0
JSON.SET json $ "{\"a\":1.5,\"list\":[],\"gone\":null}"
JSON.ARRAPPEND json $.list "{\"n\":#}" 300
BF.ADD bloom item:# 300
CF.ADD cuckoo item:# 300
CMS.INITBYDIM counts 500 4
CMS.INCRBY counts item:# 1# 300
TOPK.RESERVE top 5
TOPK.INCRBY top item:# 1# 300
TDIGEST.CREATE digest
TDIGEST.ADD digest #.5 2000`

	laterModuleCommands = `SELECT 0
JSON.NUMINCRBY json $..n 2
JSON.DEL json $.gone
BF.ADD bloom later
CF.ADD cuckoo later
CF.DEL cuckoo item:0
CMS.INCRBY counts later 7
TOPK.INCRBY top later:# 2#00 40
TDIGEST.ADD digest -#.25 700`
)

// hasCommand reports whether the server has a command.
func hasCommand(t testing.TB, conn *respConn, name string) bool {
	t.Helper()
	return strings.Contains(strings.ToUpper(conn.do(t, "COMMAND", "INFO", name)), name)
}

// runSupportedCommands is like runCommands, but omits the commands that the server does not have.
func runSupportedCommands(t *testing.T, conn *respConn, lines string) {
	t.Helper()
	known := slices.DeleteFunc(strings.Split(lines, "\n"), func(line string) bool { return !hasCommand(t, conn, strings.Fields(line)[0]) })
	runCommands(t, conn, strings.Join(known, "\n"))
}

// TestDataAndBackupsOfReleases lets each release write a checkpoint and a backup, and a log after both. The data directory,
// including the files of search indexes, and the restored backup must have the contents that the release itself reported.
func TestDataAndBackupsOfReleases(t *testing.T) {
	long.Test(t, "builds earlier releases")
	for version, commit := range releasesWithBackups {
		t.Run(version, func(t *testing.T) {
			location := filepath.Join(t.TempDir(), "backups")
			old := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0")
			old.Program = nodes.BuildRelease(t, commit)
			old.Start()
			conn := connect(t, old)
			runSupportedCommands(t, conn, commandsBeforeCheckpoint+"\n"+moduleCommands)
			conn.save(t)
			mustRun(t, old.Program, "backup", "now", "--addr", old.Addr(), "--to", location)
			runSupportedCommands(t, conn, commandsAfterCheckpoint+"\n"+laterModuleCommands)
			mustRun(t, old.Program, "backup", "mark", "end", "--addr", old.Addr())

			restored := newMember(t, nil)
			restore := []string{"restore", location, "--dir", restored.Dir, "--mark", "end"}
			eventually(t, "the log is archived up to the restore point", func() bool {
				_, err := runTool(old.Program, append(restore, "--dry-run")...)
				return err == nil
			})
			want := formatListing(t, old)
			old.Kill()
			if version != "0.2.0" && !strings.Contains(want, "TDIS-TYPE") {
				t.Fatalf("the release has not stored all types:\n%s", want)
			}

			t.Log("restoring the backup")
			mustRunLarder(t, restore...)
			checkListingAcrossRestarts(t, restored, want)
			t.Log("opening the data directory")
			checkListingAcrossRestarts(t, newLarder(t, old.Dir), want)
		})
	}
}
