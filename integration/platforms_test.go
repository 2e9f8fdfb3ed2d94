package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/integration/nodes"
)

// lastUnportableRelease is the last release whose log gives other results on another CPU architecture.
const lastUnportableRelease = "0.8.0"

// platformProgram returns a binary of scripts/build-platforms.sh.
func platformProgram(t *testing.T, name string) string {
	t.Helper()
	dir := os.Getenv("LARDER_PLATFORMS")
	if dir == "" {
		t.Skip("only make test-platforms builds the servers for other platforms")
	}
	return filepath.Join(dir, name)
}

// platformCommands returns commands whose results would differ between CPUs or versions of Go without precautions. They write
// keys with a prefix.
func platformCommands(prefix string) string {
	const numbers = "local list = {0/0, 1/0, -1/0, 0, -1e-320, 0.1, -2.5, 710, 2^31, -2^31-1, 2^53, 2^63, 2^64, -2^64, 1e300} "
	return strings.ReplaceAll(`SELECT 0
ZADD %a #.1 # 200
ZADD %b 1#.7 # 200
ZINTERSTORE %inter 2 %a %b WEIGHTS 0.3 0.7
ZUNIONSTORE %union 2 %a %b WEIGHTS 0.3 0.7
ZINCRBY %a 0.#3 # 20
INCRBYFLOAT %float 0.#1 20
GEOADD %places 13.#7 52.#3 # 100
GEOSEARCHSTORE %near %places FROMLONLAT 13.4 52.5 BYRADIUS 60 km STOREDIST
PFADD %visitors # 300
EVAL "return redis.call('SET', KEYS[2], redis.call('PFCOUNT', KEYS[1]))" 2 %visitors %count
EVAL "redis.call('SET', KEYS[1], 'HYLL' .. string.char(0):rep(4) .. string.char(255):rep(12296)) redis.call('SET', KEYS[1], redis.call('PFCOUNT', KEYS[1]))" 1 %overflow
TDIGEST.CREATE %digest COMPRESSION 20
TDIGEST.ADD %digest #.37 400
EVAL "return redis.call('RPUSH', KEYS[2], unpack(redis.call('TDIGEST.QUANTILE', KEYS[1], 0.01, 0.37, 0.9)))" 2 %digest %quantiles
TOPK.RESERVE %top 3 4 3 0.93
TOPK.ADD %top # 100
BF.RESERVE %bloom# 0.0#7 1#3 12
CMS.INITBYPROB %counts# 0.0#7 0.0#3 12
JSON.SET %json $ "[1.1, \"\xc9\xa4\", \"\xea\x9f\x8b\"]"
JSON.NUMMULTBY %json $[0] 1.#3 20
JSON.DEL %json "$[?(@=~\"(?i)\\\\x{264}\")]"
EVAL "`+numbers+`for _, x in ipairs(list) do redis.call('RPUSH', KEYS[1], struct.pack('fdi8I8', x, x, x, x), cmsgpack.pack(x), bit.tobit(x)) end" 1 %packed
EVAL "`+numbers+`for _, library in ipairs{math, bit} do for _, f in pairs(library) do for _, x in ipairs(list) do for _, y in ipairs{x, 0.3} do `+
		`local ok, z = pcall(f, x, y) redis.call('APPEND', KEYS[1], type(z) == 'number' and struct.pack('dd', z, x * y + z) or tostring(z)) end end end end" 1 %functions`, "%", prefix)
}

// TestPlatformsReplayOneLog lets one build write a log before and after the finalization, and another replay it from the data
// directory and from a backup.
func TestPlatformsReplayOneLog(t *testing.T) {
	for _, name := range []string{"arm64", "amd64-v3"} {
		other := platformProgram(t, name)
		t.Run("to "+name, func(t *testing.T) { testReplayByAnotherBuild(t, larderProgram, other) })
		t.Run("from "+name, func(t *testing.T) { testReplayByAnotherBuild(t, other, larderProgram) })
	}
}

