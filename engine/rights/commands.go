package rights

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// Categories lists the ACL command categories in Redis's order.
var Categories = slices.Concat([]string{
	"keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
	"stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
}, value.ModuleGroups(), []string{"search"})

// Command is a command or subcommand that rules can refer to.
type Command struct {
	Name       string   // lowercase; for a subcommand, such as "config|get"
	Categories []string // without the leading @
	Subs       []*Command
	Free       bool // needs no permission, like AUTH and HELLO

	id         int
	categories uint32
	isSub      bool
}

// Table holds all commands that rules can refer to.
type Table struct {
	all    []*Command // indexed by id; a command precedes its subcommands
	byName map[string]*Command
}

// NewTable builds a table of the commands and their subcommands, and takes ownership of them.
func NewTable(commands []*Command) *Table {
	t := &Table{byName: map[string]*Command{}}
	for _, c := range commands {
		t.add(c)
		for _, sub := range c.Subs {
			sub.isSub = true
			t.add(sub)
		}
	}
	return t
}

// add assigns the command's ID and category mask, and adds it to the table.
func (t *Table) add(c *Command) {
	c.id = len(t.all)
	for _, name := range c.Categories {
		c.categories |= categoryBit(name)
	}
	t.all = append(t.all, c)
	t.byName[c.Name] = c
}

// categoryBit returns the bit mask of a category, or 0 if it does not exist.
func categoryBit(name string) uint32 {
	at := slices.Index(Categories, strings.ToLower(name))
	if at < 0 {
		return 0
	}
	return 1 << at
}

// In lists the full names of a category's commands. It returns false if there is no such category.
func (t *Table) In(category string) (names []string, ok bool) {
	bit := categoryBit(category)
	for _, c := range t.all {
		if c.categories&bit != 0 {
			names = append(names, c.Name)
		}
	}
	return names, bit != 0 || slices.Contains(absentCategories, strings.ToLower(category))
}

// commandSet is a set of commands by id.
type commandSet []uint64

func (b commandSet) has(id int) bool { return b[id/64]&(1<<(id%64)) != 0 }

func (b commandSet) set(id int, on bool) {
	if on {
		b[id/64] |= 1 << (id % 64)
	} else {
		b[id/64] &^= 1 << (id % 64)
	}
}
