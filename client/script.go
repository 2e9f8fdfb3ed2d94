package client

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
)

// script is a Lua script with its SHA-1 digest. Most scripts emulate one of Larder's commands on other servers.
type script struct {
	text, sum string
}

func newScript(text string) *script {
	sum := sha1.Sum([]byte(text))
	return &script{text: text, sum: hex.EncodeToString(sum[:])}
}

// runScript runs a script with EVALSHA, and falls back on EVAL if the server does not have it. ctx must have a
// deadline.
func (l *link) runScript(ctx context.Context, s *script, idempotent bool, keys []string, args ...string) answer {
	cmd := command{key: keys[0], idempotent: idempotent}
	with := func(name, what string) command {
		cmd.args = append([]string{name, what, strconv.Itoa(len(keys))}, keys...)
		cmd.args = append(cmd.args, args...)
		return cmd
	}
	answers := l.send(ctx, []command{with("EVALSHA", s.sum)})
	if reply, ok := errors.AsType[replyError](answers[0].err); ok && strings.HasPrefix(string(reply), "NOSCRIPT") {
		answers = l.send(ctx, []command{with("EVAL", s.text)})
	}
	return answers[0]
}

// scriptCall has the keys and arguments of one run of a script.
type scriptCall struct{ keys, args []string }

// runScriptBatch is runScript for several calls in one pipeline.
func (l *link) runScriptBatch(ctx context.Context, s *script, idempotent bool, calls []scriptCall) []answer {
	if len(calls) == 1 {
		return []answer{l.runScript(ctx, s, idempotent, calls[0].keys, calls[0].args...)}
	}
	build := func(c scriptCall, name, what string) command {
		args := append([]string{name, what, strconv.Itoa(len(c.keys))}, c.keys...)
		return command{args: append(args, c.args...), key: c.keys[0], idempotent: idempotent}
	}
	commands := make([]command, len(calls))
	for i, c := range calls {
		commands[i] = build(c, "EVALSHA", s.sum)
	}
	answers := l.send(ctx, commands)
	var places []int
	commands = commands[:0]
	for i, a := range answers {
		if reply, ok := errors.AsType[replyError](a.err); ok && strings.HasPrefix(string(reply), "NOSCRIPT") {
			places, commands = append(places, i), append(commands, build(calls[i], "EVAL", s.text))
		}
	}
	if len(commands) > 0 {
		for i, a := range l.send(ctx, commands) {
			answers[places[i]] = a
		}
	}
	return answers
}

// siblingKey returns a key with the given suffix in the same slot as key, or "" if no such key can be formed.
func siblingKey(key, suffix string) string {
	if open := strings.IndexByte(key, '{'); open >= 0 && strings.IndexByte(key[open+1:], '}') > 0 {
		return key + ":" + suffix
	}
	if strings.Contains(key, "}") || key == "" {
		return ""
	}
	return "{" + key + "}:" + suffix
}
