package command

import (
	"bytes"
	"slices"
)

// Blind reports whether the command needs at most the types, TTLs and lengths of its keys, and not their values. The
// values of cold keys are then not prefetched. This is only a hint: a handler that does need a value loads it.
func (c *Command) Blind(args [][]byte) bool { return c.blind != nil && c.blind(args) }

// SetsOnlyTTL reports whether the command is like a Blind one where TTLs can change without their values
// (keyspace.Keyspace.SetsTTLsAlone). hasReply is false on a replica that discards the reply.
func (c *Command) SetsOnlyTTL(hasReply bool) bool { return c.Has(setsTTL) && !(c.Gets && hasReply) }

// Overwrites reports whether the command's effect is independent of the earlier state of its keys. The caller has
// checked the arity.
func (c *Command) Overwrites(args [][]byte) bool { return c.overwrites != nil && c.overwrites(args) }

// OnlyStores reports whether the command stores its keys, and neither its reply nor its effect depends on their earlier state. Like
// Blind, it is only a hint.
func (c *Command) OnlyStores(args [][]byte) bool {
	return c.Flags&DenyOOM != 0 && c.ArityOK(len(args)) && c.Overwrites(args)
}

// setIsBlind implements Blind for SET.
func setIsBlind(args [][]byte) bool {
	o, ok := parseSetOptions(args[min(3, len(args)):])
	return ok && !o.get && !o.condition.isSet()
}

// setOverwrites implements Overwrites for SET.
func setOverwrites(args [][]byte) bool {
	return !slices.ContainsFunc(args[3:], func(option []byte) bool {
		return bytes.EqualFold(option, []byte("NX")) || bytes.EqualFold(option, []byte("XX")) || bytes.EqualFold(option, []byte("KEEPTTL"))
	}) && setIsBlind(args)
}
