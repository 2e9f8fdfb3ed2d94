package config

//lint:file-ignore ST1005 the messages are redis-server's, to the letter

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Flags control how a directive may be changed and displayed.
type Flags uint8

const (
	// Mutable directives can be changed with CONFIG SET.
	Mutable Flags = 1 << iota
	// Protected directives can be changed only by connections that enable-protected-configs allows.
	Protected
	// Volatile directives run their hooks even if the value is unchanged: a certificate file may have been replaced, or
	// another node may have changed the value.
	Volatile
	// Sensitive directives hold secrets, and their values must not be logged.
	Sensitive
	// FileOnly directives are not available to CONFIG GET and CONFIG SET.
	FileOnly
	// Unlisted directives are secrets that Redis lacks. CONFIG GET returns them only by their exact names, because
	// monitoring tools publish all results of a pattern except the secrets that they know.
	Unlisted
)

// Directive describes a configuration directive.
type Directive struct {
	Name    string
	Aliases []string
	Flags   Flags
	// Default is the default value in file syntax.
	Default string
	// About is a one-line description.
	About string
	// Inert directives have no effect, and About gives the reason.
	Inert bool

	altDefault string // the default of another release, which needs no warning either
	setting    setting
}

var (
	errArgCount     = errors.New("wrong number of arguments")
	errBadDirective = errors.New("Bad directive or wrong number of arguments")
)

// directives lists all directives sorted by name. byName indexes them by name and alias.
var (
	directives = makeTable()
	byName     = indexByName(directives)
	defaults   = makeDefaults()
)

func makeTable() []*Directive {
	var table []*Directive
	for _, group := range [][]Directive{networkTable, extraPortsTable, tlsTable, accessTable, jwtTable, dataTable, redisFilesTable, clusterTable, backupTable, searchTable, encodingTable, logTable, runTable} {
		for i := range group {
			table = append(table, &group[i])
		}
	}
	for _, group := range inertTable {
		for _, row := range group.rows {
			table = append(table, &Directive{
				Name: row.name, Aliases: row.aliases, Flags: row.flags, Default: row.value,
				About: group.reason, Inert: true, altDefault: otherDefaults[row.name], setting: inert{row.name, row.kind},
			})
		}
	}
	slices.SortFunc(table, func(a, b *Directive) int { return strings.Compare(a.Name, b.Name) })
	return table
}

func indexByName(table []*Directive) map[string]*Directive {
	m := make(map[string]*Directive)
	for _, d := range table {
		for _, name := range append([]string{d.Name}, d.Aliases...) {
			if m[name] != nil {
				panic("config: two directives are called " + name)
			}
			m[name] = d
		}
	}
	return m
}

// makeDefaults returns the default values, except those that depend on the machine (maxmemory, dir).
func makeDefaults() *Values {
	v := &Values{inert: make(map[string]string)}
	for _, d := range directives {
		if d.dependsOnMachine() {
			continue
		}
		if err := d.setDefault(v, 0); err != nil {
			panic(fmt.Sprintf("config: default of %s: %v", d.Name, err))
		}
	}
	return v
}

func (d *Directive) dependsOnMachine() bool { return d.Name == "maxmemory" || d.Name == "dir" }

func (d *Directive) setDefault(v *Values, machineMemory int64) error {
	if d.Default == "" {
		return nil
	}
	args, err := SplitArgs(d.Default)
	if err != nil {
		return err
	}
	return d.setting.set(v, input{args: args, machineMemory: machineMemory})
}

// load sets the directive from the arguments of a configuration line.
func (d *Directive) load(v *Values, in input) error {
	if !d.setting.isList() {
		if len(in.args) != 1 {
			return errArgCount
		}
	} else if len(in.args) == 1 && in.args[0] != "" {
		return d.loadList(v, in, in.args[0])
	}
	return d.setting.set(v, in)
}

// loadList sets a list directive from a single argument, which it splits like a configuration line, as Redis does.
// Releases up to 0.5.0 split it at each space, and that remains the fallback. A quote within a word, as in a password,
// is an ordinary character.
func (d *Directive) loadList(v *Values, in input, line string) (err error) {
	if in.args = strings.Fields(line); slices.ContainsFunc(in.args, startsWithQuote) {
		in.args, err = SplitArgs(line)
	}
	if err == nil {
		err = d.setting.set(v, in)
	}
	if in.args = strings.Split(line, " "); err != nil && d.setting.set(v, in) == nil {
		return nil
	}
	return err
}

func startsWithQuote(word string) bool { return strings.IndexAny(word, `"'`) == 0 }

// setFromCommand sets the directive from the one value of CONFIG SET.
func (d *Directive) setFromCommand(v *Values, value string, machineMemory int64) error {
	args := []string{value}
	if d.setting.isList() {
		args = nil
		if value != "" {
			args = strings.Split(value, " ")
		}
	}
	return d.setting.set(v, input{args: args, machineMemory: machineMemory})
}

// equal reports whether the directive has the same value in a and b.
func (d *Directive) equal(a, b *Values) bool {
	return slices.Equal(d.setting.lines(a), d.setting.lines(b))
}

// inertWarning returns a warning if the directive is inert and has a non-default value, and otherwise "".
func (d *Directive) inertWarning(v *Values) string {
	if !d.Inert || d.equal(v, defaults) || d.setting.get(v) == d.altDefault {
		return ""
	}
	return "no effect: " + d.About
}

// Lookup returns the directive with the given name or alias, ignoring case, or nil.
func Lookup(name string) *Directive { return byName[strings.ToLower(name)] }

// Directives returns the table in order of name. It must not be changed.
func Directives() []*Directive { return directives }
