package script

import "slices"

// Flags describe what a script or a function does and where it may run. Their values are persisted.
type Flags uint8

// The flags of redis-server, in the order of flagNames. Declared means that the script has a shebang line, even one
// without flags.
const (
	NoWrites Flags = 1 << iota
	AllowOOM
	AllowStale
	NoCluster
	AllowCrossSlot
	Declared
)

// flagNames lists the flags that scripts and functions can declare.
var flagNames = []string{"no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"}

// FlagsOf returns the named flags together with Declared. It ignores unknown names.
func FlagsOf(names []string) Flags {
	f := Declared
	for i, name := range flagNames {
		if slices.Contains(names, name) {
			f |= 1 << i
		}
	}
	return f
}

// Names returns the names of the flags that are set.
func (f Flags) Names() (names []string) {
	for i, name := range flagNames {
		if f&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return names
}
