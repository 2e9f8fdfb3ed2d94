package aggregate

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/search/budget"
)

// splitArgs splits a command at spaces, except between « and ».
func splitArgs(command string) [][]byte {
	var args [][]byte
	for command != "" {
		var arg string
		if quoted, ok := strings.CutPrefix(command, "«"); ok {
			arg, command, _ = strings.Cut(quoted, "»")
		} else {
			arg, command, _ = strings.Cut(command, " ")
		}
		args = append(args, []byte(arg))
		command = strings.TrimLeft(command, " ")
	}
	return args
}

func mustParse(t testing.TB, command string) *Plan {
	t.Helper()
	plan, err := Parse(splitArgs(command), nil)
	if err != nil {
		t.Fatalf("Parse(%q): %v", command, err)
	}
	return plan
}

// toValue converts nil, a number, a string or a []any of them.
func toValue(x any) Value {
	switch x := x.(type) {
	case int:
		return NumberValue(float64(x))
	case float64:
		return NumberValue(x)
	case string:
		return StringValue(x)
	case []any:
		var items []Value
		for _, item := range x {
			items = append(items, toValue(item))
		}
		return arrayValue(items)
	}
	return Value{}
}

// newRow returns a row from alternating names and values.
func newRow(pairs ...any) Row {
	var row Row
	for pair := range slices.Chunk(pairs, 2) {
		row = append(row, Cell{pair[0].(string), toValue(pair[1])})
	}
	return row
}

// generate returns a source of n rows, and the number of rows that have been pulled from it.
func generate(n int, row func(i int) Row) (Source, *int) {
	pulled := 0
	return func() (Row, bool, error) {
		if pulled == n {
			return nil, false, nil
		}
		pulled++
		return row(pulled - 1), true, nil
	}, &pulled
}

func sourceOf(rows ...Row) Source {
	src, _ := generate(len(rows), func(i int) Row { return slices.Clone(rows[i]) })
	return src
}

func collect(p *Pipeline) ([]Row, error) {
	var rows []Row
	err := forEach(p.Next, func(row Row) error {
		rows = append(rows, row)
		return nil
	})
	return rows, err
}

func runCommand(t testing.TB, command string, src Source) ([]Row, error) {
	t.Helper()
	return collect(mustParse(t, command).Run(src, &budget.Budget{}))
}

func formatValue(v Value) string {
	switch v.Kind {
	case Null:
		return "null"
	case Array:
		var items []string
		for _, item := range v.Items {
			items = append(items, formatValue(item))
		}
		return "[" + strings.Join(items, "|") + "]"
	}
	return v.String()
}

// formatRows prints rows as "a=1 b=2; a=3 b=4", or the error. If names are given, it prints only those properties.
func formatRows(rows []Row, err error, names ...string) string {
	if err != nil {
		return "error: " + err.Error()
	}
	var lines []string
	for _, row := range rows {
		var cells []string
		for _, cell := range row {
			if len(names) == 0 || slices.Contains(names, cell.Name) {
				cells = append(cells, cell.Name+"="+formatValue(cell.Value))
			}
		}
		lines = append(lines, strings.Join(cells, " "))
	}
	return strings.Join(lines, "; ")
}
