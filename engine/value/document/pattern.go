package document

import (
	"bytes"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
)

// A pattern is the regular expression of a condition. A command that writes may have one, and replicas with another version of Go's library have to
// find the same values. So patterns have only what has one meaning in all versions: neither classes of Unicode nor named groups.
type pattern struct {
	text []byte
	re   *regexp.Regexp // nil: it is wrong
	size int            // instructions
}

const (
	mostPattern      = 1000 // bytes
	mostInstructions = 1000
	workOfCompiling  = 16 // for each byte and each instruction
)

func newPattern(text []byte) *pattern {
	p := &pattern{text: text}
	if len(text) > mostPattern || !isStable(text) {
		return p
	}
	tree, err := syntax.Parse(string(text), syntax.Perl)
	if err != nil {
		return p
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return p
	}
	if p.size = len(program.Inst); p.size <= mostInstructions {
		p.re, _ = regexp.Compile(string(text)) // it has been parsed
	}
	return p
}

// work is what it took to compile the pattern, or to find it wrong, in values that a path looks at.
func (p *pattern) work() int { return workOfCompiling * (4 + min(len(p.text), mostPattern) + p.size) }

// pattern compiles a literal of a path. It returns nil if the path's literals are too large together.
func (p *pathParser) pattern(text []byte) *pattern {
	if !p.budget.Spend(workOfFolding(text)) {
		p.fail("the regular expressions are too large")
		return nil
	}
	compiled := newPattern(text)
	if p.work += compiled.work(); p.work > mostWork/10 || !p.budget.Spend(compiled.work()) {
		p.fail("the regular expressions are too large")
		return nil
	}
	return compiled
}

// workOfFolding estimates the work of compiling case-insensitive ranges, which the library goes through character by character. Such a pattern
// is ASCII, so a range can be long only if it ends with an escape \x{…}.
func workOfFolding(text []byte) (work int) {
	if folds, stable := scanPattern(text); !folds || !stable || len(text) > mostPattern {
		return 0
	}
	const lastFolded = 0x1e943 // no later character has another case
	for _, rest := range bytes.Split(text, []byte(`-\x{`))[1:] {
		digits, _, _ := bytes.Cut(rest, []byte("}"))
		last, _ := strconv.ParseUint(string(digits), 16, 32) // a wrong number is an error of the pattern
		work += 2 * int(min(last, lastFolded))
	}
	return work
}

// isStable says whether all versions of the library read the pattern alike.
func isStable(text []byte) bool {
	_, stable := scanPattern(text)
	return stable
}

// scanPattern reports whether a pattern has the flag i, and whether it is stable.
func scanPattern(text []byte) (folds, stable bool) {
	ascii := true
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c >= 0x80:
			ascii = false
		case c == '\\':
			if i++; i == len(text) {
				return false, false
			}
			if c := text[i]; (c >= '0' && c <= '9' || c|' ' >= 'a' && c|' ' <= 'z') && strings.IndexByte("dDsSwWbBAzafnrtvx", c) < 0 {
				return false, false
			}
		case c == '(' && i+1 < len(text) && text[i+1] == '?':
			flags := text[i+2:]
			n := bytes.IndexAny(flags, ":)")
			if n < 0 || len(bytes.Trim(flags[:n], "imsU-")) > 0 {
				return false, false
			}
			folds = folds || bytes.IndexByte(flags[:n], 'i') >= 0
		}
	}
	return folds, ascii || !folds
}

// pattern compiles a text, or returns the last one.
func (f *finder) pattern(text []byte) *pattern {
	f.Spend(len(text) / 256)
	if f.last == nil || !bytes.Equal(f.last.text, text) {
		if !f.Spend(workOfFolding(text)) {
			return &pattern{}
		}
		f.last = newPattern(text)
		f.Work += f.last.work()
	}
	return f.last
}

// matches says whether the pattern matches a text.
func (f *finder) matches(p *pattern, text []byte) bool {
	f.Work += 1 + len(text)*p.size/16
	return p.re != nil && f.Work <= mostWork && p.re.Match(text)
}
