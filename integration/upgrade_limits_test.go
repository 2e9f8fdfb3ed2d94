package integration

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// firstReleaseWithLimits is the version that introduced DB.CONFIG and feeds.
const firstReleaseWithLimits = "0.5.0"

// outdatedDirective is a limit that the tests raise with DB.CONFIG. It would evict most of their keys.
var outdatedDirective = []string{"--db-config", "0 maxbytes 64kb policy allkeys-lru"}

// limitedData returns commands that store about 1.5 MB in database 0, with locks, cached values and a feed, and a queue
// in database 1. Trimming the list makes 0.5.0 store a size of about 6 MB for it, although it has 0.4 MB.
func limitedData(prefix string) string {
	return strings.NewReplacer("@", prefix, "KB", strings.Repeat("v", 1000), "BIG", strings.Repeat("b", 100_000)).Replace(`SELECT 1
RPUSH @jobs job:# 50
SELECT 0
RPUSH @list #BIG 70
RPUSH @list #KB 400
LTRIM @list 70 -1
SET @key:# KB 1000
CACHE.LOCK @lock:# owner 3600000 20
CACHE.FILL @page:# 0 3600000 KB GRACE 3600000 20
CACHE.FILL @absent:# 0 3600000 20`)
}

// countedBytes waits until a node has counted database 0, and returns its size.
func countedBytes(t *testing.T, s *nodes.Server) (bytes int) {
	t.Helper()
	size := regexp.MustCompile(`dbstat_0:keys=\d+,bytes=(\d+),estimated=0`)
	eventually(t, "database 0 is counted", func() bool {
		found := size.FindStringSubmatch(replyText(t, s, "INFO", "dbstats"))
		if found != nil {
			bytes, _ = strconv.Atoi(found[1]) // the pattern admits only digits
		}
		return found != nil
	})
	return bytes
}

func databaseSettings(t *testing.T, s *nodes.Server) string {
	t.Helper()
	return replyText(t, s, "DB.CONFIG", 0) + ", " + replyText(t, s, "DB.CONFIG", 1)
}

// The data directory and a backup of 0.5.0 have limits, locks, a feed, wrongly stored sizes, and a log with evictions.
func TestLimitsLocksAndFeedsOfReleases(t *testing.T) {
	long.Test(t, "builds an earlier release")
	location := filepath.Join(t.TempDir(), "backups")
	old := newMember(t, nil, append([]string{"--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0"}, outdatedDirective...)...)
	old.Program = nodes.BuildRelease(t, releasesWithBackups[firstReleaseWithLimits])
	old.Start()
	conn := connect(t, old)
	runCommands(t, conn, "DB.CONFIG 0 MAXBYTES 100mb\nDB.CONFIG 1 MAXBYTES 1mb POLICY noeviction\nFEED.CREATE changes PREFIX a:key: PREFIX b:key: MAXLEN 100\n"+limitedData("a:"))
	conn.save(t)
	mustRun(t, old.Program, "backup", "now", "--addr", old.Addr(), "--to", location)
	// 0.5.0 evicts locks, and so must the replay of its log.
	runCommands(t, conn, limitedData("b:")+"\nSELECT 2\nCACHE.LOCK lock:# "+strings.Repeat("o", 1000)+" 3600000 200\nDB.CONFIG 2 MAXBYTES 64kb POLICY allkeys-lru")
	eventually(t, "locks are evicted", func() bool {
		return regexp.MustCompile(`dbstat_2:keys=\d\d,`).MatchString(replyText(t, old, "INFO", "dbstats"))
	})
	runCommands(t, conn, "DB.CONFIG 2 MAXBYTES 0 POLICY default\nSELECT 0")
	mustRun(t, old.Program, "backup", "mark", "end", "--addr", old.Addr())
	restored := newMember(t, nil, outdatedDirective...)
	restore := []string{"restore", location, "--dir", restored.Dir, "--mark", "end"}
	eventually(t, "the log is archived up to the restore point", func() bool {
		_, err := runTool(old.Program, append(restore, "--dry-run")...)
		return err == nil
	})
	want, settings := formatListing(t, old), databaseSettings(t, old)
	records := replyText(t, old, "XRANGE", "changes", "-", "+")
	old.Kill()
	checkData := func(when string, s *nodes.Server) {
		t.Helper()
		want, got := want, formatListing(t, s)
		if s == restored { // a restore appends a reset record to the feed
			last := replyText(t, s, "XREVRANGE", "changes", "+", "-", "COUNT", 1)
			if all := replyText(t, s, "XRANGE", "changes", "-", "+"); all != records+" "+last || !strings.Contains(last, "reset") {
				t.Errorf("%s: the feed has %s, want %s and a reset record", when, all, records)
			}
			feed := regexp.MustCompile(`(?m)^0 "changes" .*$`)
			want, got = feed.ReplaceAllString(want, ""), feed.ReplaceAllString(got, "")
		}
		wantSameListing(t, when, want, got)
	}

	mustRunLarder(t, restore...)
	for _, s := range []*nodes.Server{restored, newLarder(t, old.Dir, outdatedDirective...)} {
		s.Start()
		if got := databaseSettings(t, s); got != settings {
			t.Errorf("the settings are %s, want %s", got, settings)
		}
		runCommands(t, connect(t, s), "DB.CONFIG 0 MAXBYTES 4mb") // above the real size, and below the stored one
		if bytes := countedBytes(t, s); bytes < 2<<20 || bytes > 7<<19 {
			t.Errorf("database 0 has %d bytes, want about 3 MB", bytes)
		}
		checkData("at the first start", s)
		s.Terminate()
		s.Start()
		countedBytes(t, s)
		checkData("after a restart", s)
	}
}

// After a full stop, every node leads once. No key of database 0 may be evicted, and the limit
// of database 2 must hold.
func TestFullStopUpgradeKeepsLimits(t *testing.T) {
	long.Test(t, "builds an earlier release and restarts every node of a cluster")
	members := startReleasedCluster(t, releasesWithBackups[firstReleaseWithLimits], outdatedDirective...)
	kilobyte := strings.Repeat("v", 1000)
	eventually(t, "the directive applies", func() bool { return strings.Contains(replyText(t, members[0], "DB.CONFIG", 0), "65536") })
	runCommands(t, connect(t, members[0]), "DB.CONFIG 0 MAXBYTES 1mb\nDB.CONFIG 2 MAXBYTES 100kb POLICY allkeys-lru\nSET key:# "+kilobyte+" 800")
	for _, m := range members {
		m.Kill()
	}
	startWithProgram(t, larderProgram, members...)
	awaitSettled(t, members[0], 3)
	for j, leader := range members {
		transferLeadership(t, members, leader)
		conn := connect(t, leader)
		runCommands(t, conn, fmt.Sprintf("DB.CONFIG 1 MAXBYTES %dmb\nSELECT 2\nSET %d:# %s 200", 1+j, j, kilobyte))
		eventually(t, "database 2 is within its limit", func() bool {
			return regexp.MustCompile(`dbstat_2:keys=[89]\d,`).MatchString(replyText(t, leader, "INFO", "dbstats"))
		})
		if keys, settings := replyText(t, leader, "DBSIZE"), replyText(t, leader, "DB.CONFIG", 0); keys != "800" || !strings.Contains(settings, "1048576") {
			t.Fatalf("under leader %d, database 0 has %s keys and the settings %s, want 800 keys and a limit of 1048576", j, keys, settings)
		}
	}
}
