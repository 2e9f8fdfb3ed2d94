package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// commandRowsText is the table of the commands benchmark. Its head describes the format.
//
//go:embed every_command_rows.txt
var commandRowsText string

// commandTable is the parsed form of commandRowsText.
type commandTable struct {
	sections []*commandSection
	untimed  []string // names of commands, such as "ACL SAVE"
}

// commandSection is a data set, and the rows that run on it.
type commandSection struct {
	setup       commandSequence
	isSized     bool // the data depends on the size
	cluster     bool // the servers run in cluster mode
	idleClients bool // a tenth of the size is the number of further connections
	larderOnly  bool
	rows        []*commandRow
}

// commandRow is a step whose CPU time is measured.
type commandRow struct {
	name       string
	step       commandSequence
	prepare    commandSequence // runs once per step before a burst, and is not measured
	isSized    bool
	larderOnly bool
	isLinear   bool // the work of a larderOnly row is proportional to the size
}

// commandSequence is a list of commands, whose words may have placeholders.
type commandSequence [][]string

func parseCommandTable(text string) (*commandTable, error) {
	table := &commandTable{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '!':
			names, reason, _ := strings.Cut(line[1:], ":")
			if reason == "" {
				return nil, fmt.Errorf("%q gives no reason", line)
			}
			table.untimed = append(table.untimed, strings.Split(strings.TrimSpace(names), ", ")...)
		case line[0] == '=':
			head, setup, _ := strings.Cut(line[1:], ":")
			options := strings.Fields(head)
			s := &commandSection{setup: parseSequence(setup), cluster: slices.Contains(options, "@cluster")}
			s.idleClients, s.larderOnly = slices.Contains(options, "@idle"), slices.Contains(options, "@larder")
			s.isSized = s.idleClients || s.setup.isSized()
			table.sections = append(table.sections, s)
		case len(table.sections) == 0:
			return nil, fmt.Errorf("%q is in no section", line)
		default:
			table.sections[len(table.sections)-1].addRow(line)
		}
	}
	return table, nil
}

func (s *commandSection) addRow(line string) {
	r := &commandRow{}
	line, r.larderOnly = strings.CutPrefix(line, "@larder ")
	line, r.isLinear = strings.CutPrefix(line, "@linear ")
	step, prepare, _ := strings.Cut(line, " <- ")
	r.name, r.step, r.prepare = step, parseSequence(step), parseSequence(prepare)
	r.larderOnly = r.larderOnly || r.isLinear || s.larderOnly
	r.isSized = s.isSized || r.step.isSized() || r.prepare.isSized()
	s.rows = append(s.rows, r)
}

// parseSequence splits text into commands at " ; ", and those into words at the spaces outside backquotes.
func parseSequence(text string) (sequence commandSequence) {
	for command := range strings.SplitSeq(text, " ; ") {
		var words []string
		for i, part := range strings.Split(command, "`") {
			if i%2 == 1 {
				words = append(words, strings.ReplaceAll(part, `\n`, "\n"))
			} else {
				words = append(words, strings.Fields(part)...)
			}
		}
		if len(words) > 0 {
			sequence = append(sequence, words)
		}
	}
	return sequence
}

func (q commandSequence) isSized() bool {
	text := strings.Join(slices.Concat(q...), " ")
	return slices.ContainsFunc([]string{"%n", "%j", "%x", "%X", "%("}, func(p string) bool { return strings.Contains(text, p) })
}

// sends reports whether the sequence has a command, such as "GET" or "XINFO STREAM".
func (q commandSequence) sends(name string) bool {
	return slices.ContainsFunc(q, func(words []string) bool { return words[0] == name || len(words) > 1 && words[0]+" "+words[1] == name })
}

// placeholders has the values with which a sequence is encoded.
type placeholders struct {
	size     int
	step     int    // in its burst, from 1
	unique   int    // differs in all steps of a section
	random   int    // from 1 to size
	captured string // the reply to the last command of the setup
}

// advance moves to a step of a burst.
func (p *placeholders) advance(step int, random *rand.Rand) {
	p.step, p.unique, p.random = step, p.unique+1, 1+random.IntN(p.size)
}

// encode appends the commands of a sequence to requests, one in each element.
func (p *placeholders) encode(requests [][]byte, sequence commandSequence) [][]byte {
	for _, words := range sequence {
		repetitions := 1
		if words[0] == "each" {
			words, repetitions = words[1:], p.size
		}
		for j := 1; j <= repetitions; j++ {
			requests = append(requests, appendCommand(nil, p.appendWords(nil, words, j)...))
		}
	}
	return requests
}

func (p *placeholders) appendWords(args [][]byte, words []string, j int) [][]byte {
	for i := 0; i < len(words); i++ {
		if words[i] != "[" {
			args = append(args, p.appendWord(nil, words[i], j))
			continue
		}
		end := i + slices.Index(words[i:], "]")
		for j := 1; j <= p.size; j++ {
			args = p.appendWords(args, words[i+1:end], j)
		}
		i = end
	}
	return args
}

func (p *placeholders) appendWord(out []byte, word string, j int) []byte {
	for {
		text, rest, found := strings.Cut(word, "%")
		out = append(out, text...)
		if !found {
			return out
		}
		word = rest[1:]
		switch letter := rest[0]; letter {
		case 'i', 'u', 'r', 'n', 'j':
			numbers := [...]int{p.step, p.unique, p.random, p.size, j}
			out = strconv.AppendInt(out, int64(numbers[strings.IndexByte("iurnj", letter)]), 10)
		case 'x':
			out = appendRandomLetters(out, 10*p.size)
		case 'X':
			out = appendRandomLetters(out, 800*p.size)
		case 'p':
			out = append(out, cmp.Or(p.captured, "nothing")...)
		case '(':
			text, word, _ = strings.Cut(word, "%)")
			for j := 1; j <= p.size; j++ {
				out = append(p.appendWord(out, text, j), ',')
			}
			out = out[:len(out)-1]
		}
	}
}

// appendRandomLetters appends the same n letters in each call.
func appendRandomLetters(out []byte, n int) []byte {
	random := rand.New(rand.NewPCG(1, 1))
	for range n {
		out = append(out, byte('a'+random.Uint32()%26))
	}
	return out
}
