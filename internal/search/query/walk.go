package query

// Walk calls visit for n and, if visit returns true, walks each child of n in order.
func Walk(n Node, visit func(Node) bool) {
	if !visit(n) {
		return
	}
	switch n := n.(type) {
	case *And:
		for _, child := range n.Children {
			Walk(child, visit)
		}
	case *Or:
		for _, child := range n.Children {
			Walk(child, visit)
		}
	case *Not:
		Walk(n.Child, visit)
	case *Optional:
		Walk(n.Child, visit)
	}
}
