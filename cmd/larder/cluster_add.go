package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/larder-db/larder/cluster/status"
)

type clusterAddCmd struct {
	adminTarget
	Node    string        `arg:"" optional:"" help:"Client address of the new node. Waits until it has joined and received its replicas." placeholder:"HOST:PORT"`
	Timeout time.Duration `help:"Maximum time to wait." default:"10m"`
}

// Help is shown below the options.
func (*clusterAddCmd) Help() string {
	return "A node joins with larder cluster join, or when it is started with cluster-join. Without an address, this command prints instructions; with one, it waits for that node."
}

func (c *clusterAddCmd) Run() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	if c.Node == "" {
		return c.printInstructions(os.Stdout, sharedOptions(client))
	}
	r, err := awaitStatus(client, c.Timeout, func(r *status.Report) string { return cmp.Or(joinPending(r, c.Node), laggingVoter(r, false)) })
	warnOfDirectives(&r, c.Node)
	return err
}

// joinPending describes why the node at address has not finished joining, or returns "".
func joinPending(r *status.Report, address string) string {
	for _, n := range r.Nodes {
		switch {
		case n.Client != address:
		case !n.Answers:
			return "the node does not respond"
		case !r.Settled:
			return "changes are in progress"
		default:
			return ""
		}
	}
	return "no member has the address " + address + ": start the node with --cluster-join, and check its log"
}

// printInstructions prints how to add a node. options is the result of sharedOptions.
func (c *clusterAddCmd) printInstructions(w io.Writer, options string) error {
	member := c.Addr
	if member == "" {
		return errors.New("--addr is empty")
	}
	_, err := fmt.Fprintf(w, `Run larder cluster init on a member, and the larder cluster join that it prints on the new machine.

To configure the node yourself instead, start it like this:

  larder server --dir DIR --port PORT --cluster-join %s --cluster-secret SECRET%s

SECRET is the members' cluster-secret (or use tls-cluster with certificates, if they do). The members must be able to reach
the node's cluster-port, which defaults to PORT + 10000. Replicas are rebalanced as soon as the node has joined.
To wait until it has received its replicas, run:

  larder cluster add --addr %s HOST:PORT
`, member, options, member)
	return err
}
