package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/larder-db/larder/integration/simulation/internal/replay"
)

// Each seed of make simulate has a process of its own. It then depends on no earlier seed, and a panic ends only that seed.

const (
	jobVariable = "LARDER_SIMULATION_JOB"
	// In the working directory of the process:
	resultFile = "result.json"
	outputDir  = "output"
)

// job is the input of a seed's process.
type job struct {
	Seed     uint64
	Features string
	Ordinary bool // it uses the ordinary runtime
	Trace    bool
	Mutation string
}

// command returns the command that runs the job again.
func (j job) command() string {
	command := fmt.Sprintf("make simulate SEEDS=1 SEED=%d FEATURES='%s'", j.Seed, strings.TrimSpace("only "+j.Features))
	if j.Mutation != "" {
		command += " MUTATIONS=" + j.Mutation
	}
	if j.Ordinary {
		command += " REPLAY=no"
	}
	return command
}

// result is the outcome of a job.
type result struct {
	Hash      string // of the schedule, the logs and the history
	Exercised FeatureSet

	failure string // empty if the seed has passed
	cpu     time.Duration
	dir     string
}

// TestSeed is the process of one seed.
func TestSeed(t *testing.T) {
	if os.Getenv(jobVariable) == "" {
		t.Skip("make simulate runs it")
	}
	var j job
	check(t, json.Unmarshal([]byte(os.Getenv(jobVariable)), &j))
	set, err := DrawFeatures(j.Seed, "only "+j.Features)
	check(t, err)
	dir, err := os.Getwd()
	check(t, errors.Join(err, os.Mkdir(outputDir, 0o755)))
	if replay.Active() {
		rng := newRand(j.Seed, "schedule")
		dir = replay.WorkDir
		cryptotest.SetGlobalRandom(t, uint64(j.Seed)) // a node that probes for TLS sends random bytes, which a plain port parses as commands
		check(t, replay.Start(replay.Options{ShuffleOneIn: pick(rng, 0, 1, 10, 100), YieldOneIn: pick(rng, 0, 0, 30, 300), Trace: j.Trace, Sync: syncRealFile}))
	}
	size := sizeOf(j.Seed)
	r := &Run{Seed: j.Seed, Features: set, MinDuration: size.minDuration, CopyObservation: size.copyObservation, Dir: dir, FailureDir: outputDir, StreamsLogs: true}
	exercised := r.Execute(t)
	text, err := json.Marshal(result{Hash: r.hash(), Exercised: exercised})
	check(t, errors.Join(err, os.WriteFile(resultFile, text, 0o644)))
	if j.Trace {
		f, err := os.Create(filepath.Join(outputDir, "schedule.txt"))
		check(t, errors.Join(err, replay.WriteTrace(f), f.Close()))
	}
}

// run runs the job in a new process. The caller discards the result.
func (j job) run(ctx context.Context) (r result) {
	program, err := os.Executable()
	if err == nil {
		r.dir, err = os.MkdirTemp("", "larder-seed-")
	}
	if err != nil {
		return result{failure: err.Error()}
	}
	input, _ := json.Marshal(j) // it never fails
	cmd := exec.CommandContext(ctx, program, "-test.run=^TestSeed$")
	cmd.Dir, cmd.Env = r.dir, []string{jobVariable + "=" + string(input), "LARDER_MUTATION=" + j.Mutation, "TZ=UTC", "GOGC=400", "GOMEMLIMIT=2GiB"}
	if j.Ordinary {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=2", "TMPDIR="+r.dir)
	} else {
		cmd.Env = append(cmd.Env, "GOMAXPROCS=1", "TMPDIR="+replay.WorkDir, fmt.Sprint(replay.SeedVariable, "=", j.Seed))
	}
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if text, readErr := os.ReadFile(filepath.Join(r.dir, resultFile)); readErr == nil {
		err = errors.Join(err, json.Unmarshal(text, &r))
	} else {
		r.Hash, err = "crashed", errors.Join(err, errors.New("the seed has no result"))
	}
	if err != nil && ctx.Err() == nil {
		r.failure = fmt.Sprintf("%s%v\n", output, err)
	}
	return r
}

// save copies the diagnostics to dir.
func (r result) save(dir string) error {
	return errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o755), os.CopyFS(dir, os.DirFS(filepath.Join(r.dir, outputDir))),
		os.WriteFile(filepath.Join(dir, "failure.txt"), []byte(r.failure), 0o644))
}

func (r result) discard() { _ = os.RemoveAll(r.dir) } // it is a temporary directory
