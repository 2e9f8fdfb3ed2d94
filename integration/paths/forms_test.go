package paths

import (
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/command"
)

// form is a way in which a client sends a call.
type form struct {
	name string
	// commands returns the commands that the client sends. Several are a transaction.
	commands     func(c call) [][]string
	transaction  bool
	script       bool
	alwaysWrites bool
	// unwrap returns the call's own reply, and the steps that it has cost a script. It is nil if the form does not return the reply.
	unwrap func(reply string) (own string, steps int)
	// needsChance restricts the form to calls whose result depends on the seed.
	needsChance bool
}

// marker is a write that changes no digest, because its key already has that value. It runs in markerDB.
var marker = []string{"SET", "marker", "1"}

const markerDB = 15

// measuredCall begins the scripts. It leaves the call's reply and cost in variables.
const measuredCall = `
	local before = os.clock()
	local reply = redis.pcall(unpack(ARGV))
	local steps = math.floor((os.clock() - before) * 1e7 + 0.5)
`

var (
	alone = &form{name: "alone", commands: func(c call) [][]string { return [][]string{c.words} }, unwrap: after("")}

	inTransaction = &form{name: "in MULTI", transaction: true, commands: alone.commands, unwrap: after("*1\r\n")}

	inScript = &form{name: "in a script", script: true, unwrap: splitSteps, commands: func(c call) [][]string {
		if c.desc.IsRead() {
			return script("EVAL_RO", "return {steps, reply}")(c)
		}
		return script("EVAL", "return {steps, reply}")(c)
	}}

	// A replay has no reply, so this form stores it.
	inStoringScript = &form{name: "in a script that stores the reply", script: true, alwaysWrites: true,
		commands: script("EVAL", "redis.call('SET', 'result', steps .. ' ' .. redis.sha1hex(cmsgpack.pack(reply)))")}

	forms = []*form{
		alone, inTransaction, inScript, inStoringScript,
		{name: "in MULTI with a write", transaction: true, alwaysWrites: true, unwrap: after("*2\r\n+OK\r\n"),
			commands: func(c call) [][]string { return [][]string{marker, c.words} }},
		{name: "in a script that writes after half of the replies", script: true, needsChance: true,
			commands: script("EVAL", "if redis.sha1hex(cmsgpack.pack(reply)) < '8' then redis.call('SET', 'result', 1) end")},
	}
)

// suits reports whether a call can be sent in the form.
func (f *form) suits(c call) bool {
	if f.script {
		return c.desc.Flags&command.RunsScript == 0
	}
	return !f.alwaysWrites || c.desc.Flags&command.Write == 0 // otherwise the form adds nothing
}

func script(name, ending string) func(c call) [][]string {
	return func(c call) [][]string {
		return [][]string{slices.Concat([]string{name, measuredCall + ending, "0"}, c.words)}
	}
}

// after returns the unwrap function of a form that puts prefix before the reply.
func after(prefix string) func(string) (string, int) {
	return func(reply string) (string, int) { return strings.TrimPrefix(reply, prefix), 0 }
}

func splitSteps(reply string) (own string, steps int) {
	rest, ok := strings.CutPrefix(reply, "*2\r\n:")
	if !ok {
		return reply, 0
	}
	digits, own, _ := strings.Cut(rest, "\r\n")
	steps, _ = strconv.Atoi(digits)
	return own, steps
}

// asFromScript returns a reply as it is after a script has returned it. Lua has only one kind of null.
func asFromScript(reply string) string { return strings.ReplaceAll(reply, "*-1\r\n", "$-1\r\n") }

func isRefusedInScript(reply string) bool { return strings.Contains(reply, "not allowed from script") }
