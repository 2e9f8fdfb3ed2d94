package simulation

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// The host name of a machine is its address with dashes for dots, followed by nameSuffix.
const nameSuffix = ".test"

// queryTimeout is how long a resolver waits for a lost query.
const queryTimeout = 5 * time.Second

// nameServer is the state of the name server, as the servers see it. The zero value answers at once.
type nameServer struct {
	loss  float64 // the chance that a query is lost
	delay time.Duration
	fails bool // it answers with an error
}

var nameServerFaults = map[string]nameServer{
	"is silent":               {loss: 1},
	"loses half of its input": {loss: 0.5},
	"is slow":                 {delay: 700 * time.Millisecond},
	"fails":                   {fails: true},
}

// setNameServer changes the name server's state until undo is called.
func (n *Network) setNameServer(s nameServer) (undo func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nameServer = s
	return func() { n.setNameServer(nameServer{}) }
}

// host returns the host that the node announces.
func (n *Node) host() string {
	n.ipChange.Lock()
	defer n.ipChange.Unlock()
	if n.cluster.hostNames {
		return strings.ReplaceAll(n.ip, ".", "-") + nameSuffix
	}
	return n.ip
}

// LookupHost is like net.Resolver.LookupHost. Faults do not affect the clients.
func (h *Host) LookupHost(ctx context.Context, host string) ([]string, error) {
	label, isName := strings.CutSuffix(host, nameSuffix)
	if !isName {
		return []string{host}, nil
	}
	n := h.network
	n.mu.Lock()
	s := n.nameServer
	if h.ip == clientIP {
		s = nameServer{}
	}
	if s.loss > 0 && n.rng.Float64() < s.loss {
		s.delay, s.fails = queryTimeout, true
	}
	n.mu.Unlock()
	if s.delay > 0 {
		select {
		case <-time.After(s.delay):
		case <-ctx.Done():
			return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true, UnwrapErr: ctx.Err()}
		}
	}
	if s.fails {
		return nil, &net.DNSError{Err: "server misbehaving", Name: host, IsTemporary: true}
	}
	return []string{strings.ReplaceAll(label, "-", ".")}, nil
}

// breakNameServer applies one of nameServerFaults.
func (c *Cluster) breakNameServer(rng *rand.Rand) (description string, undo func()) {
	name := pick(rng, slices.Sorted(maps.Keys(nameServerFaults))...)
	return "the name server " + name, c.Net.setNameServer(nameServerFaults[name])
}

// failNameServer may overlap with other faults, so only safety is checked.
func failNameServer(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	return c.breakNameServer(rng)
}

// failLeaderWithoutNames is failLeaderAlone during a fault of the name server. It lasts until forwarded calls would time out.
func failLeaderWithoutNames(r *Run, s history.Step, rng *rand.Rand) (string, func()) {
	if err := r.source.AwaitHealthy(); err != nil {
		return skipped + ": " + err.Error(), noUndo
	}
	time.Sleep(time.Second) // restarted nodes probe their peers
	fault, undoFault := r.source.breakNameServer(rng)
	defer undoFault()
	description, undo := failLeaderAlone(r, s, rng)
	defer undo()
	time.Sleep(callLifetime)
	return description + ", while " + fault, noUndo
}
