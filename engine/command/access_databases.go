package command

import (
	"strconv"

	"github.com/larder-db/larder/engine/rights"
)

// DatabaseAccess appends the databases that a call of a data command, or of SELECT, needs permission for. selected is
// the client's database. Numbers that are malformed, or not below databases, need none, because the command rejects them.
//
// Valkey 9.1 checks only the destination of MOVE and COPY, which lets a user copy keys out of any selected database.
func (c *Command) DatabaseAccess(args [][]byte, selected, databases int, dst []rights.DatabaseUse) []rights.DatabaseUse {
	switch {
	case c.Has(usesAllDatabases):
		return append(dst, rights.DatabaseUse{DB: rights.AllDatabases})
	case c.Has(SelectsDatabase) || c.databaseArgs != nil && !c.Has(CrossesDatabases): // uses only the databases that it names
	default:
		dst = append(dst, rights.DatabaseUse{DB: selected})
	}
	before := len(dst)
	for _, i := range c.databasePositions(args) {
		if i >= len(args) {
			break
		}
		db, err := strconv.Atoi(string(args[i])) // accepts every form that the commands do
		switch valid := err == nil && db >= 0 && db < databases; {
		case !valid && c.Name != "COPY":
			return dst[:before]
		case !valid:
		case c.Name == "COPY": // Valkey names the command
			dst = append(dst, rights.DatabaseUse{DB: db})
		default:
			dst = append(dst, rights.DatabaseUse{DB: db, At: i})
		}
	}
	return dst
}
