package stepcosts

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/workloads"
	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

const (
	scaledKeys    = 2000 // see Workload.Scaled; large collections still have several nodes
	warmUpRounds  = 1
	countedRounds = 8
	stepsPerRound = 64 // a multiple of every workload's Depth

	// warmUpSteps run one at a time after the setup. Its writes have made the server expect changes, and the server needs up
	// to 128 pipelines to notice that a workload makes none.
	warmUpSteps = 160

	// stepInterval is the time between steps in their arguments. The real time would make the requests depend on the machine.
	stepInterval = 10 * time.Millisecond
)

var handlerRunCount atomic.Int64

func TestMain(m *testing.M) {
	runtime.MemProfileRate = 0 // see profile
	front.LookupCounter = new(atomic.Int64)
	countHandlerRuns(command.Table())
	os.Exit(m.Run())
}

// countHandlerRuns wraps the handlers of the commands and their subcommands.
func countHandlerRuns(commands []command.Command) {
	for i := range commands {
		c := &commands[i]
		countHandlerRuns(c.Sub)
		if handler := c.Do; handler != nil {
			c.Do = func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
				handlerRunCount.Add(1)
				handler(tx, args, w)
			}
		}
	}
}

// testServer is a single node in this process.
type testServer struct {
	t        *testing.T
	socket   string
	observer *redistest.Client
	periodic periodicAllocations
}

func startServer(t *testing.T) *testServer {
	dir, err := os.MkdirTemp("", "larder") // short enough for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // at worst, the directory remains
	s := &testServer{t: t, socket: filepath.Join(dir, "s")}
	// The slow log allocates, and on a busy machine any command can be slow.
	args := []string{"--dir", dir, "--port", "0", "--unixsocket", s.socket, "--maxmemory", "256mb", "--io-threads", "1",
		"--appendfsync", "no", "--election-timeout", "5000", "--slowlog-log-slower-than", "60000000"}
	c, _, err := config.Load(config.Options{Version: node.Version, Args: args})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), redistest.Timeout)
	defer cancel()
	srv, err := server.StartWith(ctx, c, slog.New(slog.DiscardHandler), server.Options{OneOfMany: true, SkipFairness: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		srv.Stop(false)
		if err := srv.Wait(); err != nil {
			t.Errorf("stopping the server: %v", err)
		}
	})
	s.observer = redistest.NewClient(t, s.dial())
	for _, request := range []string{"SELECT 9", "SET k v EX 3600", "SAVE"} { // some periodic tasks skip an empty store
		s.observer.Must(request, "+OK\r\n")
	}
	s.periodic = observeIdleProcess()
	return s
}

func (s *testServer) dial() net.Conn {
	conn, err := net.Dial("unix", s.socket)
	if err == nil {
		err = conn.SetDeadline(time.Now().Add(redistest.Timeout))
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return conn
}

// measure returns the costs per step in each round. Every call sends the same requests.
func (s *testServer) measure(w workloads.Workload) (rounds []costs) {
	conn := s.dial()
	defer conn.Close()
	now := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	w = w.Scaled(scaledKeys)
	unpipelined := w
	unpipelined.Depth = 1
	client, warmUpClient := workloads.NewClient(conn, w, 1), workloads.NewClient(conn, unpipelined, 2)
	step, err := warmUpClient.SetUp(now)
	if err != nil {
		s.t.Fatalf("the setup of %q: %v", w.Name, err)
	}
	runSteps := func(c *workloads.Client, depth, steps int) {
		for end := step + steps; step < end; step += depth {
			now = now.Add(time.Duration(depth) * stepInterval)
			if err := c.RunPipeline(step, now); err != nil {
				s.t.Fatalf("%q: %v", w.Name, err)
			}
		}
	}
	runSteps(warmUpClient, 1, warmUpSteps)
	for range warmUpRounds + countedRounds {
		round := s.count(func() { runSteps(client, w.Depth, stepsPerRound) })
		for i := range round {
			round[i] /= stepsPerRound
		}
		rounds = append(rounds, round)
	}
	return rounds[warmUpRounds:]
}

// count returns the costs of the process during a call of run.
func (s *testServer) count(run func()) (c costs) {
	index := s.appliedIndex()
	c[allocations] = float64(s.periodic.countOthers(func() {
		handlerRunCount.Store(0)
		front.LookupCounter.Store(0)
		run()
		c[handlerRuns], c[keyLookups] = float64(handlerRunCount.Load()), float64(front.LookupCounter.Load())
	}))
	c[logEntries] = float64(s.appliedIndex() - index)
	return c
}

func (s *testServer) appliedIndex() int {
	info := s.observer.Do("INFO", "larder")
	_, rest, _ := strings.Cut(info, "raft_applied_index:")
	digits, _, _ := strings.Cut(rest, "\r\n")
	index, err := strconv.Atoi(digits)
	if err != nil {
		s.t.Fatalf("INFO has no raft_applied_index: %q", info)
	}
	return index
}
