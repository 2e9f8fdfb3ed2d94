package rights

import (
	"slices"
	"strings"
)

// Rules may name commands and categories of Redis and Valkey that Larder lacks, so that their ACL files load. Such a rule is kept and
// shown, and changes no permission. Other unknown names stay errors: a typing error in "-flushal" must not leave the command allowed.

var absentCategories = []string{"array", "timeseries"}

var absentCommands = strings.Fields(`
	arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan arseek arset
	vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim
	backup bf.load client|capa clusterscan sflush trimslots xidmprecord
	cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations cluster|migrateslots cluster|migration cluster|syncslots`)

// absentPrefixes begin the names of all commands of the search and time series modules, of which Larder has only some.
var absentPrefixes = []string{"ft.", "_ft.", "search.", "ts.", "timeseries."}

// isAbsent reports whether name, in lower case, is a command or subcommand that Larder lacks.
func isAbsent(name string) bool {
	return slices.Contains(absentCommands, name) ||
		!HasSpace(name) && slices.ContainsFunc(absentPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// applyAbsent records a rule about a command or category that Larder lacks, and reports whether name is one.
func (s *Selector) applyAbsent(name string, allow bool) bool {
	category, isCategory := strings.CutPrefix(name, "@")
	container, firstArg, _ := strings.Cut(name, "|")
	switch {
	case s.table.byName[name] != nil:
		return false
	case allow && s.table.takesFirstArg(container, firstArg):
		return false
	case isCategory && slices.Contains(absentCategories, category):
	case isAbsent(name):
	case allow && firstArg != "" && !HasSpace(firstArg) && s.table.byName[container] == nil && isAbsent(container):
	default:
		return false
	}
	s.recordRule(name, allow)
	return true
}

// takesFirstArg reports whether "+name|arg" allows an existing command with a first argument, as "+ft.search|products" does.
func (t *Table) takesFirstArg(name, arg string) bool {
	c := t.byName[name]
	return c != nil && len(c.Subs) == 0 && arg != "" && !strings.Contains(arg, "|")
}
