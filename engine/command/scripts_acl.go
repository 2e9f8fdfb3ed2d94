package command

import (
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/rights"
)

// legacyDenialErrors are the ACL errors of Redis 7.0 for scripts, used in entries of level 1.
var legacyDenialErrors = map[rights.Denial]string{
	rights.DeniedCommand:  "ERR The user executing the script can't run this command or subcommand",
	rights.DeniedKey:      "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments",
	rights.DeniedChannel:  "ERR The user executing the script can't publish to the channel mentioned in the command",
	rights.DeniedDatabase: "ERR The user executing the script can't access the database",
}

// maxDeniedNameBytes limits the reported length of a denied key or channel name, because one entry may cause many
// denials.
const maxDeniedNameBytes = 1 << 10

// checkPermissions returns the error if the script's user may not run a command, or "". It also reports the denial to
// r.denials. The permissions are part of the log entry, so all replicas agree.
func (r *scriptRunner) checkPermissions(cmd *Command, args [][]byte) string {
	if d, object := r.evaluateACL(cmd, args); d != rights.Allowed {
		if r.denials != nil {
			r.denials.Denied(uint8(d), object)
		}
		if r.tx.Level() < levelUnifiedDenials {
			return legacyDenialErrors[d]
		}
		return "ERR ACL failure in script: " + r.denialMessage(d, object)
	}
	if errMsg := cmd.DeniedToLimited(args); errMsg != "" && !r.limits.ReadsAllIn(r.db, strings.ToLower(cmd.Name), args) {
		return errMsg
	}
	return ""
}

// denialMessage returns Redis's message for a denial. object is the command name, and is used only if the command
// itself was denied.
func (r *scriptRunner) denialMessage(d rights.Denial, object string) string {
	switch d {
	case rights.DeniedKey:
		return "No permissions to access a key"
	case rights.DeniedDatabase:
		return "No permissions to access database"
	case rights.DeniedChannel:
		return "No permissions to access a channel"
	}
	return rights.Denied(r.limits.User(), "run", object, "command")
}

// evaluateACL checks a command against the user's permissions. It returns the verdict and the name of the command, key
// or channel that was denied. If the command has a subcommand, cmd is its descriptor.
func (r *scriptRunner) evaluateACL(cmd *Command, args [][]byte) (denied rights.Denial, object string) {
	name := strings.ToLower(string(args[0]))
	if len(args) > 1 && (!isWord(args[0], cmd.Name) || hasSubcommands[name]) {
		name += "|" + strings.ToLower(string(args[1]))
	}
	call := rights.Call{Args: args, Unbounded: r.tx.Level() < 2}
	if cmd.ArityOK(len(args)) {
		call.Keys = cmd.KeyAccess(args, nil)
	}
	if r.tx.Level() < levelExactModules {
		cmd.applyLegacyAccess(call.Keys)
	}
	if len(args) > 1 {
		switch cmd.Name {
		case "PUBLISH", "SPUBLISH":
			call.Channels = [2]int{1, 2}
		case "SUBSCRIBE", "SSUBSCRIBE", "PSUBSCRIBE": // reachable through redis.acl_check_cmd; entries of level 1 allow all channels
			if r.tx.Level() >= 2 {
				call.Channels, call.Patterns = [2]int{1, len(args)}, cmd.Name == "PSUBSCRIBE"
			}
		}
	}
	if r.limits.Bound() && (cmd.Do != nil || cmd.Has(SelectsDatabase)) { // other server commands access no data
		call.Databases = cmd.DatabaseAccess(args, r.db, keyspace.Databases, nil)
	}
	denied, at := r.limits.Check(name, &call)
	if r.tx.Level() >= 2 {
		r.state.Spend(call.Compared*costPerComparison/bytesPerStep, 0)
	}
	if denied == rights.DeniedKey || denied == rights.DeniedChannel || denied == rights.DeniedDatabase && at > 0 {
		name = string(args[at][:min(len(args[at]), maxDeniedNameBytes)])
	}
	return denied, name
}

// hasSubcommands lists the server commands that have subcommands.
var hasSubcommands = map[string]bool{
	"acl": true, "client": true, "cluster": true, "command": true, "config": true, "latency": true, "memory": true, "module": true, "pubsub": true,
	"script": true, "slowlog": true,
}
