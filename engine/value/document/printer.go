package document

// A Printer writes JSON text part by part, so that the text of a large document need not be in memory at once.
type Printer struct {
	Layout
	// Text is the text that has not been flushed.
	Text []byte
	// Flush takes Text when that has FlushSize bytes or more. It must not keep the slice.
	Flush     func(part []byte)
	FlushSize int

	flushed int
}

// Len returns the length of the text so far. A Printer stops soon after MostText.
func (p *Printer) Len() int { return p.flushed + len(p.Text) }

// room flushes the text if it is long enough, and reports whether more may be written.
func (p *Printer) room() bool {
	if len(p.Text) >= p.FlushSize {
		p.Flush(p.Text)
		p.flushed += len(p.Text)
		p.Text = p.Text[:0]
	}
	return p.Len() <= MostText
}

// Byte writes a bracket.
func (p *Printer) Byte(c byte) { p.Text = append(p.Text, c) }

// Next begins an element or member at a level, and reports whether more may be written.
func (p *Printer) Next(first bool, level int) bool {
	if !first {
		p.Byte(',')
	}
	p.Line(level)
	return p.room()
}

// Line begins a line at a level.
func (p *Printer) Line(level int) {
	p.Text = append(p.Text, p.Newline...)
	for ; level > 0 && p.Indent != "" && p.room(); level-- {
		p.Text = append(p.Text, p.Indent...)
	}
}

// Name writes the name of a member.
func (p *Printer) Name(name []byte) {
	p.Byte('"')
	p.escape(name)
	p.Text = append(append(p.Text, '"', ':'), p.Space...)
}

func (p *Printer) escape(text []byte) {
	for len(text) > 0 && p.room() {
		n := min(len(text), 16<<10)
		p.Text, text = appendEscaped(p.Text, text[:n]), text[n:]
	}
}

// Value writes the node at an offset, so many levels deep.
func (p *Printer) Value(t *Tree, at, level int) {
	head := t.Head(at)
	switch kind := KindOf(head); kind {
	case String:
		last := at + Size(head)
		p.Byte('"')
		t.parts(last-Len(head), last, p.escape)
		p.Byte('"')
	case Array, Object:
		open, shut := byte('['), byte(']')
		if kind == Object {
			open, shut = '{', '}'
		}
		p.Byte(open)
		first := true
		t.children(at, func(name, value int) bool {
			if !p.Next(first, level+1) {
				return false
			}
			first = false
			if name >= 0 {
				p.Name(t.name(name, value))
			}
			p.Value(t, value, level+1)
			return true
		})
		if !first {
			p.Line(level)
		}
		p.Byte(shut)
	default:
		p.Text = AppendText(p.Text, head)
	}
}
