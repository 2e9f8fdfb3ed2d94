package integration

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// awaitsUpgrade is what a node logs while its cluster is below the minimum feature level.
const awaitsUpgrade = "not serving: the cluster is not known to have feature level"

// startWithProgram starts stopped members with a binary. None of them needs to serve before the others run.
func startWithProgram(t *testing.T, program string, members ...*nodes.Server) {
	t.Helper()
	for _, m := range members {
		m.Program = program
		m.Launch()
	}
	for _, m := range members {
		if err := m.AwaitReady(); err != nil {
			t.Fatal(err)
		}
	}
}

// restartInTurn restarts one member at a time with a binary.
func restartInTurn(t *testing.T, program string, members []*nodes.Server) {
	t.Helper()
	for _, m := range members {
		m.Terminate()
		m.Program = program
		m.Start()
		awaitSettled(t, m, 3)
	}
}

// awaitWrite sets a key of database 0, once the node has a leader.
func awaitWrite(t *testing.T, via *nodes.Server, key, value string) {
	t.Helper()
	eventually(t, "SET succeeds through "+via.Addr(), func() bool { return replyText(t, via, "SET", key, value) == "OK" })
}

// TestFullStopUpgradeOfReleases kills three nodes of each release, which have a checkpoint and a later log. Two of them start on this
// release. The third, whose log is shorter, first returns with its old binary.
func TestFullStopUpgradeOfReleases(t *testing.T) {
	long.Test(t, "builds earlier releases")
	releases := maps.Clone(releasesWithBackups)
	releases["0.1.0"] = firstRelease
	for version, commit := range releases {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			testFullStop(t, version, startReleasedCluster(t, commit))
		})
	}
}

func testFullStop(t *testing.T, version string, members []*nodes.Server) {
	first, others := awaitLeader(t, members)
	late, conn := others[1], connect(t, first)
	runSupportedCommands(t, conn, commandsBeforeCheckpoint+"\n"+moduleCommands)
	for _, m := range members {
		connect(t, m).save(t)
	}
	runSupportedCommands(t, conn, commandsAfterCheckpoint+"\n"+laterModuleCommands)
	late.Kill()
	runCommands(t, conn, "SELECT 0\nSET release old\nRPUSH tail # 100")
	want := formatListing(t, first)
	first.Kill()
	others[0].Kill()

	startWithProgram(t, larderProgram, first, others[0])
	awaitLevel(t, metadata.MinLevel, first, others[0])
	awaitWrite(t, others[0], "release", "old")
	if strings.Contains(want, "user ada ") { // until the meta group has a leader, a node has the users of its checkpoint
		for _, m := range []*nodes.Server{first, others[0]} {
			eventually(t, m.Addr()+" has the current users", func() bool { return strings.Contains(formatListing(t, m), "user ada ") })
		}
	}
	wantSameListing(t, "with two nodes", want, formatListing(t, first))
	awaitWrite(t, first, "release", "new")
	want = formatListing(t, others[0])

	if version != metadata.PreviousRelease {
		late.Launch()
		eventually(t, "the old node is refused", func() bool {
			return strings.Contains(first.Output()+others[0].Output(), "upgrade the older node")
		})
		awaitWrite(t, first, "release", "new")
		wantClusterCLIError(t, first, "does not answer", "finalize")
		if late.HasExited() || strings.Contains(late.Output(), "needs a newer release") {
			t.Fatalf("the old node has received new entries:\n%s", late.Output())
		}
		late.Kill()
	}

	startWithProgram(t, larderProgram, late)
	awaitSettled(t, late, 3)
	awaitUpgraded(t, late, 3)
	awaitSameDigests(t, members)
	transferLeadership(t, members, late)
	mustClusterCLI(t, late, "finalize")
	awaitLevel(t, engine.FeatureLevel, members...)
	wantSameListing(t, "on the third node", want, formatListing(t, late))
}

// releaseBeforeLast is the release whose feature level an unfinalized cluster of the last release has.
const releaseBeforeLast = "0.13.0"

// startUnfinalizedCluster returns nodes of the last release that still have the feature level of the one before, and its binary.
func startUnfinalizedCluster(t *testing.T, count int) (members []*nodes.Server, last string) {
	t.Helper()
	earlier, last := nodes.BuildRelease(t, releasesWithBackups[releaseBeforeLast]), nodes.BuildRelease(t, nodes.LastRelease)
	members = formCluster(t, newMembers(t, earlier, count, "--election-timeout", "2000"))
	awaitWrite(t, members[0], "written", "by "+releaseBeforeLast)
	for _, m := range members {
		m.Terminate()
		startWithProgram(t, last, m)
		awaitSettled(t, m, count)
	}
	awaitLevel(t, metadata.MinLevel-1, members...)
	return members, last
}

