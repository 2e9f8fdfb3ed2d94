package script

import (
	"crypto/sha1"
	"encoding/hex"
	"math"
	"strings"

	"github.com/larder-db/larder/engine/reply"
)

// Host is a script's interface to the server.
type Host interface {
	// Call runs a command for redis.call and writes its reply. The arguments must not be changed, and are valid only
	// until it returns.
	Call(args [][]byte, to reply.Writer)
	// Log receives a message from redis.log. The level ranges from LogDebug to LogWarning.
	Log(level int, message string)
	// Allows reports whether the script's user may run the command, and whether the command exists.
	Allows(args [][]byte) (allowed, exists bool)
}

// The levels of redis.log.
const (
	LogDebug = iota
	LogVerbose
	LogNotice
	LogWarning
)

// The Redis version that scripts see.
const (
	redisVersion       = "7.0.15"
	redisVersionNumber = 0x0007000f
)

// openRedis adds the redis table, and its alias server, to the current globals. It inserts the fields in redis-server's
// order, which pairs exposes. forEval adds the functions that only EVAL scripts have.
func (s *State) openRedis(forEval bool) {
	t := s.newTable(0, 0)
	constants := func(all ...any) {
		for i := 0; i < len(all); i += 2 {
			t.set(s, nameValue(all[i].(string)), integer(all[i+1].(int)))
		}
	}
	s.install(t, library{{"call", redisCall}, {"pcall", redisPcall}, {"log", redisLog}})
	constants("LOG_DEBUG", LogDebug, "LOG_VERBOSE", LogVerbose, "LOG_NOTICE", LogNotice, "LOG_WARNING", LogWarning,
		"REDIS_VERSION_NUM", redisVersionNumber)
	t.set(s, nameValue("REDIS_VERSION"), constant(redisVersion))
	s.install(t, library{
		{"setresp", redisSetresp}, {"sha1hex", redisSha1hex}, {"error_reply", redisErrorReply},
		{"status_reply", redisStatusReply}, {"set_repl", redisSetRepl},
	})
	constants("REPL_NONE", 0, "REPL_AOF", 1, "REPL_SLAVE", 2, "REPL_REPLICA", 2, "REPL_ALL", 3)
	s.install(t, library{{"acl_check_cmd", redisACLCheck}})
	if forEval {
		s.install(t, library{{"breakpoint", redisFalse}, {"debug", redisNothing}, {"replicate_commands", redisTrue}})
	}
	s.globals.set(s, nameValue("redis"), tableValue(t))
	s.globals.set(s, nameValue("server"), tableValue(t))
}

// raise raises message as an error table, the form of all of Redis's own errors.
func (c call) raise(message string) {
	panic(&scriptError{tableValue(c.errorTable(message))})
}

// errorTable returns the table {err = message}.
func (c call) errorTable(message string) *table {
	c.state.charge(len(message))
	t := c.state.newTable(0, 0)
	t.set(c.state, fieldErr, c.state.stringValue(message))
	return t
}

// commandArgs converts the call's arguments to those of a Redis command, or returns an error message. The next call
// reuses args.
func (c call) commandArgs() (args [][]byte, errorText string) {
	if c.n == 0 {
		return nil, "ERR Please specify at least one argument for this redis lib call"
	}
	s := c.state
	s.args, s.digits = s.args[:0], s.digits[:0]
	for _, v := range c.stack[c.base : c.base+c.n] {
		switch {
		case v.isString():
			s.args = append(s.args, v.bytes())
		case v.isNumber():
			from := len(s.digits)
			s.digits = appendArgument(s.digits, v.float())
			s.args = append(s.args, s.digits[from:len(s.digits):len(s.digits)])
		default:
			return nil, "ERR Lua redis lib command arguments must be strings or integers"
		}
	}
	return s.args, ""
}

// redisCall implements redis.call, which raises an error reply as a Lua error.
func redisCall(c call) int {
	args, errorText := c.commandArgs()
	if errorText != "" {
		c.raise(errorText)
	}
	r := c.state.callHost(args)
	if r.failed {
		panic(&scriptError{r.result})
	}
	return c.returnOne(r.result)
}

