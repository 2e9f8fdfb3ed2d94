package bounds

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
	"github.com/larder-db/larder/internal/test/redistest"
)

// testCase is a command that runs on cold data, once or repeatedly in one pipeline.
type testCase struct {
	name     string
	args     []string
	repeat   int
	wantErr  string   // the beginning of the error that is the right reply
	refusal  string   // the beginning of an error that names a limit, which a large value may exceed
	bufferMB int      // the heap that the command may take beyond the others, for a buffer with a limit of its own
	keys     []string // those of dataKeys that it needs
}

// parseCase reads a line of testdata/cases.txt.
func parseCase(t *testing.T, line string) testCase {
	t.Helper()
	c := testCase{repeat: 1}
	line, c.wantErr, _ = strings.Cut(line, " => ")
	line, c.refusal, _ = strings.Cut(line, " =? ")
	line, buffer, _ := strings.Cut(line, " =+ ")
	c.name = line
	c.bufferMB, _ = strconv.Atoi(buffer)
	words := redistest.Words(t, line)
	if n, err := strconv.Atoi(words[0]); err == nil {
		c.repeat, words = n, words[1:]
	}
	for _, word := range words {
		switch word {
		case "@many", "@pairs":
			for i := range manyKeys {
				c.args = append(c.args, "m:"+strconv.Itoa(i))
				if word == "@pairs" {
					c.args = append(c.args, "1")
				}
			}
		case "@payload":
			payload, _ := rdb.AppendDump(nil, rdb.Object{Kind: value.String, String: []byte("1")}) // a string can always be dumped
			c.args = append(c.args, string(payload))
		case "@element":
			c.args = append(c.args, element(1))
		default:
			c.args = append(c.args, word)
		}
		if word == "@many" || word == "@pairs" || strings.HasPrefix(word, "m:") {
			word = "many"
		}
		if slices.Contains(dataKeys, word) && !slices.Contains(c.keys, word) {
			c.keys = append(c.keys, word)
		}
	}
	return c
}

func bytesOf(words []string) [][]byte {
	args := make([][]byte, len(words))
	for i, word := range words {
		args[i] = []byte(word)
	}
	return args
}

func (c *testCase) desc() *command.Command {
	args := bytesOf(c.args)
	return command.Lookup(args[0]).Resolve(args)
}

// allCases returns the listed cases, and generated ones for every other command that reads or writes keys.
func allCases(t *testing.T) (cases []testCase) {
	t.Helper()
	text, err := os.ReadFile("testdata/cases.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[*command.Command]bool{}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			c := parseCase(t, line)
			cases, listed[c.desc()] = append(cases, c), true
		}
	}
	var add func(prefix string, descs []command.Command)
	add = func(prefix string, descs []command.Command) {
		for i := range descs {
			desc := &descs[i]
			add(desc.Name+" ", desc.Sub)
			if listed[desc] || desc.Do == nil || desc.Internal() || len(desc.Sub) > 0 || len(desc.Keys) == 0 {
				continue
			}
			for _, line := range generate(t, prefix, desc) {
				cases = append(cases, parseCase(t, line))
			}
		}
	}
	add("", command.Table())
	return cases
}

// generate returns calls of a command with its required arguments and its counts, all as wide as they can be.
func generate(t *testing.T, prefix string, desc *command.Command) (lines []string) {
	t.Helper()
	syntax, err := command.ParseSyntax(desc.Syntax)
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"string", "hash", "stream"}
	if key, ok := keyOfGroup[desc.Group]; ok {
		keys = []string{key}
	}
	for _, key := range keys {
		g := generator{key: key, words: []string{prefix + desc.Name}}
		for i := range syntax {
			g.add(&syntax[i])
		}
		lines = append(lines, strings.Join(g.words, " "))
	}
	return lines
}

type generator struct {
	key   string
	words []string
}

const everything = "100000000"

// valueByName has the values of arguments for which 1 will not do.
var valueByName = map[string]string{
	"count": everything, "num-matches": everything, "start": "0", "stop": "-1", "end": "-1", "min": "-inf", "max": "+inf", "cursor": "0",
	"seconds": everything, "milliseconds": everything, "unix-time-seconds": "9999999999", "unix-time-milliseconds": "9999999999999",
	"destination": "dst", "destkey": "dst", "dst": "dst", "newkey": "dst", "member": "@element", "member1": "@element", "member2": "@element",
	"radius": "30000000", "group": "group", "groupname": "group", "consumer": "other", "consumername": "consumer", "min-idle-time": "0",
	"path": "$.rows",
}

// valueInStream has the values that differ for streams.
var valueInStream = map[string]string{"start": "-", "end": "+"}

func (g *generator) add(a *command.Argument) {
	if a.Optional && a.Name != "count" && a.Name != "path" && a.Token != "COUNT" && (a.Type != "block" || a.Parts[0].Name != "count") {
		return
	}
	if a.HasToken {
		g.words = append(g.words, a.Token)
	}
	pair := g.key == "set" || g.key == "zset"
	value, named := valueByName[a.Name]
	switch {
	case a.Type == "pure-token":
	case a.Type == "oneof":
		g.add(&a.Parts[0])
	case a.Type == "block":
		for i := range a.Parts {
			g.add(&a.Parts[i])
		}
	case g.key == "stream" && valueInStream[a.Name] != "":
		g.words = append(g.words, valueInStream[a.Name])
	case named:
		g.words = append(g.words, value)
	case a.Name == "numkeys" && pair:
		g.words = append(g.words, "2")
	case a.Type == "key" && a.Multiple && pair:
		g.words = append(g.words, g.key, g.key+"2")
	case a.Type == "key" && a.Multiple && g.key == "string":
		g.words = append(g.words, g.key, "@many")
	case a.Type == "key":
		g.words = append(g.words, g.key)
	default:
		g.words = append(g.words, "1")
	}
}
