package paths

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/command"
)

// Example is a call and the data on which it runs, for the tests of other packages.
type Example struct {
	Descriptor *command.Command
	Words      []string
	Value      *ExampleValue
}

// ExampleValue is a representation of the keys that examples name.
type ExampleValue struct {
	Name  string
	Large bool
	Setup [][]string // creates the keys
}

// ExampleKeys are the keys that examples name.
var ExampleKeys = []string{firstKey, secondKey, newKey}

// ExampleLibrary has the functions that examples call.
const ExampleLibrary = library

// Examples returns each call on the first and smallest value that suits it, and on a large one if there is any.
func Examples(t *testing.T) (examples []Example) {
	t.Helper()
	values := map[*representation]*ExampleValue{}
	for _, c := range allCalls(t) {
		suitable := slices.DeleteFunc(slices.Clone(representations), func(r *representation) bool { return r.fill == nil || !c.suits(r.kind) })
		if i := slices.IndexFunc(suitable[1:], func(r *representation) bool { return r.large }); i >= 0 {
			suitable = []*representation{suitable[0], suitable[1+i]}
		} else {
			suitable = suitable[:1]
		}
		for i, r := range suitable {
			if values[r] == nil {
				values[r] = &ExampleValue{Name: r.String(), Large: i > 0, Setup: r.setup()}
			}
			examples = append(examples, Example{Descriptor: c.desc, Words: c.words, Value: values[r]})
		}
	}
	return examples
}
