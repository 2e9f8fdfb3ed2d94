package command

import (
	"strings"

	"github.com/larder-db/larder/engine/rights"
)

// The words of redis-server 7.0 for what a script's user may not do, in entries of level 1.
var deniedInScript = map[rights.Denial]string{
	rights.DeniedCommand: "ERR The user executing the script can't run this command or subcommand",
	rights.DeniedKey:     "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments",
	rights.DeniedChannel: "ERR The user executing the script can't publish to the channel mentioned in the command",
}

// maxDenied bounds what is told of a key or a channel that was denied, in bytes: each entry may have many.
const maxDenied = 1 << 10

// denied says why the script's user may not run a command, or "". The user's limits come with the entry, so all replicas agree.
func (r *runner) denied(row *Command, args [][]byte) string {
	if d, object := r.judge(row, args); d != rights.Allowed {
		if r.denials != nil {
			r.denials.Denied(uint8(d), object)
		}
		if r.tx.Level() < unifiedDenials {
			return deniedInScript[d]
		}
		return "ERR ACL failure in script: " + r.sentence(d, object)
	}
	if why := row.DeniedToLimited(args); why != "" && !r.limits.ReadsAll(strings.ToLower(row.Name), args) {
		return why
	}
	return ""
}

// sentence is redis-server's on a denial. object is the command, if that is denied.
func (r *runner) sentence(d rights.Denial, object string) string {
	switch d {
	case rights.DeniedKey:
		return "No permissions to access a key"
	case rights.DeniedChannel:
		return "No permissions to access a channel"
	}
	return rights.Denied(r.limits.User(), "run", object, "command")
}

// judge is the verdict on a command by which the script's user is held to limits, and what is denied. row is that of a subcommand where it
// has one.
func (r *runner) judge(row *Command, args [][]byte) (denied rights.Denial, object string) {
	name := strings.ToLower(string(args[0]))
	if len(args) > 1 && (!isWord(args[0], row.Name) || hasSubcommands[name]) {
		name += "|" + strings.ToLower(string(args[1]))
	}
	call := rights.Call{Args: args, Unbounded: r.tx.Level() < 2}
	if row.ArityOK(len(args)) {
		call.Keys = row.KeyAccess(args, nil)
	}
	if r.tx.Level() < exactModules {
		row.legacyAccess(call.Keys)
	}
	if len(args) > 1 {
		switch row.Name {
		case "PUBLISH", "SPUBLISH":
			call.Channels = [2]int{1, 2}
		case "SUBSCRIBE", "SSUBSCRIBE", "PSUBSCRIBE": // which redis.acl_check_cmd asks for; entries of level 1 allow all
			if r.tx.Level() >= 2 {
				call.Channels, call.Patterns = [2]int{1, len(args)}, row.Name == "PSUBSCRIBE"
			}
		}
	}
	denied, at := r.limits.Check(name, &call)
	if r.tx.Level() >= 2 {
		r.state.Spend(call.Compared*effortOfByte/bytesPerStep, 0)
	}
	if denied == rights.DeniedKey || denied == rights.DeniedChannel {
		name = string(args[at][:min(len(args[at]), maxDenied)])
	}
	return denied, name
}

// hasSubcommands are the server's commands that have subcommands.
var hasSubcommands = map[string]bool{
	"acl": true, "client": true, "cluster": true, "command": true, "config": true, "latency": true, "memory": true, "module": true, "pubsub": true,
	"script": true, "slowlog": true,
}
