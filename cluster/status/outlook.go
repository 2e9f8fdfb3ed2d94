package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/condition"
)

// MaxBehind is how many entries a voter may lag and still count as able to take over immediately.
const MaxBehind = condition.MaxLag

// Outlook describes, for operators, which nodes are unresponsive and what the loss of one more node would do.
func (r *Report) Outlook() string {
	findings, _ := r.findings()
	return strings.Join(findings, " ")
}

// AddVerdict sets Verdict, and its parts Problems and Tolerance.
func (r *Report) AddVerdict() {
	findings, tolerance := r.findings()
	r.Verdict, r.Tolerance = strings.Join(findings, " "), tolerance
	r.Problems = slices.DeleteFunc(findings, func(text string) bool { return text == tolerance })
}

// findings returns the parts of the Outlook. tolerance is the only one that is not a problem, or "" if a shard cannot serve.
func (r *Report) findings() (all []string, tolerance string) {
	add := func(texts ...string) {
		for _, text := range texts {
			if text = strings.TrimSpace(text); text != "" {
				all = append(all, text)
			}
		}
	}
	links := r.badLinks()
	o := r.outlook(links)
	add(r.damageWarning(), r.nodeWarning(), r.networkWarning(links), r.absenceWarning(&o, links), r.recoveryWarning())
	switch {
	case len(o.suspect) > 0:
		add(SentenceFor(o.suspect, "cannot serve commands until all of its voters answer", "cannot serve commands until all of their voters answer") +
			", because some may have lost writes, as in a power failure.")
	case len(o.stopped) > 0:
		add(SentenceFor(o.stopped, "cannot serve commands until a majority of its voters answers.", "cannot serve commands until a majority of their voters answers."))
	case len(o.electing) > 0:
		add(SentenceFor(o.electing, "cannot serve commands until it has elected a leader", "cannot serve commands until they have elected leaders") +
			", for which enough voters answer. If that lasts, check their links and disks.")
	case o.recovering:
	case o.tolerated == 0 && o.soleVoter != "":
		tolerance = fmt.Sprintf("The loss of node %s stops %s, and its disk alone has all acknowledged writes: it is the only voter.", o.soleVoter, joinWords(o.fragile))
	case o.tolerated == 0:
		tolerance = fmt.Sprintf("The loss of one more node may stop %s.", joinWords(o.fragile))
	case o.tolerated == 1:
		tolerance = "Any one node may be lost: the others continue, with all data."
	default:
		tolerance = fmt.Sprintf("Any %d nodes may be lost: the others continue, with all data.", o.tolerated)
	}
	if add(tolerance); o.metaLeaderless && len(o.stopped) == 0 {
		add("The meta group has no leader: the cluster cannot be changed until one is elected.")
	}
	add(r.machineWarning(), r.zoneWarning())
	add(r.directiveWarnings()...)
	add(r.Warnings...)
	return all, tolerance
}

// outlook is the fault tolerance that follows from a Report.
type outlook struct {
	electing       []string // shards without a leader that have the voters to elect one
	stopped        []string // the other shards without a leader
	suspect        []string // those of them that lack a voter, and may need a unanimous election
	stoppedIDs     []string // the IDs of the stopped shards
	recovering     bool     // a shard is being recovered
	fragile        []string // the shards that tolerate the fewest failures
	tolerated      int      // number of node failures that every shard tolerates
	soleVoter      string   // the only voter of all fragile shards, if there is such a node
	metaLeaderless bool     // the meta group has no leader
	metaStopped    bool     // it also lacks the voters to elect one
}

