package status

// nodeWarning returns sentences about the nodes that lack CPU time, or whose disks are not healthy, or "".
func (r *Report) nodeWarning() (text string) {
	var starved []string
	for _, n := range r.Nodes {
		if n.Health != nil && n.Health.Starved {
			starved = append(starved, "node "+r.NameOf(n.ID))
		}
	}
	if len(starved) > 0 {
		text = SentenceFor(starved, "lacks CPU time: check its CPU limit and its machine's load. ", "lack CPU time: check their CPU limits and their machines' load. ")
	}
	for _, state := range []string{"stalled", "slow"} {
		var nodes []string
		for _, n := range r.Nodes {
			if n.Health != nil && n.Health.Disk == state {
				nodes = append(nodes, "node "+r.NameOf(n.ID))
			}
		}
		if len(nodes) > 0 {
			text += SentenceFor(nodes, "has a "+state+" disk: check its volume. ", "have "+state+" disks: check their volumes. ")
		}
	}
	return text
}