func testReplayByAnotherBuild(t *testing.T, writer, reader string) {
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--maxmemory", "256mb", "--backup-to", location, "--backup-log-interval", "1", "--backup-interval", "0")
	s.StartTimeout = 5 * time.Minute // under emulation
	s.Program = nodes.BuildRelease(t, releasesWithBackups[lastUnportableRelease])
	s.Start()
	s.Terminate()

	s.Program = writer
	s.Start()
	mustRunLarder(t, "backup", "now", "--addr", s.Addr())
	runCommands(t, connect(t, s), platformCommands("before:"))
	mustClusterCLI(t, s, "finalize")
	eventually(t, "the finalization is logged", func() bool { return strings.Contains(s.Output(), "the upgrade is finalized") })
	runCommands(t, connect(t, s), platformCommands("after:")+"\n"+`EVAL "return redis.call('SET', KEYS[1], struct.pack('ff', -(0/0), math.log(-1)))" 1 signs`)
	want, digest := formatListing(t, s), replyText(t, s, "DEBUG", "LARDER-DIGESTS")

	restored := restoreLatest(t, reader, location, "end", s)
	wantSameListing(t, "after a restore", want, formatListing(t, restored))
	s.Kill()
	s.Program = reader
	s.Start()
	wantSameListing(t, "after a replay", want, formatListing(t, s))
	if got := replyText(t, s, "DEBUG", "LARDER-DIGESTS"); got != digest {
		t.Errorf("the digest is %s after a replay, want %s", got, digest)
	}
}

// TestPlatformsRollingMove moves an upgraded cluster to arm64 one node at a time. One node arrives without data, and so applies
// the entries of lastUnportableRelease.
func TestPlatformsRollingMove(t *testing.T) {
	arm64 := platformProgram(t, "arm64")
	members := startReleasedCluster(t, releasesWithBackups[lastUnportableRelease], "--maxmemory", "256mb")
	runCommands(t, connect(t, members[0]), platformCommands("released:"))
	for _, m := range members {
		m.Kill() // without a checkpoint, the log stays complete
	}
	startWithProgram(t, larderProgram, members...)
	awaitSettled(t, members[0], 3)
	awaitUpgraded(t, members[0], 3)
	mustClusterCLI(t, members[0], "finalize")
	awaitLevel(t, engine.FeatureLevel, members...)

	for i, m := range []*nodes.Server{members[2], members[1], members[0]} {
		if m.Terminate(); i == 0 {
			m.Dir = t.TempDir()
		}
		m.Program, m.StartTimeout = arm64, 5*time.Minute
		m.Start()
		awaitSettled(t, m, 3)
		transferLeadership(t, members, m)
		runCommands(t, connect(t, m), platformCommands(strconv.Itoa(i)))
		// An emulated follower would fall behind writers that do not wait for it.
		load := startUpgradeLoad(t, strconv.Itoa(i), []*nodes.Server{m})
		load.await()
		load.stop()
		load.verify(m)
		awaitSameDigests(t, members)
	}
}

// TestPlatformsHaveNoImplicitFusion checks the state machine's code for arm64. It may contain a fused instruction only where the
// source calls math.FMA, and may not call the functions of package math that round differently on each CPU.
func TestPlatformsHaveNoImplicitFusion(t *testing.T) {
	const module = "github.com/larder-db/larder/"
	listing, err := exec.Command("go", "tool", "objdump", "-s", "^"+module+`engine(\.|/(command|keyspace|reply|rights|script|value))`, platformProgram(t, "arm64.bin")).Output()
	if err != nil {
		t.Fatal(err)
	}
	explicit := map[string]bool{} // as file:line, without the directory
	calls, err := exec.Command("grep", "-rno", "--include=*.go", `math\.FMA(`, "../engine").Output()
	if err != nil {
		t.Fatal(err)
	}
	for call := range strings.FieldsSeq(string(calls)) {
		explicit[filepath.Base(strings.TrimSuffix(call, ":math.FMA("))] = true
	}
	inexact := regexp.MustCompile(`^(FN?M(ADD|SUB)[SD] |CALL math\.(?i:(arch)?(exp|log|pow\(|a?sin|a?cos|a?tan|hypot|cbrt|erf|l?gamma)))`)
	function, found := "", 0
	for line := range strings.Lines(string(listing)) {
		switch fields := strings.Fields(line); {
		case len(fields) > 1 && fields[0] == "TEXT":
			function = strings.TrimPrefix(fields[1], module)
		case len(fields) < 5 || !inexact.MatchString(fields[3]+" "+fields[4]):
		case explicit[fields[0]]:
			found++
		default:
			t.Errorf("%s has %s %s at %s: convert the product with float64(), or use a function of package value", function, fields[3], fields[4], fields[0])
		}
	}
	if found == 0 {
		t.Error("the listing lacks the instructions of math.FMA")
	}
}
