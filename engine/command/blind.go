package command

// Blind reports whether the command never looks at the old values of its keys, but at most at their types, TTLs and lengths. Cold values are
// then not fetched in advance. The answer changes no result: a handler that does need a value loads it.
func (c *Command) Blind(args [][]byte) bool {
	switch c.Name {
	case "SET":
		o, ok := parseSetOptions(args[min(3, len(args)):])
		return ok && !o.get && !o.when.asked()
	case "SETEX", "PSETEX", "SETNX", "MSET", "MSETNX", "DEL", "UNLINK", "EXISTS", "TYPE", "STRLEN", "TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME",
		internal + "EVICT", internal + "EXPIRE":
		return true
	}
	return false
}
