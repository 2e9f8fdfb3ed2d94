package script

import "iter"

// A syntax tree takes up to forty times the memory of its source. The parser therefore drops most of a large source's tree as it
// goes: it replaces runs of statements, and of the items of table constructors, by segments. The compiler parses each segment again
// when it gets there. The first pass has by then found all syntax errors and captured variables, so the code is the same.

const (
	// maxWholeSource is the size of a source, in bytes, up to which the parser keeps the whole tree.
	maxWholeSource = 64 << 10
	// segmentBytes is the size of the source at which a segment ends.
	segmentBytes = 1 << 10
	// maxNodeSegments bounds the source of one node in a segment, in multiples of a segment's size. A larger node stays in the tree,
	// with segments of its own.
	maxNodeSegments = 32
)

// segment stands in for count statements or table items. None of them brings a variable into the scope of the following code.
type segment struct {
	count int

	// the parser's state at the first node
	parser parser
	active *variable
	loops  int
}

// beginSegment returns an empty segment at the current token.
func (p *parser) beginSegment() segment {
	return segment{parser: *p, active: p.scope.active, loops: p.scope.loops}
}

// resume returns a parser at the start of the segment, which keeps all nodes.
func (s *segment) resume() *parser {
	p := s.parser
	p.segmentBytes, p.scope.active, p.scope.loops = 0, s.active, s.loops
	return &p
}

// statements parses a segment of statements again.
func (s *segment) statements() iter.Seq[statement] {
	return func(yield func(statement) bool) {
		p := s.resume()
		for range s.count {
			if next, _ := p.terminatedStatement(); !yield(next) {
				return
			}
		}
	}
}

// allItems yields the items of a table constructor. It parses those in segments again.
func (t *tableExpr) allItems() iter.Seq[tableItem] {
	return func(yield func(tableItem) bool) {
		for _, item := range t.items {
			s, isSegment := item.value.(*segment)
			if !isSegment {
				if !yield(item) {
					return
				}
				continue
			}
			p := s.resume()
			for range s.count {
				if next, _ := p.tableItem(); !yield(next) {
					return
				}
			}
		}
	}
}

// segmenter divides a list of nodes into segments while it is parsed.
type segmenter struct {
	open      segment // the nodes at the end of the list that may become a segment
	nodeStart int     // offset of the next node
}

// newSegmenter returns the segmenter for a list that begins at the current token, or nil if the parser keeps all nodes.
func (p *parser) newSegmenter() *segmenter {
	if p.segmentBytes == 0 {
		return nil
	}
	return &segmenter{p.beginSegment(), p.pos}
}

// add is called after each node. It returns the segment that replaces the last nodes of the list, or nil. g may be nil.
func (g *segmenter) add(p *parser) (full *segment) {
	if g == nil {
		return nil
	}
	nodeBytes := p.pos - g.nodeStart
	g.nodeStart = p.pos
	g.open.count++
	switch {
	case p.scope.active != g.open.active, nodeBytes > maxNodeSegments*p.segmentBytes: // the node stays, and so do those before it
	case p.pos-g.open.parser.pos >= p.segmentBytes:
		full = new(g.open)
	default:
		return nil
	}
	g.open = p.beginSegment()
	return full
}

// replaceLast replaces the last count nodes of a list by one, and releases them.
func replaceLast[T any](list []T, count int, node T) []T {
	from := len(list) - count
	clear(list[from:])
	return append(list[:from], node)
}
