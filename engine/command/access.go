package command

import (
	"slices"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/engine/value/document"
)

// UseOf returns how a call with the given arguments uses the keys of specification k. The result differs from k.Use for
// SET, BITFIELD and JSON writes.
func (c *Command) UseOf(k *KeySpec, args [][]byte) KeyUse {
	switch {
	case c.writesJSON() && c.hasFilterPath(args):
		return k.Use | Access
	case k.Use&VariableFlags == 0:
		return k.Use
	case c.variableUse != nil:
		if use := c.variableUse(args); use != 0 {
			return use
		}
	}
	return k.Use &^ VariableFlags
}

// setKeyUse is the variableUse of SET, which reads its key only with GET.
func setKeyUse(args [][]byte) KeyUse {
	if slices.ContainsFunc(args[min(3, len(args)):], func(arg []byte) bool { return isWord(arg, "GET") }) {
		return 0
	}
	return OW | Update
}

// bitFieldKeyUse is the variableUse of BITFIELD.
func bitFieldKeyUse(args [][]byte) KeyUse {
	if bitFieldOnlyReads(args[min(2, len(args)):]) {
		return RO | Access
	}
	return 0
}

func (c *Command) writesJSON() bool { return c.Flags&Write != 0 && c.Group == "json" }

// hasFilterPath reports whether a JSON write has a path that may contain a filter expression. The reply then reveals
// values of the document.
func (c *Command) hasFilterPath(args [][]byte) bool {
	for i := 2; i < len(args); i += 3 {
		if document.MayHaveCondition(args[i]) {
			return true
		}
		if c.Keys[0].Last >= 0 { // only JSON.MSET has further keys, each with a path
			break
		}
	}
	return false
}

// applyLegacyAccess rewrites the result of KeyAccess to the permissions that entries below levelExactModules require.
func (c *Command) applyLegacyAccess(keys []rights.Key) {
	for i := range keys {
		if c.writesJSON() {
			keys[i].Access = c.Keys[0].Use.access()
		} else {
			keys[i].Access |= c.legacyAccess
		}
	}
}

// bitFieldOnlyReads reports whether the BITFIELD subcommands in args change nothing. As in Redis, an unknown subcommand
// counts as a write.
func bitFieldOnlyReads(args [][]byte) bool {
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

// access returns the ACL permissions that this use of a key requires.
func (u KeyUse) access() (a rights.Access) {
	if u&Access != 0 {
		a = rights.Read
	}
	if u&(Insert|Delete|Update) != 0 {
		a |= rights.Write
	}
	return a
}

// OneKey returns the required permissions if the command always has exactly one key, at position 1, and the permissions
// do not depend on the arguments. Otherwise ok is false.
func (c *Command) OneKey() (access rights.Access, ok bool) {
	if len(c.Keys) != 1 || !c.Keys[0].isSingleKey() || c.Keys[0].Use&VariableFlags != 0 || c.writesJSON() {
		return 0, false
	}
	return c.Keys[0].Use.access(), true
}

// KeyAccess appends the position of each key in args to dst, with the permissions that it requires. The caller has
// checked the arity. If the key arguments are malformed, KeyAccess appends nothing, and the handler reports the error.
func (c *Command) KeyAccess(args [][]byte, dst []rights.Key) []rights.Key {
	begin := len(dst)
	for i := range c.Keys {
		s := &c.Keys[i]
		if s.Use&NotKey != 0 || s.hasNoPositions() {
			continue
		}
		access := c.UseOf(s, args).access()
		if s.isSingleKey() {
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
	if c.Has(KeyPlaceholder) && len(dst) > begin+1 && len(args[dst[begin].At]) == 0 {
		return slices.Delete(dst, begin, begin+1)
	}
	return dst
}

// Redis's errors for SORT by a user who may not read all keys.
const (
	sortByDenied  = "ERR BY option of SORT denied due to insufficient ACL permissions."
	sortGetDenied = "ERR GET option of SORT denied due to insufficient ACL permissions."
)

// DeniedToLimited returns the error for a command that requires permission to read all keys, or "" for any other
// command. Only SORT with BY or GET does, because it reads keys that no argument names.
func (c *Command) DeniedToLimited(args [][]byte) string {
	if !c.Has(readsPatterns) {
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
			return "" // the handler reports the syntax error
		}
	}
	return ""
}
