package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/larder-db/larder/raftfsm/condition"
)

// LinkReport is a node's report on its links to the other voters of its shards, and to its leaders.
type LinkReport struct {
	Peers    []Link       `json:"peers"`
	Resigned *Resignation `json:"resigned,omitempty" doc:"Present if the node has recently given up leadership because of its links"`
}

// Link is the result of a node's probes of another node.
type Link struct {
	Node     NodeID `json:"node"`
	State    string `json:"state" enum:"good,doubtful,slow,down" doc:"Slow means that the link loses packets, or is congested"`
	Troubles int    `json:"troubles,omitempty" doc:"Probes that were slow or have failed"`
	Running  bool   `json:"running" doc:"The other node has answered, or there is other evidence that it has been running while the link was down"`
}

// To returns the link to a node, or nil if it is not probed. r may be nil.
func (r *LinkReport) To(id NodeID) *Link {
	if r == nil {
		return nil
	}
	return find(r.Peers, func(l *Link) bool { return l.Node == id })
}

// maxProbePadding limits the bytes that a probe may ask to have added to its response.
const maxProbePadding = 64 << 10

// Probe is like Health for the meta group, but lengthens the request and the response by the given number of bytes. from is
// the calling node.
func (c *Client) Probe(ctx context.Context, address string, from, id NodeID, padding int) (*Health, error) {
	query := fmt.Sprintf("node=%s&group=%d&from=%s", id, MetaGroup, from)
	if c.Progress != nil {
		p := c.Progress()
		query += "&progress=" + fmt.Sprintf(progressFormat, p.Generation, p.Steps)
	}
	return c.requestHealth(ctx, address, query, strings.Repeat(" ", padding))
}

// Progress says how far a node's data directory has advanced. A directory with fewer steps in the same generation is an older copy.
type Progress struct {
	Generation int64 `json:"generation,omitempty"` // see Node
	Steps      int64 `json:"steps,omitempty"`      // 0 if the progress is unknown
}

// progressFormat is the form of a Progress in a probe.
const progressFormat = "%d.%d"

// parseProgress returns the zero Progress if a probe has none.
func parseProgress(text string) (p Progress) {
	if _, err := fmt.Sscanf(text, progressFormat, &p.Generation, &p.Steps); err != nil {
		return Progress{}
	}
	return p
}

// padHealth returns the response to a request for h, as much longer as the request's body is long.
func padHealth(r *http.Request, h Health) (any, error) {
	body, err := readBody(r)
	return struct {
		Health
		Padding string `json:"padding,omitempty"`
	}{h, strings.Repeat(" ", min(len(body), maxProbePadding))}, err
}

// badLinks returns the links between running nodes that either end reports as slow or down, each once. If the ends
// differ, down prevails.
func (r *Report) badLinks() map[[2]NodeID]string {
	links := map[[2]NodeID]string{}
	for _, n := range r.Nodes {
		if n.Health == nil || n.Health.Links == nil {
			continue
		}
		for _, l := range n.Health.Links.Peers {
			if ends := linkBetween(n.ID, l.Node); l.State == "down" || l.State == "slow" && links[ends] == "" {
				if peer := find(r.Nodes, func(n *NodeReport) bool { return n.ID == l.Node }); peer != nil && (peer.Health != nil || l.Running) {
					links[ends] = l.State
				}
			}
		}
	}
	return links
}

func linkBetween(a, b NodeID) [2]NodeID { return [2]NodeID{min(a, b), max(a, b)} }

// networkWarning returns sentences about bad links, and about replicas that are stuck or cut off, or "".
func (r *Report) networkWarning(links map[[2]NodeID]string) (text string) {
	for _, kind := range [...]struct{ state, one, several string }{
		{"down", "is down, or drops large packets", "are down, or drop large packets"},
		{"slow", "loses packets, or is congested", "lose packets, or are congested"},
	} {
		var names []string
		for ends, state := range links {
			if a, b := r.nameOf(ends[0]), r.nameOf(ends[1]); state == kind.state {
				names = append(names, fmt.Sprintf("the link between %s and %s", min(a, b), max(a, b)))
			}
		}
		if slices.Sort(names); len(names) > 0 {
			text += sentenceFor(names, kind.one, kind.several) + ": check the network. "
		}
	}
	var stuck []string
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Answers && v.condition().Has(condition.Stuck) {
				stuck = append(stuck, fmt.Sprintf("node %s in %s (led by %s)", r.nameOf(v.Node), GroupName(g.Group), r.nameOf(g.Leader)))
			}
		}
	}
	if len(stuck) > 0 {
		text += sentenceFor(stuck, "acknowledges no entries: check its link to the leader, and its disk. ", "acknowledge no entries: check their links to the leaders, and their disks. ")
	}
	return text
}
