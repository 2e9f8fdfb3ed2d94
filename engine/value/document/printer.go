package document

// A Printer writes JSON text incrementally, so that the text of a large document need not be in memory at once.
type Printer struct {
	Layout
	// Text is the text that has not been flushed.
	Text []byte
	// Flush is called with Text when that has reached FlushSize bytes. It must not retain the slice.
	Flush     func(part []byte)
	FlushSize int

	flushed int
}

// Len returns the length of the text written so far. A Printer stops soon after that exceeds MostText.
func (p *Printer) Len() int { return p.flushed + len(p.Text) }

// maybeFlush flushes the text if it has reached FlushSize, and reports whether more may be written.
func (p *Printer) maybeFlush() bool {
	if len(p.Text) >= p.FlushSize {
		p.Flush(p.Text)
		p.flushed += len(p.Text)
		p.Text = p.Text[:0]
	}
	return p.Len() <= MostText
}

// Byte writes a single byte, such as a bracket.
func (p *Printer) Byte(c byte) { p.Text = append(p.Text, c) }

// Next writes the comma, unless first is set, and the line break that precede a child at the given nesting level. It reports
// whether more may be written.
func (p *Printer) Next(first bool, level int) bool {
	if !first {
		p.Byte(',')
	}
	p.Line(level)
	return p.maybeFlush()
}

// Line writes a line break, and the indentation for the given nesting level.
func (p *Printer) Line(level int) {
	p.Text = append(p.Text, p.Newline...)
	for ; level > 0 && p.Indent != "" && p.maybeFlush(); level-- {
		p.Text = append(p.Text, p.Indent...)
	}
}

// Name writes the quoted name of a member, and the colon after it.
func (p *Printer) Name(name []byte) {
	p.Byte('"')
	p.writeEscaped(name)
	p.Text = append(append(p.Text, '"', ':'), p.Space...)
}

// writeEscaped writes text with JSON escapes and without quotes, and flushes as needed.
func (p *Printer) writeEscaped(text []byte) {
	for len(text) > 0 && p.maybeFlush() {
		n := min(len(text), 16<<10)
		p.Text, text = appendEscaped(p.Text, text[:n]), text[n:]
	}
}

// Value writes the node of t at offset at, indented for the given nesting level.
func (p *Printer) Value(t *Tree, at, level int) {
	head := t.Head(at)
	switch kind := KindOf(head); kind {
	case String:
		last := at + Size(head)
		p.Byte('"')
		t.forEachPart(last-Len(head), last, p.writeEscaped)
		p.Byte('"')
	case Array, Object:
		opening, closing := byte('['), byte(']')
		if kind == Object {
			opening, closing = '{', '}'
		}
		p.Byte(opening)
		first := true
		t.forEachChild(at, func(name, value int) bool {
			if !p.Next(first, level+1) {
				return false
			}
			first = false
			if name >= 0 {
				p.Name(t.memberName(name, value))
			}
			p.Value(t, value, level+1)
			return true
		})
		if !first {
			p.Line(level)
		}
		p.Byte(closing)
	default:
		p.Text = AppendText(p.Text, head)
	}
}
