package nodes

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/larder-db/larder/internal/test/spawn"
	"github.com/larder-db/larder/lock"
)

// Node is one server of a cluster: a data directory, and the process that currently runs on it, if any. Its methods are safe for
// concurrent use, and do nothing if the node is already in the requested state.
type Node struct {
	Index   int
	Dir     string // the data directory
	LogPath string // the output of all its processes

	cluster   *Cluster
	namespace *namespace // nil for the test's own namespace
	ip        string
	port      int
	peerPort  int

	metricsPort int
	readFilter  *readFilter // nil if reads cannot fail
	failsReads  atomic.Bool

	mu struct {
		sync.Mutex
		process  *process // nil while none runs
		joinVia  *Node    // nil for the node that bootstraps the cluster
		paused   bool
		diskFull bool
		exitErr  error
	}
}

// process is one run of the server.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{}
	err    error // from Wait; valid once exited is closed

	outputStart int64 // offset in the file at Node.LogPath

	// Reasons for which the process may exit without being stopped. Protected by Node.mu.
	sawFullDisk, leaving bool
}

// Addr returns the node's client address.
func (n *Node) Addr() string { return net.JoinHostPort(n.ip, strconv.Itoa(n.port)) }

// MetricsAddr returns the node's metrics address. It needs Options.Metrics.
func (n *Node) MetricsAddr() string { return net.JoinHostPort(n.ip, strconv.Itoa(n.metricsPort)) }

// Name returns the node's name in logs: n1, n2 and so on.
func (n *Node) Name() string { return "n" + strconv.Itoa(n.Index+1) }

// Dial connects to the node as a client.
func (n *Node) Dial(timeout time.Duration) (*Conn, error) { return Dial(n.Addr(), timeout) }

// Start starts the node's process unless it is running. It does not wait until the node responds.
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.startLocked()
}

func (n *Node) startLocked() error {
	if n.mu.process != nil {
		select {
		case <-n.mu.process.exited:
		default:
			return nil
		}
	}
	output, err := os.OpenFile(n.LogPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer output.Close()
	outputStart, err := output.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	cmd := exec.Command(n.cluster.options.Binary, n.cluster.serverArgs(n, n.mu.joinVia)...)
	cmd.Stdout, cmd.Stderr = output, output
	if !n.cluster.options.Failover {
		cmd.Env = StableLeaderEnv()
	}
	var within func(start func() error) error
	if n.namespace != nil {
		within = n.namespace.run
	}
	if err := spawn.StartWithin(cmd, within); err != nil {
		return err
	}
	p := &process{cmd: cmd, exited: make(chan struct{}), sawFullDisk: n.mu.diskFull, outputStart: outputStart}
	n.mu.process, n.mu.paused = p, false
	go n.watch(p)
	return nil
}

// watch waits for the process to exit, and records an unexpected exit for ExitError. An exit is expected if the node is leaving
// the cluster, its log is unreadable, or its disk has been full. In the last two cases the node is restarted, once it has disk
// space. A lock order violation is always an error.
func (n *Node) watch(p *process) {
	p.err = p.cmd.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.exitErr == nil && p.cmd.ProcessState.ExitCode() == lock.ExitStatus {
		n.mu.exitErr = fmt.Errorf("%s violated the lock order: see %s", n.Name(), n.LogPath)
	}
	if n.mu.process == p {
		n.mu.process = nil
		exitErr := fmt.Errorf("%s exited unexpectedly: %v", n.Name(), p.err)
		switch {
		case p.leaving:
			exitErr = nil
		case n.exitedOnUnreadableLog(p):
			exitErr = n.startLocked()
		case p.sawFullDisk:
			exitErr = nil
			if !n.mu.diskFull {
				exitErr = n.startLocked()
			}
		}
		if n.mu.exitErr == nil {
			n.mu.exitErr = exitErr
		}
	}
	close(p.exited)
}

// ExitError returns an error if one of the node's processes has exited unexpectedly.
func (n *Node) ExitError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.exitErr
}

