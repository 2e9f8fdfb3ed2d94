// Package demo implements larder demo: a cluster of real processes on loopback, a small application, and failures on request.
//
//	demo.go     the steps, and what they print
//	cluster.go  the processes and their directory
//	load.go     the application: a cache and a job queue
//	ledger.go   the record of acknowledged writes
//	client.go   a client that moves to the next node after an error
//	keys.go     key presses
//
// Every reported number comes from the application's own requests.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/status"
)

// Step is an action on the running cluster.
type Step string

// The steps.
const (
	Kill Step = "kill" // kill the queue's leader, restart it, and read the data back
	Add  Step = "add"  // add a node, and wait until the cluster has rebalanced
)

const (
	firstNodes = 3
	maxNodes   = 6
	// stepTimeout limits the start, and each step.
	stepTimeout = 3 * time.Minute
	// observeTime is how long the application runs before a scheduled step, and after a kill.
	observeTime  = 2 * time.Second
	pollInterval = 200 * time.Millisecond
)

const keysHelp = "Press k to kill the leader, a to add a node, or q to quit."

// Options configures Run.
type Options struct {
	Program string // the path of larder
	Out     io.Writer
	// Keys receives the steps that the user asks for. If it is nil, Run follows Schedule.
	Keys     <-chan Step
	Schedule []Step
}

type demo struct {
	Options
	cluster *localCluster
	ledger  ledger
}

// Run runs the demo until its schedule or ctx ends, and removes its processes and files. It fails if a write is lost.
func Run(ctx context.Context, o Options) (err error) {
	runtime.LockOSThread() // the kernel kills the nodes when the thread that has started them exits
	defer runtime.UnlockOSThread()
	d := &demo{Options: o}
	if d.cluster, err = newLocalCluster(o.Program); err != nil {
		return err
	}
	defer func() {
		if ctx.Err() != nil && !errors.Is(err, errLost) {
			err = nil
		}
		if closeErr := d.cluster.close(); closeErr != nil {
			err = errors.Join(err, closeErr)
			return
		}
		d.printf("\nStopped the nodes, and removed their data.\n")
	}()
	if err := withTimeout(ctx, d.start); err != nil {
		return err
	}
	defer startLoad(ctx, d.cluster.clientAddresses(), &d.ledger)()
	for {
		var step Step
		if step, err = d.nextStep(ctx); step == "" {
			return err
		}
		if err := withTimeout(ctx, map[Step]func(context.Context) error{Kill: d.killLeader, Add: d.addNode}[step]); err != nil {
			return err
		}
	}
}

func withTimeout(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stepTimeout, fmt.Errorf("the step has not finished within %v", stepTimeout))
	defer cancel()
	return step(ctx)
}

// printf ignores errors. A closed pipe ends the demo by its signal.
func (d *demo) printf(format string, args ...any) { _, _ = fmt.Fprintf(d.Out, format, args...) }

// nextStep waits for the next step. It returns "" at the end.
func (d *demo) nextStep(ctx context.Context) (step Step, err error) {
	if d.Keys != nil {
		d.printf("\n%s\n", keysHelp)
		select {
		case step = <-d.Keys:
		case <-ctx.Done():
		}
		return step, nil
	}
	if len(d.Schedule) == 0 {
		return "", nil
	}
	if err := sleep(ctx, observeTime); err != nil {
		return "", err
	}
	step, d.Schedule = d.Schedule[0], d.Schedule[1:]
	d.printf("\n")
	return step, nil
}

func (d *demo) start(ctx context.Context) error {
	d.printf("Starting %d nodes in %s\n", firstNodes, d.cluster.dir)
	if err := d.cluster.bootstrap(ctx); err != nil {
		return err
	}
	first := d.cluster.nodes[0]
	d.printf("\n  console:  http://%s/\n  client:   redis-cli -p %d\n\n", loopback(first.port+adminPortOffset), first.port)
	d.printf("An application now uses a cache in database %d, and a job queue in database %d.\n", cacheDB, queueDB)
	return nil
}

// killLeader is the step Kill.
func (d *demo) killLeader(ctx context.Context) error {
	var victim *node
	err := d.cluster.await(ctx, func(r *status.Report) bool {
		victim = d.cluster.leaderOf(r, queueDB)
		return victim != nil && r.Settled && d.ledger.count() > 0
	})
	if err != nil {
		return err
	}
	d.ledger.resetPause()
	victim.kill()
	d.printf("Killed node %d, the leader of the queue, with SIGKILL.\n", victim.number)
	for before := d.ledger.count(); d.ledger.count() <= before+1; { // one reply may have been in flight
		if err := sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	if err := sleep(ctx, observeTime); err != nil {
		return err
	}
	pause := d.ledger.longestPause()
	if err := d.cluster.launch(victim); err != nil {
		return err
	}
	if err := d.cluster.await(ctx, isHealthy); err != nil {
		return err
	}
	d.printf("Restarted node %d. It has caught up, and this is read from it:\n\n", victim.number)
	d.printf("  pause of writes:      %d ms\n", pause.Milliseconds())
	return d.verify(ctx, victim)
}

// verify reads the queue back through a node, and prints the result.
func (d *demo) verify(ctx context.Context, through *node) error {
	acknowledged := d.ledger.snapshot()
	c := &client{addresses: []string{loopback(through.port)}, db: queueDB}
	defer c.close()
	stored, err := readJobs(ctx, c)
	for err != nil { // a leader may be changing
		if sleep(ctx, pollInterval) != nil {
			return fmt.Errorf("read the queue from node %d: %w", through.number, err)
		}
		stored, err = readJobs(ctx, c)
	}
	lost := acknowledged.countMissingFrom(stored)
	d.printf("  acknowledged writes:  %d\n  lost writes:          %d\n", acknowledged.countMissingFrom(nil), lost)
	if lost > 0 {
		return errLost
	}
	return nil
}

var errLost = errors.New("acknowledged writes are missing from the queue")

// addNode is the step Add.
func (d *demo) addNode(ctx context.Context) error {
	if len(d.cluster.nodes) == maxNodes {
		d.printf("The demo has at most %d nodes.\n", maxNodes)
		return nil
	}
	n, err := d.cluster.newNode()
	if err == nil {
		err = d.cluster.launch(n)
	}
	if err != nil {
		return err
	}
	d.printf("Started node %d. Without any command, the cluster gives it a part of the cache:\n\n", n.number)
	var printed string
	err = d.cluster.await(ctx, func(r *status.Report) bool {
		shares := d.cluster.sharesOf(r, cacheDB)
		if line := describeShares(shares); line != printed && hasLeaders(r) {
			d.printf("  %s\n", line)
			printed = line
		}
		return isHealthy(r) && shares[n.number-1] >= 0.75/float64(len(shares))
	})
	if err != nil {
		return err
	}
	d.printf("\nThe cluster has %d nodes and is at rest. This is read from the new node:\n\n", len(d.cluster.nodes))
	return d.verify(ctx, n)
}

func describeShares(shares []float64) string {
	parts := make([]string, len(shares))
	for i, share := range shares {
		parts[i] = fmt.Sprintf("node %d: %3.0f%%", i+1, 100*share)
	}
	return strings.Join(parts, "   ")
}

// sleep waits for a duration, or returns the cause for which ctx has ended.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
