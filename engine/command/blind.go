package command

// Blind reports whether the command needs at most the types, TTLs and lengths of its keys, and not their values. The
// values of cold keys are then not prefetched. This is only a hint: a handler that does need a value loads it.
func (c *Command) Blind(args [][]byte) bool {
	switch c.Name {
	case "SET":
		o, ok := parseSetOptions(args[min(3, len(args)):])
		return ok && !o.get && !o.condition.isSet()
	case "SETEX", "PSETEX", "SETNX", "MSET", "MSETNX", "DEL", "UNLINK", "EXISTS", "TYPE", "STRLEN", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME",
		internalPrefix + "EVICT", internalPrefix + "EXPIRE":
		return true
	}
	return false
}
