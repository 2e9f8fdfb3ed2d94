package aggregate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/search/budget"
)

// repeat joins n copies of a format, each with its index.
func repeat(format string, n int) string {
	var out strings.Builder
	for i := range n {
		fmt.Fprintf(&out, format, i)
	}
	return out.String()
}

func TestParseErrors(t *testing.T) {
	for _, c := range [][2]string{
		{"LOAD * NOPE", "Unknown argument `NOPE` at position 3 for <main>"},
		{"REDUCE COUNT 0", "Unknown argument `REDUCE` at position 1 for <main>"},
		{"LOAD", "Bad arguments for LOAD: Expected an argument, but none provided"},
		{"LOAD 9223372036854775807 a", "Bad arguments for LOAD: Expected an argument, but none provided"},
		{"LOAD a", "Bad arguments for LOAD: Could not convert argument to expected type"},
		{"LOAD -1", "Bad arguments for LOAD: Value is outside acceptable bounds"},
		{"LOAD 2 a AS", "LOAD path AS name - must be accompanied with NAME"},
		{"LOAD 3 a AS as", "Alias for LOAD cannot be `AS`"},
		{"GROUPBY 0 LOAD 1 a", "LOAD cannot be applied after projectors or reducers"},
		{"GROUPBY 1 a", "Bad arguments for GROUPBY: Unknown property `a`. Did you mean `@a`?"},
		{"GROUPBY 2 @a @a", "Property `a` specified more than once"},
		{"GROUPBY 1 @a REDUCE COUNT 0 AS a", "Property `a` specified more than once"},
		{"GROUPBY 0 REDUCE", "Bad arguments for REDUCE: Expected an argument, but none provided"},
		{"GROUPBY 0 REDUCE MEDIAN 1 @a", "No such reducer: MEDIAN"},
		{"GROUPBY 0 REDUCE COUNT 1 @a", "Count accepts 0 values only"},
		{"GROUPBY 0 REDUCE COUNT 0 AS", "Bad arguments for AS: Expected an argument, but none provided"},
		{"GROUPBY 0 REDUCE SUM 0", "Missing arguments for SUM"},
		{"GROUPBY 0 REDUCE SUM 2 @a @b", "Unknown argument `@b` for SUM"},
		{"GROUPBY 0 REDUCE QUANTILE 2 @a nan", "Percentage must be between 0.0 and 1.0"},
		{"GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @a 1001", "Sample size too large"},
		{"GROUPBY 0 REDUCE FIRST_VALUE 2 @a BY", "Missing arguments for FIRST_VALUE"},
		{"GROUPBY 1 @a GROUPBY 1 @b", "No such property `b`"},
		{"GROUPBY 1 @a GROUPBY 0 REDUCE SUM 1 @b", "Property `b` not present in document or pipeline"},
		{"LOAD 1 @b GROUPBY 1 @a SORTBY 1 @b", "Property `b` not loaded nor in schema"},
		{"GROUPBY 1 @a APPLY @b AS b", "Property `b` not loaded nor in pipeline"},
		{"SORTBY 1 a", "MISSING ASC or DESC after sort field (a)"},
		{"SORTBY 1 DESC", "MISSING ASC or DESC after sort field (DESC)"},
		{"SORTBY 1 @a MAX x", "Bad arguments for MAX: Could not convert argument to expected type"},
		{"LIMIT 1", "LIMIT requires two arguments"},
		{"LIMIT 0 -1", "LIMIT needs two numeric arguments"},
		{"LIMIT 1 0", "The `offset` of the LIMIT must be 0 when `num` is 0"},
		{"APPLY 1 AS", "AS needs argument"},
		{"FILTER", "Bad arguments for APPLY/FILTER: Expected an argument, but none provided"},
		{"SORTBY 9 " + repeat("@p%d ", 9), "Cannot sort by more than 8 fields"},
		{repeat("FILTER %d ", MaxSteps+1), "A pipeline may have at most 256 steps"},
		{repeat("LOAD 1 p%d ", MaxProperties+1), "A pipeline may load at most 1024 properties"},
		{"FILTER 0" + repeat("+@p%d", MaxProperties+1), "A pipeline may read at most 1024 properties"},
		{"GROUPBY 0 " + repeat("REDUCE COUNT 0 AS p%d ", MaxProperties+1), "GROUPBY may have at most 1024 properties and reducers"},
	} {
		if _, err := Parse(splitArgs(c[0]), nil); err == nil || err.Error() != c[1] {
			t.Errorf("%.60s\n got %v\nwant %s", c[0], err, c[1])
		}
	}
}

func TestPlanProperties(t *testing.T) {
	for _, c := range [][2]string{
		{"", "[] false []"},
		{"load 5 @a $.b AS c __key LOAD 1 a", "[{a a} {$.b c} {__key __key}] false []"},
		{"LOAD * SORTBY 1 @a", "[] true [a]"},
		{"APPLY @a+@b AS a FILTER @a>@c APPLY 1 AS d SORTBY 2 @d @e LOAD 1 b", "[{b b}] false [a c e]"},
		{"GROUPBY 1 @a REDUCE FIRST_VALUE 3 b BY @c AS d REDUCE COUNT 0 FILTER @d", "[] false [a b c]"},
	} {
		plan := mustParse(t, c[0])
		if got := fmt.Sprint(plan.Loads, plan.LoadAll, plan.Inputs); got != c[1] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[1])
		}
	}
}

func TestParseOptions(t *testing.T) {
	errOption := errors.New("bad option")
	var seen []string
	option := func(args [][]byte) (int, error) {
		seen = append(seen, string(args[0]))
		if string(args[0]) == "BAD" {
			return 0, errOption
		}
		return map[string]int{"VERBATIM": 1, "PARAMS": 4}[string(args[0])], nil
	}
	plan, err := Parse(splitArgs("VERBATIM SORTBY 1 @a PARAMS 2 LIMIT x LIMIT 0 1"), option)
	if want := []string{"VERBATIM", "PARAMS"}; err != nil || !slices.Equal(seen, want) || len(plan.steps) != 1 {
		t.Errorf("got the options %v and the error %v, want %v and one step", seen, err, want)
	}
	if _, err := Parse(splitArgs("BAD"), option); err != errOption {
		t.Errorf("got %v, want %v", err, errOption)
	}
	if _, err := Parse(splitArgs("OTHER"), option); err == nil {
		t.Error("an option that consumed nothing was accepted")
	}
}

func TestPlanCopiesArguments(t *testing.T) {
	args, param := splitArgs("APPLY format('%s-%s',@a,$p) AS b GROUPBY 1 @b REDUCE TOLIST 1 @a"), []byte("y")
	plan, err := Parse(args, nil)
	if err == nil {
		err = plan.Bind(map[string][]byte{"p": param})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, arg := range append(args, param) {
		clear(arg)
	}
	got := formatRows(collect(plan.Run(sourceOf(newRow("a", "x")), &budget.Budget{})))
	if want := "b=x-y __generated_aliastolista=[x]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