// addMetricsPort gives a server a metrics port from its next start on.
func addMetricsPort(t *testing.T, s *nodes.Server) int {
	t.Helper()
	port := nodes.LocalPort(t)
	s.Directives = append(s.Directives, "--metrics-port", strconv.Itoa(port))
	return port
}

// healthCheck returns the status and the text of a health endpoint, or the error as the text.
func healthCheck(port int, name string) (status int, text string) {
	response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/%s", port, name))
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body) // the caller checks it
	return response.StatusCode, string(body)
}

// The first upgraded node waits, and the others keep serving. The remedy that it names works.
func TestRollingUpgradeNeedsAFinalizedCluster(t *testing.T) {
	long.Test(t, "builds earlier releases")
	members, last := startUnfinalizedCluster(t, 3)
	m := members[2]
	metricsPort := addMetricsPort(t, m)
	m.Terminate()
	m.Program = larderProgram
	m.Launch()
	m.AwaitOutput(t, awaitsUpgrade)
	status, text := healthCheck(metricsPort, "readyz")
	wantContains(t, fmt.Sprint(status, " ", text), "503", "start the other nodes", "return to "+metadata.PreviousRelease, "larder cluster finalize")
	if status, text := healthCheck(metricsPort, "livez"); status != http.StatusOK {
		t.Errorf("/livez returns %d %s, want 200", status, text)
	}
	wantClusterCLIError(t, members[0], "of which 2 respond", "wait", "--voters", "3", "--settled", "--timeout", "3s")
	awaitWrite(t, members[1], "written", "meanwhile")
	if redistest.Ping("tcp", m.Addr()) == nil {
		t.Error("the waiting node serves clients")
	}

	m.Terminate()
	startWithProgram(t, last, m)
	awaitSettled(t, m, 3)
	mustRun(t, last, "cluster", "finalize", "--addr", m.Addr())
	awaitLevel(t, metadata.MinLevel, members...)
	restartInTurn(t, larderProgram, members[2:])
	if got := replyText(t, m, "GET", "written"); got != "meanwhile" {
		t.Errorf("GET returns %q after the upgrade, want meanwhile", got)
	}
	awaitSameDigests(t, members)
}

// After a full stop, the last release may still join, and all nodes can return to it.
func TestRollbackAfterFullStop(t *testing.T) {
	long.Test(t, "builds earlier releases")
	members, last := startUnfinalizedCluster(t, 3)
	for _, m := range members {
		m.Kill()
	}
	first := members[0]
	metricsPort := addMetricsPort(t, first)
	first.Program = larderProgram
	first.Launch()
	first.AwaitOutput(t, awaitsUpgrade)
	startWithProgram(t, larderProgram, members[1])
	eventually(t, "the first node is ready", func() bool {
		status, _ := healthCheck(metricsPort, "readyz")
		return status == http.StatusOK
	})
	awaitWrite(t, first, "upgraded", "yes")

	startWithProgram(t, last, members[2])
	awaitSettled(t, first, 3)
	awaitLevel(t, metadata.MinLevel, members...)
	restartInTurn(t, last, members[:2])
	awaitSameDigests(t, members)
	if got := replyText(t, members[2], "MGET", "written", "upgraded"); !strings.Contains(got, "by "+releaseBeforeLast) || !strings.Contains(got, "yes") {
		t.Errorf("MGET returns %q after the rollback, want both values", got)
	}
}

// A new node learns the level of its cluster only by joining.
func TestRollingUpgradeDoesNotStartWithANewNode(t *testing.T) {
	long.Test(t, "builds an earlier release")
	members, _ := startUnfinalizedCluster(t, 1)
	first := members[0]
	added := newMember(t, first)
	added.Launch()
	added.AwaitOutput(t, awaitsUpgrade)
	awaitWrite(t, first, "written", "meanwhile")

	first.Terminate()
	startWithProgram(t, larderProgram, first)
	if err := added.AwaitReady(); err != nil {
		t.Fatal(err)
	}
	awaitUpgraded(t, first, 2)
	eventually(t, "the new node serves the data", func() bool { return replyText(t, added, "GET", "written") == "meanwhile" })
}
