package metadata

import (
	"slices"
	"strings"
)

// Some directives should have the same value on all nodes, and the status reports those that do not. The required ones among them
// change what a leader's clients see. Each node records those in the metadata, and one that differs leads only if no other can.
//
// The common value is that of most nodes, so that a rolling restart can change it. In a tie, the oldest member decides. Gone nodes
// and nodes for read replicas do not count, because they do not lead.

// Directive is a node's value of a directive that all nodes should share.
type Directive struct {
	Name     string `json:"name"`
	Value    string `json:"value"`
	Default  bool   `json:"default,omitempty" doc:"The value is the directive's default"`
	Required bool   `json:"required,omitempty" doc:"A node with another value leads only if no other node can"`
}

// DirectiveReport is the common value of a directive, with the nodes that have another.
type DirectiveReport struct {
	Directive
	Differing map[NodeID]string `json:"differing,omitempty" doc:"The other values, by node ID"`
}

// EncodeDirectives returns the required ones of a node's directives as Node.Directives. Their values contain no spaces.
func EncodeDirectives(list []Directive) string {
	var pairs []string
	for _, d := range list {
		if d.Required {
			pairs = append(pairs, d.Name+"="+d.Value)
		}
	}
	return strings.Join(pairs, " ")
}

// DecodeDirectives is the inverse of EncodeDirectives.
func DecodeDirectives(text string) (list []Directive) {
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		list = append(list, Directive{Name: name, Value: value, Required: true})
	}
	return list
}

// CompareDirectives returns the common value of each directive. values has the directives of each of the nodes.
func CompareDirectives(nodes []Node, values [][]Directive) (reports []DirectiveReport) {
	type setting struct{ name, value string }
	votes := map[setting]int{}
	for i, n := range nodes {
		for _, d := range values[i] {
			if n.State != NodeGone && !n.ReadsOnly {
				votes[setting{d.Name, d.Value}]++
			}
		}
	}
	reportOf := func(name string) *DirectiveReport {
		return Find(reports, func(r *DirectiveReport) bool { return r.Name == name })
	}
	for _, d := range slices.Concat(values...) {
		switch r := reportOf(d.Name); {
		case r == nil:
			reports = append(reports, DirectiveReport{Directive: d})
		case votes[setting{d.Name, d.Value}] > votes[setting{r.Name, r.Value}]:
			r.Directive = d
		case d.Value == r.Value:
			r.Default = r.Default || d.Default // the metadata does not record it
		}
	}
	for i, n := range nodes {
		for _, d := range values[i] {
			r := reportOf(d.Name)
			if d.Value == r.Value {
				continue
			}
			if r.Differing == nil {
				r.Differing = map[NodeID]string{}
			}
			r.Differing[n.ID] = d.Value
		}
	}
	return reports
}

// Mismatches returns the nodes that differ from the common value of a required directive, each with the name of one.
func (d *Cluster) Mismatches() map[NodeID]string {
	if !slices.ContainsFunc(d.Nodes, func(n Node) bool { return n.Directives != d.Nodes[0].Directives }) {
		return nil
	}
	values := make([][]Directive, len(d.Nodes))
	for i, n := range d.Nodes {
		values[i] = DecodeDirectives(n.Directives)
	}
	names := map[NodeID]string{}
	for _, r := range CompareDirectives(d.Nodes, values) {
		for id := range r.Differing {
			names[id] = r.Name
		}
	}
	return names
}

// IsMismatched reports whether a node differs from the common value of a required directive. The metadata need not have its current
// entry yet.
func (d *Cluster) IsMismatched(n Node) bool {
	announced := Cluster{Nodes: slices.Clone(d.Nodes)}
	if entry := announced.Node(n.ID); entry != nil {
		entry.Directives = n.Directives
	} else {
		announced.Nodes = append(announced.Nodes, n)
	}
	return announced.Mismatches()[n.ID] != ""
}