// detachProcess returns the running process, or nil, and makes its exit expected. The caller must terminate it.
func (n *Node) detachProcess() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.mu.process
	n.mu.process, n.mu.paused = nil, false
	return p
}

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() {
	if p := n.detachProcess(); p != nil {
		_ = p.cmd.Process.Kill() // it may already have exited
		<-p.exited
	}
}

// Stop sends SIGTERM and waits for the process to exit. It returns an error if the exit is not clean, or if the process has to be
// killed after a timeout.
func (n *Node) Stop() error {
	n.Resume()
	p := n.detachProcess()
	if p == nil {
		return nil
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // it may already have exited
	select {
	case <-p.exited:
		if status, ok := p.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() && status.Signal() == syscall.SIGTERM {
			return nil // the process had not yet installed its signal handler
		}
		if p.err != nil {
			return fmt.Errorf("%s did not shut down cleanly: %w", n.Name(), p.err)
		}
		return nil
	case <-time.After(waitTimeout):
		_ = p.cmd.Process.Kill()
		<-p.exited
		return fmt.Errorf("%s did not exit after SIGTERM", n.Name())
	}
}

// SetLeaving sets whether the node is being removed from the cluster, in which case its current process may exit.
func (n *Node) SetLeaving(leaving bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.process != nil {
		n.mu.process.leaving = leaving
	}
}

// Pause suspends the process until Resume.
func (n *Node) Pause() { n.signal(syscall.SIGSTOP, true) }

// Resume continues a paused process.
func (n *Node) Resume() { n.signal(syscall.SIGCONT, false) }

func (n *Node) signal(s syscall.Signal, paused bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.mu.process; p != nil && n.mu.paused != paused {
		_ = p.cmd.Process.Signal(s) // it may already have exited
		n.mu.paused = paused
	}
}

// Wipe kills the node and empties its disk. The next start joins as a new node.
func (n *Node) Wipe() error {
	n.Kill()
	entries, err := os.ReadDir(n.Dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(n.Dir, e.Name())))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.joinVia == nil && len(n.cluster.Nodes) > 1 {
		n.mu.joinVia = n.cluster.Nodes[1]
	}
	return err
}

// JoinVia sets the member through which a new or wiped node joins at its next start.
func (n *Node) JoinVia(member *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.joinVia = member
}

// Command sends one command on a new connection. An error reply is also returned as an error.
func (n *Node) Command(args ...string) (Reply, error) { return n.command(commandTimeout, args) }

// TryCommand is Command with a short timeout, for a node that may be down.
func (n *Node) TryCommand(args ...string) (Reply, error) { return n.command(tryTimeout, args) }

// IsLeader reports whether the node responds to ROLE as a master.
func (n *Node) IsLeader() bool {
	role, err := n.TryCommand("ROLE")
	return err == nil && len(role.Elements) > 0 && role.Elements[0].Text == "master"
}

func (n *Node) command(timeout time.Duration, args []string) (Reply, error) {
	conn, err := n.Dial(timeout)
	if err != nil {
		return Reply{}, err
	}
	defer conn.Close()
	replies, err := conn.Do(timeout, args)
	if err != nil {
		return Reply{}, err
	}
	if replies[0].IsError() {
		return replies[0], errors.New(replies[0].Text)
	}
	return replies[0], nil
}

// ballastPath returns the path of the file that fills the node's disk.
func (n *Node) ballastPath() string { return filepath.Join(n.Dir, "ballast") }

// FillDisk fills the node's private disk (see Options.DiskSize). The process may exit as a result.
func (n *Node) FillDisk() error {
	if n.cluster.options.DiskSize == 0 {
		return errors.New("the node has no private disk")
	}
	n.mu.Lock()
	n.mu.diskFull = true
	if n.mu.process != nil {
		n.mu.process.sawFullDisk = true
	}
	n.mu.Unlock()
	f, err := os.Create(n.ballastPath())
	if err != nil {
		return err
	}
	_, err = io.Copy(f, zeros{})
	if errors.Is(err, syscall.ENOSPC) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

// FreeDisk undoes FillDisk, and restarts the process if it has exited.
func (n *Node) FreeDisk() error {
	if err := os.Remove(n.ballastPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.diskFull = false
	return n.startLocked()
}

// zeros is an endless reader of zero bytes.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}
