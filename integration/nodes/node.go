package nodes

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Node is one server of a cluster: a data directory, and the process that currently runs on it, if any. Its methods are safe for
// concurrent use, and do nothing if the node is already in the requested state.
type Node struct {
	Index   int
	Dir     string // the data directory
	LogPath string // the output of all its processes

	cluster *Cluster
	server  *Server // protected by mu, except for its address, which is constant after the first start

	metricsPort int
	readFilter  *readFilter // nil if reads cannot fail
	failsReads  atomic.Bool

	mu struct {
		sync.Mutex
		run      *supervisedRun // nil while no process runs
		diskFull bool
		exitErr  error
	}
}

// supervisedRun is a node's process, with the reasons for which it may exit without being stopped. Node.mu protects those.
type supervisedRun struct {
	*Process
	sawFullDisk, leaving bool
}

// Addr returns the node's client address.
func (n *Node) Addr() string { return n.server.Addr() }

// ClusterAddr returns the address at which the other nodes reach the node.
func (n *Node) ClusterAddr() string {
	return net.JoinHostPort(n.server.Host, strconv.Itoa(n.server.ClusterPort))
}

// MetricsAddr returns the node's metrics address. It needs Options.Metrics.
func (n *Node) MetricsAddr() string {
	return net.JoinHostPort(n.server.Host, strconv.Itoa(n.metricsPort))
}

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
	if n.mu.run != nil {
		return nil
	}
	err := n.server.launch()
	if err == nil {
		n.superviseLocked()
	}
	return err
}

// supervise begins to watch the server's latest process.
func (n *Node) supervise() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.superviseLocked()
}

func (n *Node) superviseLocked() {
	n.mu.run = &supervisedRun{Process: n.server.Process, sawFullDisk: n.mu.diskFull}
	go n.watch(n.mu.run)
}

// awaitReady waits until the node answers PING, or has exited unexpectedly.
func (n *Node) awaitReady() error { return awaitPing(n.Addr(), Timeout, n.ExitError) }

// watch waits for the process to exit, and records an unexpected exit for ExitError. An exit is expected if the node is leaving
// the cluster, its log is unreadable, or its disk has been full. In the last two cases the node is restarted, once it has disk
// space.
func (n *Node) watch(r *supervisedRun) {
	<-r.Exited()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.run != r {
		return
	}
	n.mu.run = nil
	var err error
	switch {
	case r.leaving:
	case n.cluster.DamageEnabled() && ExitedOnUnreadableLog(r.Output()):
		err = n.startLocked()
	case !r.sawFullDisk:
		err = fmt.Errorf("%s exited unexpectedly: %v", n.Name(), r.Cmd.ProcessState)
	case !n.mu.diskFull:
		err = n.startLocked()
	}
	if n.mu.exitErr == nil {
		n.mu.exitErr = err
	}
}

// ExitError returns an error if one of the node's processes has exited unexpectedly.
func (n *Node) ExitError() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.exitErr
}

// detachRun returns the running process, or nil, and makes its exit expected. The caller must terminate it.
func (n *Node) detachRun() *supervisedRun {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.mu.run
	n.mu.run = nil
	return r
}

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() {
	if r := n.detachRun(); r != nil {
		r.Kill()
	}
}

// Stop sends SIGTERM and waits for the process to exit. It returns an error if the exit is not clean, or if the process has to be
// killed after a timeout.
func (n *Node) Stop() error {
	r := n.detachRun()
	if r == nil {
		return nil
	}
	err := r.stop(syscall.SIGTERM, Timeout)
	if status, ok := r.Cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() && status.Signal() == syscall.SIGTERM {
		return nil // the process had not yet installed its signal handler
	}
	if err != nil {
		return fmt.Errorf("%s did not shut down cleanly: %w", n.Name(), err)
	}
	return nil
}

// SetLeaving sets whether the node is being removed from the cluster, in which case its current process may exit.
func (n *Node) SetLeaving(leaving bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.run != nil {
		n.mu.run.leaving = leaving
	}
}

// Pause suspends the process until Resume.
func (n *Node) Pause() { n.signal(syscall.SIGSTOP) }

// Resume continues a paused process.
func (n *Node) Resume() { n.signal(syscall.SIGCONT) }

func (n *Node) signal(s syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r := n.mu.run; r != nil {
		_ = r.Cmd.Process.Signal(s) // it may already have exited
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
	if n.server.seed == nil && len(n.cluster.Nodes) > 1 {
		n.server.JoinVia(n.cluster.Nodes[1].server)
	}
	return err
}

// JoinVia sets the member through which a new or wiped node joins at its next start.
func (n *Node) JoinVia(member *Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.server.JoinVia(member.server)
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
	if n.mu.run != nil {
		n.mu.run.sawFullDisk = true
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