// outlook derives the fault tolerance from the report.
func (r *Report) outlook(links map[[2]metadata.NodeID]string) (o outlook) {
	o.tolerated = metadata.MaxReplicas
	lone := map[metadata.NodeID]bool{}
	for _, g := range r.Groups {
		var voters, answering, trusted int
		var ready []metadata.NodeID // that can reach each other
		for _, v := range g.Replicas {
			if !v.Votes() {
				continue
			}
			if voters++; v.Answers {
				if answering++; v.condition().MayVoteInMajority() {
					trusted++
				}
			}
			if v.Available() && !slices.ContainsFunc(ready, func(id metadata.NodeID) bool { return links[linkBetween(id, v.Node)] == "down" }) {
				ready = append(ready, v.Node)
			}
		}
		name, spare := GroupName(g.Group), max(len(ready)-(voters/2+1), 0)
		switch {
		case g.Group == metadata.MetaGroup:
			o.metaLeaderless = g.Leader == ""
			o.metaStopped = o.metaLeaderless && !g.AwaitsElection()
			continue
		case g.Recovery != nil:
			o.recovering = true
			continue
		case g.AwaitsElection():
			o.electing = append(o.electing, name)
			continue
		case g.Leader == "":
			o.stoppedIDs = append(o.stoppedIDs, fmt.Sprint(g.Group))
			if o.stopped = append(o.stopped, name); answering < voters && trusted < answering && 2*trusted <= voters {
				o.suspect = append(o.suspect, name)
			}
			continue
		case spare < o.tolerated:
			o.tolerated, o.fragile = spare, nil
			clear(lone)
		}
		if spare == o.tolerated {
			o.fragile = append(o.fragile, name)
			lone[soleVoter(&g, voters)] = true
		}
	}
	if len(lone) == 1 {
		for id := range lone {
			o.soleVoter = r.NameOf(id)
		}
	}
	return o
}

// soleVoter returns the leader of a group that has a single voter, and otherwise "".
func soleVoter(g *GroupReport, voters int) metadata.NodeID {
	if voters == 1 {
		return g.Leader
	}
	return ""
}

// NameOf returns a node's client address for display, or its ID if the address is unknown.
func (r *Report) NameOf(id metadata.NodeID) string {
	if n := metadata.Find(r.Nodes, func(n *NodeReport) bool { return n.ID == id }); n != nil && !metadata.IsVacated(n.Client) {
		return cmp.Or(n.Client, string(n.ID))
	}
	return string(id)
}

// absenceWarning returns advice about the nodes that did not answer, or "". It omits those that a bad link explains.
func (r *Report) absenceWarning(o *outlook, links map[[2]metadata.NodeID]string) string {
	explained := map[metadata.NodeID]bool{}
	for ends := range links {
		explained[ends[0]], explained[ends[1]] = true, true
	}
	var missing []string
	for _, n := range r.Nodes {
		if !n.Answers && !explained[n.ID] {
			missing = append(missing, "node "+r.NameOf(n.ID))
		}
	}
	if len(missing) == 0 {
		return ""
	}
	subject, pronoun := SentenceFor(missing, "does not answer", "do not answer"), pronounFor(missing)
	switch {
	case len(o.stopped) > 0 || o.metaStopped:
		return fmt.Sprintf("%s: start %s again with the same data, because a new node cannot take a voter's place now. "+
			"Only if that data is lost for good, see %s. ", subject, pronoun, o.recoveryCommand())
	case len(o.electing) > 0 || o.metaLeaderless:
		return fmt.Sprintf("%s: start %s again with the same data. ", subject, pronoun)
	}
	return fmt.Sprintf("%s: start %s again, or replace %[2]s. ", subject, pronoun)
}

// recoveryCommand returns the command with which the recovery of the stopped groups begins.
func (o *outlook) recoveryCommand() string {
	switch {
	case o.metaStopped:
		return "larder cluster recover"
	case len(o.stoppedIDs) > maxListed:
		return "larder cluster recover-shard --all"
	}
	return "larder cluster recover-shard " + strings.Join(o.stoppedIDs, " ")
}

// GroupName returns the name of a group in a sentence.
func GroupName(group uint32) string {
	if group == metadata.MetaGroup {
		return "the meta group"
	}
	return fmt.Sprintf("shard %d", group)
}

// maxListed is the maximum number of items that a message lists.
const maxListed = 4

// joinWords formats a list as "a, b and c", abbreviating it beyond maxListed items.
func joinWords(list []string) string {
	if len(list) > maxListed {
		list = append(slices.Clone(list[:maxListed-1]), fmt.Sprintf("%d more", len(list)-maxListed+1))
	}
	if len(list) < 2 {
		return strings.Join(list, "")
	}
	return strings.Join(list[:len(list)-1], ", ") + " and " + list[len(list)-1]
}

// SentenceFor returns a capitalized sentence with list as its subject, followed by the singular or the plural
// predicate.
func SentenceFor(list []string, one, several string) string {
	text := joinWords(list) + " " + several
	if len(list) == 1 {
		text = list[0] + " " + one
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// pronounFor returns "it" for a list of one item, and otherwise "them".
func pronounFor(list []string) string {
	if len(list) == 1 {
		return "it"
	}
	return "them"
}