// redisPcall implements redis.pcall, which returns an error reply as a table.
func redisPcall(c call) int {
	args, errorText := c.commandArgs()
	if errorText != "" {
		return c.returnOne(tableValue(c.errorTable(errorText)))
	}
	c.state.protections++
	result := c.state.callHost(args).result
	c.state.protections--
	return c.returnOne(result)
}

// Catches reports whether the script would catch an error of the command that it is calling.
func (s *State) Catches() bool { return s.protections > 1 }

func redisACLCheck(c call) int {
	args, errorText := c.commandArgs()
	if errorText != "" {
		c.raise(errorText)
	}
	allowed, exists := c.state.host.Allows(args)
	if !exists {
		c.raise("ERR Invalid command passed to redis.acl_check_cmd()")
	}
	return c.returnOne(boolean(allowed))
}

// logSteps is the cost of a line in the server's log.
const logSteps = 100

func redisLog(c call) int {
	if c.n < 2 {
		c.raise("ERR redis.log() requires two arguments or more.")
	}
	level, ok := c.state.toNumber(c.arg(0))
	if !ok {
		c.raise("ERR First argument must be a number (log level).")
	}
	n := toInt64(level)
	if n < LogDebug || n > LogWarning {
		c.raise("ERR Invalid debug level.")
	}
	var parts []string
	for i := 1; i < c.n; i++ {
		if v := c.arg(i); v.isString() || v.isNumber() {
			parts = append(parts, cString(c.stringArg(i).owned()))
		}
	}
	c.state.spendSteps(logSteps)
	if m := c.state.images.recording; m != nil {
		m.hasLogged = true
	}
	c.state.host.Log(int(n), strings.Join(parts, " "))
	return 0
}

func redisSetresp(c call) int {
	if c.n != 1 {
		c.raise("ERR redis.setresp() requires one argument.")
	}
	version, _ := c.state.toNumber(c.arg(0))
	if version = math.Trunc(version); version != 2 && version != 3 {
		c.raise("ERR RESP version must be 2 or 3.")
	}
	c.state.resp3 = version == 3
	return 0
}

// redisSetRepl implements redis.set_repl. It validates its argument and has no other effect.
func redisSetRepl(c call) int {
	if c.n != 1 {
		c.raise("ERR redis.set_repl() requires two arguments.")
	}
	if flags, ok := c.state.toNumber(c.arg(0)); ok && toInt64(flags)&^3 != 0 {
		c.raise("ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
	}
	return 0
}

func redisSha1hex(c call) int {
	if c.n != 1 {
		c.raise("ERR wrong number of arguments")
	}
	var s string
	if v := c.arg(0); v.isString() || v.isNumber() {
		s = c.stringArg(0).str()
	}
	c.state.spendSteps(len(s) / 16)
	c.state.spendExtra(extraHash)
	sum := sha1.Sum([]byte(s))
	return c.returnOne(c.state.bytesValue(hex.AppendEncode(nil, sum[:])))
}

func redisErrorReply(c call) int {
	if c.n != 1 || !c.arg(0).isString() {
		return c.returnOne(tableValue(c.errorTable("ERR wrong number or type of arguments")))
	}
	message := strings.TrimPrefix(cString(c.stringArg(0).str()), "-")
	if !strings.Contains(message, " ") {
		message = "ERR " + message
	}
	return c.returnOne(tableValue(c.errorTable(message)))
}

func redisStatusReply(c call) int {
	if c.n != 1 || !c.arg(0).isString() {
		return c.returnOne(tableValue(c.errorTable("ERR wrong number or type of arguments")))
	}
	t := c.state.newTable(0, 0)
	t.set(c.state, fieldOK, c.arg(0))
	return c.returnOne(tableValue(t))
}

func redisTrue(c call) int { return c.returnOne(trueValue) }

func redisFalse(c call) int { return c.returnOne(falseValue) }

func redisNothing(call) int { return 0 }
