package command

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
)

var writeFirst = flag.Bool("write-first-generation", false, "write the list of the commands that scripts have always known")

// Scripts in old logs may call only the commands in the list, so every new command must be listed in generations.
func TestCommandsHaveTheirGeneration(t *testing.T) {
	const file = "testdata/first_generation.list"
	var names []string
	add := func(c *Command, name string) {
		if !c.Internal() && c.generation == 0 {
			names = append(names, name)
		}
	}
	for i := range Table() {
		c := &Table()[i]
		add(c, c.Name)
		for j := range c.Sub {
			add(&c.Sub[j], c.Name+"|"+c.Sub[j].Name)
		}
	}
	slices.Sort(names)
	if *writeFirst {
		if err := os.WriteFile(file, []byte(strings.Join(names, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	list, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	first := strings.Fields(string(list))
	for _, name := range names {
		if !slices.Contains(first, name) {
			t.Errorf("%s is new: name it in generations (scripts_generations.go), or scripts in old logs will know it", name)
		}
	}
	for _, name := range first {
		if !slices.Contains(names, name) {
			t.Errorf("%s is no longer in the first generation, but scripts in old logs need it", name)
		}
	}
	for g, names := range generations {
		for _, name := range names {
			container, sub, _ := strings.Cut(name, "|")
			c := Lookup([]byte(container))
			if c != nil && sub != "" {
				c = c.Subcommand([]byte(sub))
			}
			if c == nil || c.generation != ScriptOptions(g) {
				t.Errorf("%s is listed in generation %d, but is not a command of that generation", name, g)
			}
		}
	}
}
