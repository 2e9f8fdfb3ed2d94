package command

import (
	"slices"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value/document"
)

// UseOf is what a full command does with the keys of one of its specifications. For some commands that depends on their arguments.
func (c *Command) UseOf(k *KeySpec, args [][]byte) KeyUse {
	switch {
	case c.writesJSON() && c.hasConditions(args):
		return k.Use | Access
	case k.Use&VariableFlags == 0:
		return k.Use
	case c.Name == "SET" && !slices.ContainsFunc(args[min(3, len(args)):], func(arg []byte) bool { return isWord(arg, "GET") }):
		return OW | Update
	case c.Name == "BITFIELD" && onlyGets(args[min(2, len(args)):]):
		return RO | Access
	}
	return k.Use &^ VariableFlags
}

func (c *Command) writesJSON() bool { return c.Flags&Write != 0 && c.Group == "json" }

// hasConditions reports whether a JSON write has a path with a condition. Its reply then depends on the document's values.
func (c *Command) hasConditions(args [][]byte) bool {
	for i := 2; i < len(args); i += 3 {
		if document.MayHaveCondition(args[i]) {
			return true
		}
		if c.Name != "JSON.MSET" {
			break
		}
	}
	return false
}

// legacyAccess changes the result of KeyAccess to that of entries below exactModules.
func (c *Command) legacyAccess(keys []rights.Key) {
	for i := range keys {
		if c.writesJSON() {
			keys[i].Access = c.Keys[0].Use.access()
		} else if c.Name == "TDIGEST.ADD" {
			keys[i].Access |= rights.Read
		}
	}
}

// onlyGets says whether the operations of BITFIELD change nothing. Unknown words count as changes, as in Redis.
func onlyGets(args [][]byte) bool {
	for len(args) > 0 {
		switch {
		case isWord(args[0], "GET") && len(args) >= 3:
			args = args[3:]
		case isWord(args[0], "OVERFLOW") && len(args) >= 2:
			args = args[2:]
		default:
			return false
		}
	}
	return true
}

// access is what somebody must be allowed to do with a key that is used so.
func (u KeyUse) access() (a rights.Access) {
	if u&Access != 0 {
		a = rights.Read
	}
	if u&(Insert|Delete|Update) != 0 {
		a |= rights.Write
	}
	return a
}

// OneKey says that the command always names one key, at position 1, and what it does with it.
func (c *Command) OneKey() (access rights.Access, ok bool) {
	if len(c.Keys) != 1 || !c.Keys[0].isOne() || c.Keys[0].Use&VariableFlags != 0 || c.writesJSON() {
		return 0, false
	}
	return c.Keys[0].Use.access(), true
}

// KeyAccess appends the keys among args, whose arity has been checked, with what the command does with each. Where the arguments do not hold
// the keys that they announce there are none: the handler says so.
func (c *Command) KeyAccess(args [][]byte, dst []rights.Key) []rights.Key {
	begin := len(dst)
	for i := range c.Keys {
		s := &c.Keys[i]
		if s.Use&NotKey != 0 || s.nowhere() {
			continue
		}
		access := c.UseOf(s, args).access()
		if s.isOne() {
			dst = append(dst, rights.Key{At: 1, Access: access})
			continue
		}
		first, last, err := s.bounds(args)
		if err != nil {
			return dst[:begin]
		}
		for at := first; at <= last; at += max(1, s.Step) {
			dst = append(dst, rights.Key{At: at, Access: access})
		}
	}
	if c.Name == "MIGRATE" && len(dst) > begin+1 && len(args[dst[begin].At]) == 0 { // KEYS has them instead
		return slices.Delete(dst, begin, begin+1)
	}
	return dst
}

// redis-server's errors for SORT by users without the right to read all keys.
const (
	sortByDenied  = "ERR BY option of SORT denied due to insufficient ACL permissions."
	sortGetDenied = "ERR GET option of SORT denied due to insufficient ACL permissions."
)

// DeniedToLimited explains why a user without the right to read all keys may not run a command, or returns "": with BY and GET, SORT
// reads keys that no argument names.
func (c *Command) DeniedToLimited(args [][]byte) string {
	if c.Name != "SORT" && c.Name != "SORT_RO" {
		return ""
	}
	for i := 2; i < len(args); i++ {
		left := len(args) - i - 1
		switch word := args[i]; {
		case isWord(word, "ASC") || isWord(word, "DESC") || isWord(word, "ALPHA"):
		case isWord(word, "LIMIT") && left >= 2:
			i += 2
		case isWord(word, "STORE") && left >= 1:
			i++
		case isWord(word, "BY") && left >= 1:
			if i++; slices.Contains(args[i], '*') {
				return sortByDenied
			}
		case isWord(word, "GET") && left >= 1:
			return sortGetDenied
		default:
			return "" // the handler says what is wrong
		}
	}
	return ""
}
