package route

import "github.com/larder-db/larder/engine/command"

// KeyCache caches the argument indexes of the keys of a loop's current command. Routing, cache leases, tracking
// and hot key counts all need them.
type KeyCache struct {
	desc    *command.Command
	args    *[]byte // identifies the command by its first argument; nil if the cache is empty
	indexes []int
	err     error
}

// Lookup returns the argument indexes of a command's keys. If the arguments lack keys that they announce, complete is
// false and the result is partial. The command's handler reports that error.
func (k *KeyCache) Lookup(desc *command.Command, args [][]byte) (indexes []int, complete bool) {
	if k.desc != desc || k.args != &args[0] {
		k.desc, k.args = desc, &args[0]
		k.indexes, k.err = desc.KeyPositions(args, k.indexes[:0])
	}
	return k.indexes, k.err == nil
}

// Invalidate empties the cache. It must be called before each command, because the parser reuses the memory of the
// arguments.
func (k *KeyCache) Invalidate() { k.args = nil }
