package main

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

const (
	readingScriptName = "reading script"
	readingScriptKeys = 1000
	// maxComputedOverDeclared is the target for the time of a script that computes its keys, over that of one that declares them.
	maxComputedOverDeclared = 2
)

// readingScript sums the lengths of strings.
type readingScript struct {
	title   string
	command string
	length  string // a Lua expression of the variable key
}

// A trial run sees a cold key as absent, so it ends at the first one if the script fails on an absent key.
var readingScripts = []readingScript{
	{"EVAL_RO", "EVAL_RO", "#(redis.call('GET', key) or '')"},
	{"EVAL", "EVAL", "#(redis.call('GET', key) or '')"},
	{"EVAL_RO that needs each key", "EVAL_RO", "#redis.call('GET', key)"},
}

// call returns a call of the script for random ones of the stored strings, whose keys it declares or else computes.
func (s readingScript) call(storedKeys int, declares bool) []string {
	loop, keys, prefix := "for _, id in ipairs(ARGV) do local key = 'string:' .. id", 0, ""
	if declares {
		loop, keys, prefix = "for _, key in ipairs(KEYS) do", readingScriptKeys, "string:"
	}
	command := []string{s.command, fmt.Sprintf("local n = 0 %s n = n + %s end return n", loop, s.length), strconv.Itoa(keys)}
	for range readingScriptKeys {
		command = append(command, fmt.Sprintf("%s%012d", prefix, rand.IntN(storedKeys)))
	}
	return command
}

// compareReadingScripts times single calls of scripts that read many cold strings, with declared and with computed keys. In a cluster,
// it does so on the leader and on a follower.
func (c *coldServers) compareReadingScripts(servers string) error {
	if err := c.findLeader(); err != nil {
		return err
	}
	for i := range min(len(c.nodes), 2) {
		for _, script := range readingScripts {
			title := fmt.Sprintf("%s: %s, %d keys", servers, script.title, readingScriptKeys)
			if i > 0 {
				title += ", through a follower"
			}
			if err := c.compareReadingScript(c.nodes[(c.leader+i)%len(c.nodes)], script, title); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *coldServers) compareReadingScript(s *server, script readingScript, title string) error {
	conns, err := c.connect(s, 1)
	defer conns.close()
	if err != nil {
		return err
	}
	millis := map[bool][]float64{} // by whether the keys are declared
	for round := range 1 + c.rounds {
		for _, declares := range []bool{true, false} {
			command := script.call(c.netDiskOptions.keys, declares)
			c.dropTables()
			sent := time.Now()
			if err := conns.list[0].do(command...); err != nil {
				return err
			}
			if round > 0 { // the first loads the tables' indexes
				millis[declares] = append(millis[declares], time.Since(sent).Seconds()*1000)
			}
		}
	}
	c.report.valueOfRounds(title+", declared", "ms", millis[true], nil, 0)
	c.report.valueOfRounds(title+", computed", "ms", millis[false], nil, 0)
	c.report.valueOfRounds(title+", computed over declared", "", ratios(millis[false], millis[true]), nil, maxComputedOverDeclared)
	return nil
}
