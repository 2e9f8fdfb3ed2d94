package aggregate

import (
	"errors"
	"slices"
	"testing"

	"github.com/larder-db/larder/search/budget"
)

// FuzzPipeline checks that no pipeline panics, uses its source after the end, or miscounts its memory.
func FuzzPipeline(f *testing.F) {
	for _, c := range pipelineCases {
		f.Add(c.command)
	}
	for _, c := range exprCases {
		f.Add("LIMIT 0 1 APPLY «" + c[0] + "» AS x GROUPBY 1 @x")
	}
	f.Add("LOAD 3 @id AS n GROUPBY 0 REDUCE QUANTILE 2 n 0.5 REDUCE RANDOM_SAMPLE 2 tags 2 REDUCE FIRST_VALUE 4 kind BY price DESC")
	rows := slices.Concat([]Row{exprRow}, products)
	f.Fuzz(func(t *testing.T, command string) {
		plan, err := Parse(splitArgs(command), nil)
		if err != nil || plan.Bind(map[string][]byte{"p": []byte("2")}) != nil {
			return
		}
		needed, limited := plan.RowsNeeded()
		src, calls := sourceOf(rows...), 0
		b := limitedBudget(1 << 20)
		p := plan.Run(func() (Row, bool, error) {
			calls++
			if calls > len(rows)+1 || limited && calls > needed {
				t.Fatalf("call %d of a source with %d rows; RowsNeeded() = %d, %t", calls, len(rows), needed, limited)
			}
			return src()
		}, b)
		err = forEach(p.Next, func(Row) error {
			if b.Used() < 0 {
				t.Fatalf("%d bytes in use", b.Used())
			}
			return nil
		})
		if errors.Is(err, budget.ErrTimeout) || b.Used() != 0 {
			t.Fatalf("ended with %v and %d bytes in use", err, b.Used())
		}
	})
}
