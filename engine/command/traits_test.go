package command

import "testing"

// TestDescriptorsAreConsistent checks the assumptions that the users of a property make about the rest of the descriptor.
func TestDescriptorsAreConsistent(t *testing.T) {
	var check func(name string, c *Command)
	check = func(name string, c *Command) {
		write := c.Flags&Write != 0
		for rule, holds := range map[string]bool{
			"these traits describe writes":            write || !c.Has(Deferrable|DeferrableIfSmall|Renames|CrossesDatabases|FreesSpace|AllowedDuringImport|onlyAdds|producesStream),
			"only writes are recorded or overwrite":   write || c.elements == nil && c.overwrites == nil && (c.record == byValue || len(c.Sub) > 0 || name != c.Name),
			"a deferrable command starts with a key":  !c.Has(Deferrable|DeferrableIfSmall) || len(c.Keys) == 1 && c.Keys[0].First == 1,
			"a command that frees space adds no data": !c.Has(FreesSpace) || c.Flags&DenyOOM == 0,
			"a command that overwrites is blind":      c.overwrites == nil || c.blind != nil,
			"offset goes with GrowsToOffset":          (c.offset != nil) == (c.Grows == GrowsToOffset),
			"variableUse needs VariableFlags":         c.variableUse == nil || c.Keys[0].Use&VariableFlags != 0,
			"script traits need RunsScript":           !c.Has(takesSource|takesSHA|takesFunction) || c.Flags&RunsScript != 0,
			"a logged form is internal and final":     !c.Beyond() || c.Internal() && !c.NamesDatabases(),
		} {
			if !holds {
				t.Errorf("%s breaks the rule: %s", name, rule)
			}
		}
		for i := range c.Sub {
			check(name+"|"+c.Sub[i].Name, &c.Sub[i])
		}
	}
	for i := range commandTable {
		check(commandTable[i].Name, &commandTable[i])
	}
}

// TestSubcommandsDoNotShareProperties checks that a subcommand is not mistaken for the command with the same name.
func TestSubcommandsDoNotShareProperties(t *testing.T) {
	for _, line := range []string{"HIMPORT SET key IFEQ value", "HIMPORT SET key NX NX", "FUNCTION RESTORE payload REPLACE"} {
		args := splitBytes(line)
		if c := Lookup(args[0]).Resolve(args); c.NamesDatabases() || c.RefusedAsLogged(args) || c.Blind(args) {
			t.Errorf("%s has properties of %s", line, c.Name)
		}
	}
}
