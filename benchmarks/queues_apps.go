package main

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// queuePrograms take the server's URL from REDIS_URL, and the path of their ledger from LEDGER. With the argument "version" they
// print their framework's version, and with "produce" they enqueue ten jobs per second until they are stopped.
//
//go:embed queues_jobs.js queues_jobs.py queues_jobs.rb
var queuePrograms embed.FS

// framework is an installed job framework.
type framework struct {
	name, version string
	program       []string // the command of its entry in queuePrograms
	worker        []string
	dir           string // contains queuePrograms
	env           []string
}

// findFrameworks returns the frameworks that are installed, and notes the others.
func (b *bench) findFrameworks() (found []*framework, err error) {
	o, dir := &b.queuesOptions, filepath.Join(b.dir, "queues")
	if err := os.CopyFS(dir, queuePrograms); err != nil {
		return nil, err
	}
	modules, err := filepath.Abs(filepath.Join(o.nodeModules, "node_modules"))
	if err != nil {
		return nil, err
	}
	python := o.python
	if filepath.Base(python) != python { // the programs run in dir
		if python, err = filepath.Abs(python); err != nil {
			return nil, err
		}
	}
	inPython := []string{python, "queues_jobs.py"}
	for _, f := range []*framework{
		{name: "Sidekiq", program: []string{"ruby", "queues_jobs.rb"}, worker: []string{"sidekiq", "-r", "./queues_jobs.rb", "-c", "2"}},
		{name: "Celery", program: inPython, worker: []string{python, "-m", "celery", "-A", "queues_jobs", "worker", "-c", "2"}},
		{name: "RQ", program: inPython, worker: []string{python, "queues_jobs.py", "work"}},
		{name: "Huey", program: inPython, worker: []string{python, "-m", "huey.bin.huey_consumer", "queues_jobs.app", "-w", "2"}},
		{name: "BullMQ", program: []string{"node", "queues_jobs.js"}, worker: []string{"node", "queues_jobs.js", "work"}},
	} {
		f.dir, f.env = dir, []string{"FRAMEWORK=" + f.name, "NODE_PATH=" + modules}
		version, err := f.command(b.ctx, append(f.program, "version")).Output()
		if err != nil {
			b.report.note("%s is skipped: %v. make tools-all installs it; see also -queues-python and -queues-node.", f.name, err)
			continue
		}
		f.version = strings.TrimSpace(string(version))
		found = append(found, f)
	}
	if len(found) == 0 {
		return nil, errors.New("no job framework is installed")
	}
	return found, nil
}

// command returns a command that gets SIGTERM when ctx ends, so that a worker can stop its child processes.
func (f *framework) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Env = f.dir, append(os.Environ(), f.env...)
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, 15*time.Second
	killOnParentExit(cmd)
	return cmd
}

// queueApp is a producer and a supervised worker of one framework, with a database of their own.
type queueApp struct {
	*framework
	addr   string
	db     int
	ledger string // path
	output outputBuffer

	producer, supervisor *routine
	exits                int // of the worker; valid once the supervisor has stopped
}

// routine is a goroutine that runs until it is stopped.
type routine struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func startRoutine(ctx context.Context, run func(context.Context)) *routine {
	ctx, cancel := context.WithCancel(ctx)
	r := &routine{cancel, make(chan struct{})}
	go func() {
		defer close(r.done)
		run(ctx)
	}()
	return r
}

// stop cancels the routine and waits for it. r may be nil.
func (r *routine) stop() {
	if r != nil {
		r.cancel()
		<-r.done
	}
}

// start starts the programs, and waits until the first job has run.
func (a *queueApp) start(b *bench) error {
	a.ledger = filepath.Join(a.dir, fmt.Sprint("ledger-", a.db))
	if err := os.WriteFile(a.ledger, nil, 0o600); err != nil {
		return err
	}
	a.producer = startRoutine(b.ctx, func(ctx context.Context) { a.run(ctx, append(a.program, "produce")) })
	a.supervisor = startRoutine(b.ctx, a.supervise)
	err := b.poll(clusterTimeout, 100*time.Millisecond, func() (bool, error) {
		l, err := a.readLedger()
		return len(l.runs) > 0, err
	})
	if err != nil {
		return fmt.Errorf("no job has run: %w; %s", err, a.output.String())
	}
	return nil
}

// run runs a program until it exits or ctx ends.
func (a *queueApp) run(ctx context.Context, args []string) {
	cmd := a.command(ctx, args)
	cmd.Env = append(cmd.Env, fmt.Sprintf("REDIS_URL=redis://%s/%d", a.addr, a.db), "LEDGER="+a.ledger)
	cmd.Stdout, cmd.Stderr = &a.output, &a.output
	fmt.Fprintf(&a.output, "%s has ended: %v\n", args, cmd.Run())
}

// supervise restarts the worker a second after each exit.
func (a *queueApp) supervise(ctx context.Context) {
	for {
		a.run(ctx, a.worker)
		if ctx.Err() != nil {
			return
		}
		a.exits++
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}
	}
}

// stopProducer stops the producer. It fails if the producer has ended before, because its counts would then be incomplete.
func (a *queueApp) stopProducer() error {
	select {
	case <-a.producer.done:
		return fmt.Errorf("the producer has exited: %s", a.output.String())
	default:
		a.producer.stop()
		return nil
	}
}

// stop stops both programs. It may be called repeatedly.
func (a *queueApp) stop() {
	a.producer.stop()
	a.supervisor.stop()
}

func (a *queueApp) readLedger() (jobLedger, error) {
	text, err := os.ReadFile(a.ledger)
	return parseLedger(string(text)), err
}
