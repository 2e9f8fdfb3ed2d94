package main

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/larder-db/larder/integration/simulation/internal/mutation"
)

// addMutations adds all mutations to the repository in the working directory, and prints their names.
func (o overlay) addMutations(names io.Writer) error {
	for _, m := range mutation.All {
		for _, e := range m.Edits {
			dir := filepath.Dir(e.File)
			o[filepath.Join(dir, "enabled_mutation.go")] = fmt.Sprintf(`package %s; import "os"; var enabledMutation = os.Getenv("LARDER_MUTATION")`, filepath.Base(dir))
			replacement := strings.ReplaceAll(e.Replacement, "MUTATED", fmt.Sprintf("(enabledMutation == %q)", m.Name))
			if err := o.apply(".", edit{e.File, e.Old, replacement, 1}); err != nil {
				return fmt.Errorf("the mutation %s is outdated: %w", m.Name, err)
			}
		}
		fmt.Fprintln(names, m.Name)
	}
	return nil
}
