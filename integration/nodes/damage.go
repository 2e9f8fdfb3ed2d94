package nodes

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// unreadableLog matches the fatal log line of a node that cannot continue without an unreadable entry of its log.
var unreadableLog = regexp.MustCompile(`^.*(which has to be applied, cannot be read|restart Raft: .*/log/.*(input/output error|is damaged at offset))`)

// ExitedOnUnreadableLog reports whether the last exit in a node's output is the one that docs/failures.md describes for an unreadable
// log. A service manager then starts the node again.
func ExitedOnUnreadableLog(output string) bool {
	at := strings.LastIndex(output, "exiting after a fatal error")
	return at >= 0 && unreadableLog.MatchString(output[at:])
}

// DamageEnabled reports whether the cluster was started with Options.Damage.
func (c *Cluster) DamageEnabled() bool { return c.options.Damage }

// CanFailReads reports whether Node.FailReads works.
func (c *Cluster) CanFailReads() bool {
	return !slices.ContainsFunc(c.Nodes, func(n *Node) bool { return n == nil || n.readFilter == nil })
}

// FailReads makes reads of the files fail with EIO, in this process of the node and in later ones. It replaces the
// previous set.
func (n *Node) FailReads(paths []string) {
	n.failsReads.Store(len(paths) > 0)
	if n.readFilter != nil {
		n.readFilter.set(paths)
	}
}

// StartScrub asks the node for a scrub of the cluster. The node may be down.
func (n *Node) StartScrub() {
	_, _ = n.cluster.RunCLI(time.Second, "cluster", "scrub", "--no-wait", "--addr", n.Addr())
}

// AwaitIntact repeats scrubs until one finds nothing, and no replica is damaged or unresponsive.
func (c *Cluster) AwaitIntact(timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		err := c.scrub(max(time.Until(deadline), timeout/2))
		if err == nil {
			c.Damaged = nil
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the cluster is not intact after %v: %w", timeout, err)
		}
	}
}

// scrub runs one scrub, and returns an error unless the cluster is intact.
func (c *Cluster) scrub(timeout time.Duration) error {
	if slices.ContainsFunc(c.Nodes, func(n *Node) bool { return n.failsReads.Load() }) {
		return errors.New("reads still fail")
	}
	if _, err := c.RunCLI(timeout, "cluster", "scrub", "--addr", c.Nodes[0].Addr()); err != nil {
		return err
	}
	r, err := c.Status(timeout, c.Nodes[0])
	if err != nil {
		return err
	}
	return CheckReplicas(&r)
}
