package command

import (
	"fmt"
	"strconv"
	"strings"
)

// An Argument is one element of a command's syntax, as COMMAND DOCS describes it.
type Argument struct {
	Name       string
	Type       string // "key", "string", "integer", "double", "pattern", "unix-time", "pure-token", "oneof" or "block"
	Token      string // the literal keyword: it precedes the value, or stands alone if Type is "pure-token"
	HasToken   bool   // needed because Token may be the empty string
	KeySpec    int    // index of the key specification that finds this argument, or -1
	Since      string // the Redis version that introduced the argument, if later than the command
	Deprecated string // the Redis version that deprecated the argument
	Optional   bool
	Multiple   bool       // may be repeated
	EachToken  bool       // the token is repeated with each value
	Parts      []Argument // the members of a "block", or the alternatives of a "oneof"
}

// ParseSyntax parses Command.Syntax, which has this notation:
//
//	key value              two arguments; the name implies the type (typesByName), or value:integer states it
//	[GET]                  an optional keyword; change=CH is a keyword with a different argument name
//	EX seconds             a keyword followed by a value
//	key...                 repeated; GET... pattern repeats the keyword too
//	condition{NX|XX}       one of several alternatives
//	range(start end)       a block of arguments
//	GET@6.2.0              introduced in that version; @-6.2.0 means deprecated in it
//	key2#0                 found by key specification 0; by default, each key uses the next one
func ParseSyntax(syntax string) ([]Argument, error) {
	if syntax == "" {
		return nil, nil
	}
	p := syntaxParser{rest: syntax}
	list := p.list(" ")
	if p.rest != "" || p.failed {
		return nil, fmt.Errorf("the syntax %q is wrong before %q", syntax, p.rest)
	}
	return list, nil
}

// Flags returns the argument's flags, with the names and order of COMMAND DOCS.
func (a *Argument) Flags() (words []string) {
	for _, f := range []struct {
		on   bool
		word string
	}{{a.Optional, "optional"}, {a.Multiple, "multiple"}, {a.EachToken, "multiple_token"}} {
		if f.on {
			words = append(words, f.word)
		}
	}
	return words
}

// typesByName maps argument names to their implied types. All other names imply "string".
var typesByName = map[string]string{
	"destination": "key", "destkey": "key", "dst": "key", "key": "key", "key1": "key", "key2": "key", "newkey": "key", "source": "key",
	"sourcekey": "key", "src": "key",
	"bit": "integer", "client-id": "integer", "cluster_bus_port": "integer", "config-epoch": "integer", "count": "integer",
	"cursor": "integer", "db": "integer", "decrement": "integer", "destination-db": "integer", "end": "integer", "end-slot": "integer",
	"frequency": "integer", "increment": "integer", "index": "integer", "index1": "integer", "index2": "integer", "len": "integer",
	"limit": "integer", "milliseconds": "integer", "num-matches": "integer", "numkeys": "integer", "numreplicas": "integer",
	"offset": "integer", "port": "integer", "protover": "integer", "rank": "integer", "seconds": "integer", "slot": "integer",
	"start": "integer", "start-slot": "integer", "stop": "integer", "ttl": "integer", "version": "integer", "weight": "integer",
	"score": "double", "timeout": "double",
	"pattern":           "pattern",
	"unix-time-seconds": "unix-time", "unix-time-milliseconds": "unix-time",
}

// syntaxParser is a recursive descent parser for the notation of ParseSyntax.
type syntaxParser struct {
	rest        string
	nextKeySpec int // index of the key specification for the next key argument
	failed      bool
}

// skip consumes s if the input starts with it, and reports whether it did.
func (p *syntaxParser) skip(s string) (found bool) {
	p.rest, found = strings.CutPrefix(p.rest, s)
	return found
}

// expect consumes s, or marks the parse as failed.
func (p *syntaxParser) expect(s string) {
	if !p.skip(s) {
		p.failed = true
	}
}

// word consumes and returns the text up to the next delimiter.
func (p *syntaxParser) word() string {
	n := strings.IndexAny(p.rest, " []{}()|@#=")
	if n < 0 {
		n = len(p.rest)
	}
	if dots := strings.Index(p.rest[:n], "..."); dots >= 0 {
		n = dots
	}
	word := p.rest[:n]
	p.rest = p.rest[n:]
	return word
}

// quoted is like word, but also accepts a double-quoted word, which may contain delimiters.
func (p *syntaxParser) quoted() string {
	if !p.skip(`"`) {
		return p.word()
	}
	word, rest, closed := strings.Cut(p.rest, `"`)
	p.rest, p.failed = rest, p.failed || !closed
	return word
}

// list parses arguments separated by between.
func (p *syntaxParser) list(between string) (list []Argument) {
	for {
		optional := p.skip("[")
		a := p.argument()
		if a.Optional = optional; optional {
			p.expect("]")
			a.Multiple = p.skip("...") || a.Multiple
		}
		list = append(list, a)
		if p.failed || !p.skip(between) {
			return list
		}
	}
}

// argument parses one argument, including its repetition and version suffixes.
func (p *syntaxParser) argument() Argument {
	a := Argument{Type: "pure-token", KeySpec: -1}
	a.Name = p.word()
	switch {
	case p.skip("="):
		a.Token, a.HasToken = p.quoted(), true
	case isToken(a.Name):
		a.Token, a.HasToken = a.Name, true
		a.Name = strings.ToLower(a.Name)
		a.EachToken = p.skip("...")
		if next, ok := strings.CutPrefix(p.rest, " "); ok && next != "" && next[0] >= 'a' && next[0] <= 'z' {
			p.rest = next
			a.Name = p.word()
			p.value(&a)
		}
	default:
		p.value(&a)
	}
	a.Multiple = p.skip("...") || a.EachToken
	for p.skip("@") {
		if p.skip("-") {
			a.Deprecated = p.word()
		} else {
			a.Since = p.word()
		}
	}
	p.failed = p.failed || a.Name == ""
	return a
}

// value parses the rest of an argument that is not a pure token, and sets its type, parts and key specification.
func (p *syntaxParser) value(a *Argument) {
	switch {
	case p.skip("{"):
		a.Type, a.Parts = "oneof", p.list("|")
		p.expect("}")
		return
	case p.skip("("):
		a.Type, a.Parts = "block", p.list(" ")
		p.expect(")")
		return
	}
	a.Type = "string"
	if kind := typesByName[a.Name]; kind != "" {
		a.Type = kind
	}
	if at := strings.LastIndexByte(a.Name, ':'); at > 0 {
		switch kind := a.Name[at+1:]; kind {
		case "string", "integer", "double":
			a.Name, a.Type = a.Name[:at], kind
		}
	}
	named := p.skip("#")
	if named {
		n, err := strconv.Atoi(p.word())
		p.nextKeySpec, p.failed = n, p.failed || err != nil
	}
	if named || a.Type == "key" {
		a.KeySpec = p.nextKeySpec
		p.nextKeySpec++
	}
}

// isToken reports whether word is a literal keyword, which is written in upper case.
func isToken(word string) bool { return word != "" && word == strings.ToUpper(word) }
