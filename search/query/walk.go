package query

import "github.com/larder-db/larder/search/schema"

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

// Fields returns the fields that n itself names, without those of its children.
func Fields(n Node) []*schema.Field {
	switch n := n.(type) {
	case *Term:
		if n.Named {
			return n.Fields
		}
	case *Tags:
		return []*schema.Field{n.Field}
	case *Range:
		return []*schema.Field{n.Field}
	case *Radius:
		return []*schema.Field{n.Field}
	case *Missing:
		return []*schema.Field{n.Field}
	case *Present:
		return []*schema.Field{n.Field}
	case *VectorRange:
		return []*schema.Field{n.Field}
	}
	return nil
}
