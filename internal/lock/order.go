//go:build lockorder

package lock

import (
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// maxClasses is the number of bits in class.reachable.
const maxClasses = 64

// class is a kind of lock that may be held while others are acquired.
type class struct {
	name  string
	index int
	// reachable has a bit for each class that is known to come after this one, directly or transitively. Bits are never cleared.
	reachable atomic.Uint64
}

// bit returns the bit that represents c in reachable.
func (c *class) bit() uint64 { return 1 << c.index }

// precedes reports whether other is known to come after c in the lock order.
func (c *class) precedes(other *class) bool { return c.reachable.Load()&other.bit() != 0 }

// orderGraph is the graph of all lock classes in the process. An edge from A to B means that B was acquired while A was held, or
// that an Order lists B after A. The graph is always acyclic.
type orderGraph struct {
	mu      sync.Mutex
	byType  map[reflect.Type]*class
	classes []*class
	edges   map[[2]*class]string // the reason for each edge that extended a reachable set: a stack trace or an Order
}

var globalOrder = &orderGraph{byType: map[reflect.Type]*class{}, edges: map[[2]*class]string{}}

// Order declares the lock order of a package. It takes one value of each class, outermost first. Call it in the declaration of a
// package-level variable.
func Order(classes ...any) struct{} {
	var previous *class
	for _, value := range classes {
		c := globalOrder.register(reflect.TypeOf(value))
		if previous != nil {
			globalOrder.addEdge(previous, c, func() string { return "\tis declared in the package's order\n" })
		}
		previous = c
	}
	return struct{}{}
}

// register creates the class for type t. It panics if t is already registered, or if there are too many classes.
func (o *orderGraph) register(t reflect.Type) *class {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byType[t] != nil {
		panic(fmt.Sprintf("lock: %v is in two orders, or twice in one", t))
	}
	if len(o.classes) == maxClasses {
		panic("lock: too many classes")
	}
	c := &class{name: t.String(), index: len(o.classes)}
	o.byType[t], o.classes = c, append(o.classes, c)
	return c
}

// class returns the class for type t. It panics if no Order lists t.
func (o *orderGraph) class(t reflect.Type) *class {
	o.mu.Lock()
	defer o.mu.Unlock()
	c := o.byType[t]
	if c == nil {
		panic(fmt.Sprintf("lock: %v is in no order: see lock.Order", t))
	}
	return c
}

// addEdge records that class later is acquired while class earlier is held. If that would create a cycle, it returns a report of
// the violation instead. It calls reason only if the ordering is not yet known.
func (o *orderGraph) addEdge(earlier, later *class, reason func() string) (report string) {
	if earlier.precedes(later) {
		return ""
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if earlier == later {
		return fmt.Sprintf("%s is taken while the same goroutine holds it, or another of its class:\n%s", earlier.name, reason())
	}
	if later.precedes(earlier) {
		return fmt.Sprintf("%s is taken under %s:\n%sbut", later.name, earlier.name, reason()) + o.describePath(later, earlier)
	}
	o.edges[[2]*class{earlier, later}] = reason()
	for _, c := range o.classes {
		if c == earlier || c.precedes(earlier) {
			c.reachable.Or(later.reachable.Load() | later.bit())
		}
	}
	return ""
}

// describePath returns the edges that lead from one class to another, with their reasons. Such a path must exist.
func (o *orderGraph) describePath(from, to *class) string {
	for edge, reason := range o.edges {
		if edge[0] != from || edge[1] != to && !edge[1].precedes(to) {
			continue
		}
		step := fmt.Sprintf(" %s under %s:\n%s", edge[1].name, from.name, reason)
		if edge[1] == to {
			return step
		}
		return step + "and" + o.describePath(edge[1], to)
	}
	return ""
}

// callerStack returns the current stack trace, without the frames of this package's implementation.
func callerStack() string {
	var pcs [64]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	var text strings.Builder
	for {
		f, more := frames.Next()
		if !strings.HasPrefix(f.Function, thisPackage+".") || strings.HasSuffix(f.File, "_test.go") {
			fmt.Fprintf(&text, "\t%s\n\t\t%s:%d\n", f.Function, f.File, f.Line)
		}
		if !more {
			return text.String()
		}
	}
}

var thisPackage = reflect.TypeFor[class]().PkgPath()
