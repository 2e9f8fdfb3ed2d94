package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// MaxBehind is how many entries a voter may be behind and still take the place of another at once.
const MaxBehind = 1000

// Outlook says what the loss of one more node would do, and names the nodes that are missing already.
func (r *Report) Outlook() string {
	o := r.outlook()
	var b strings.Builder
	if missing := r.missing(); len(missing) > 0 {
		fmt.Fprintf(&b, "%s: start %s again, or replace %s. ", verbFor(missing, "does not answer", "do not answer"), pronounFor(missing), pronounFor(missing))
	}
	switch {
	case len(o.oneShard) > 0:
		fmt.Fprintf(&b, "%s, and so takes no commands while there are %d shards: remove those without slots (larder cluster remove-shard).",
			verbFor(o.oneShard, "has cluster-enabled no", "have cluster-enabled no"), len(r.Groups)-1)
	case len(o.stopped) > 0:
		b.WriteString(verbFor(o.stopped, "takes no commands until a majority of its voters answers.", "take no commands until a majority of their voters answers."))
	case o.spare == 0 && o.alone != "":
		fmt.Fprintf(&b, "The loss of node %s stops %s, and its disk alone has all acknowledged writes: it is the only voter.", o.alone, joinWords(o.fragile))
	case o.spare == 0:
		fmt.Fprintf(&b, "The loss of one more node may stop %s.", joinWords(o.fragile))
	case o.spare == 1:
		b.WriteString("Any one node may be lost: the others go on, with all data.")
	default:
		fmt.Fprintf(&b, "Any %d nodes may be lost: the others go on, with all data.", o.spare)
	}
	if o.meta && len(o.stopped) == 0 {
		b.WriteString(" The meta group has no leader: until it has, the cluster cannot be changed.")
	}
	return b.String() + r.zoneWarning()
}

// outlook is what a report says of losses.
type outlook struct {
	stopped  []string // shards that take no writes
	fragile  []string // shards that the next loss may stop
	spare    int      // how many nodes any shard can lose
	alone    string   // the node that is the only voter of the fragile shards, if it is one node
	oneShard []string // nodes that serve a single shard, though there are several
	meta     bool     // the meta group has no leader
}

func (r *Report) outlook() (o outlook) {
	o.spare = MaxReplicas
	lone := map[NodeID]bool{}
	for _, g := range r.Groups {
		voters, ready := 0, 0
		for _, v := range g.Replicas {
			if v.Votes() {
				voters++
			}
			if v.Votes() && v.Answers && !v.Behind && v.Lag <= MaxBehind {
				ready++
			}
		}
		name, spare := fmt.Sprintf("shard %d", g.Group), max(ready-(voters/2+1), 0)
		switch {
		case g.Group == MetaGroup:
			o.meta = g.Leader == ""
			continue
		case g.Leader == "":
			o.stopped = append(o.stopped, name)
			continue
		case spare < o.spare:
			o.spare, o.fragile = spare, nil
			clear(lone)
		}
		if spare == o.spare {
			o.fragile = append(o.fragile, name)
			lone[loneVoter(&g, voters)] = true
		}
	}
	if len(lone) == 1 {
		for id := range lone {
			o.alone = r.nameOf(id)
		}
	}
	if len(r.Groups) > 2 {
		for _, n := range r.Nodes {
			if n.OneShard {
				o.oneShard = append(o.oneShard, "node "+r.nameOf(n.ID))
			}
		}
	}
	return o
}

// loneVoter is the only voter of a group; empty: there are others.
func loneVoter(g *GroupReport, voters int) NodeID {
	if voters == 1 {
		return g.Leader
	}
	return ""
}

// nameOf is a node as operators know it; empty: it is no node.
func (r *Report) nameOf(id NodeID) string {
	if n := find(r.Nodes, func(n *NodeReport) bool { return n.ID == id }); n != nil {
		return cmp.Or(n.Client, string(n.ID))
	}
	return string(id)
}

// missing are the nodes that do not answer.
func (r *Report) missing() (list []string) {
	for _, n := range r.Nodes {
		if !n.Answers {
			list = append(list, "node "+r.nameOf(n.ID))
		}
	}
	return list
}

// mostListed is how many things a sentence names.
const mostListed = 4

// joinWords returns a list as "a, b and c".
func joinWords(list []string) string {
	if len(list) > mostListed {
		list = append(slices.Clone(list[:mostListed-1]), fmt.Sprintf("%d more", len(list)-mostListed+1))
	}
	if len(list) < 2 {
		return strings.Join(list, "")
	}
	return strings.Join(list[:len(list)-1], ", ") + " and " + list[len(list)-1]
}

// verbFor returns the list as the subject of a sentence, with the verb in the right number.
func verbFor(list []string, one, several string) string {
	text := joinWords(list) + " " + several
	if len(list) == 1 {
		text = list[0] + " " + one
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func pronounFor(list []string) string {
	if len(list) == 1 {
		return "it"
	}
	return "them"
}
