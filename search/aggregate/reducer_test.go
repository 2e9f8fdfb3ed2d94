package aggregate

import (
	"math"
	"slices"
	"testing"

	"github.com/larder-db/larder/search/budget"
)

func TestReducers(t *testing.T) {
	// The numbers are those of go-redis's tests, which run against Redis.
	rows := []Row{
		newRow("n", 10, "s", "a", "tags", []any{"x", "y"}, "list", []any{3, 8}),
		newRow("n", "3", "s", "b", "tags", []any{"y", "z"}, "list", 10, "rank", 2),
		newRow("n", 8, "s", "a", "tags", "w", "rank", 1),
		newRow("n", "text", "s", "c", "rank", 2),
		newRow("n", nil, "rank", 0),
	}
	for _, c := range [][2]string{
		{"COUNT 0", "__generated_aliascount=5"},
		{"count_distinct 1 @s", "__generated_aliascount_distincts=3"},
		{"QUANTILE 2 @n 0.5", "__generated_aliasquantilen,0.5=8"},
		{"FIRST_VALUE 4 @s BY @rank DESC", "__generated_aliasfirst_values,by,rank,desc=b"},
		{"FIRST_VALUE 3 @s BY @rank AS x", "x=a"}, {"FIRST_VALUE 4 n BY rank ASC AS x", "x=8"}, {"FIRST_VALUE 1 @n AS x", "x=10"},
		{"COUNT_DISTINCTISH 1 @s AS x", "x=3"},
		{"SUM 1 @n AS x", "x=21"}, {"AVG 1 n AS x", "x=7"}, {"MIN 1 @n AS x", "x=3"}, {"MAX 1 @n AS x", "x=10"},
		{"STDDEV 1 @n AS x", "x=3.60555127546"}, {"STDDEV 1 @list AS x", "x=3.60555127546"},
		{"QUANTILE 2 @n 0 AS x", "x=3"}, {"QUANTILE 3 @list 1 500 AS x", "x=10"},
		{"TOLIST 1 @s AS x", "x=[a|b|c]"}, {"TOLIST 1 @tags AS x", "x=[x|y|z|w]"},
		{"RANDOM_SAMPLE 2 @s 9 AS x", "x=[a|b|a|c]"}, {"RANDOM_SAMPLE 2 @s 0 AS x", "x=[]"},

		{"COUNT_DISTINCT 1 @gone AS x", "x=0"}, {"COUNT_DISTINCTISH 1 @gone AS x", "x=0"},
		{"SUM 1 @gone AS x", "x=nan"}, {"AVG 1 @gone AS x", "x=nan"}, {"MIN 1 @gone AS x", "x=inf"}, {"MAX 1 @gone AS x", "x=-inf"},
		{"STDDEV 1 @gone AS x", "x=0"}, {"QUANTILE 2 @gone 0.5 AS x", "x=nan"}, {"TOLIST 1 @gone AS x", "x=[]"},
		{"FIRST_VALUE 1 @gone AS x", "x=null"}, {"FIRST_VALUE 3 @gone BY @rank AS x", "x=null"},
	} {
		if got := formatRows(runCommand(t, "GROUPBY 0 REDUCE "+c[0], sourceOf(rows...))); got != c[1] {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func TestReducersOnLargeGroups(t *testing.T) {
	const command = "GROUPBY 0 REDUCE COUNT_DISTINCT 1 @n REDUCE COUNT_DISTINCTISH 1 @n REDUCE QUANTILE 2 @n 0.25"
	for _, distinct := range []int{100, maxExactCount, maxExactCount + 4, 5000, 40000} {
		// Every number below distinct occurs twice, out of order.
		src, _ := generate(2*distinct, func(i int) Row { return newRow("n", i*7919%distinct) })
		rows, err := runCommand(t, command, src)
		if err != nil {
			t.Fatal(err)
		}
		want := float64(distinct)
		count, estimate, quartile := rows[0][0].Value.Number, rows[0][1].Value.Number, rows[0][2].Value.Number
		if count != want || math.Abs(estimate-want) > want/20 || quartile != want/4-1 {
			t.Errorf("%d numbers: got the count %v, the estimate %v and the quartile %v", distinct, count, estimate, quartile)
		}
	}
}

func TestRandomSampleIsUniform(t *testing.T) {
	plan := mustParse(t, "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 2")
	var chosen [10]int
	for plan.Seed = range 1000 {
		src, _ := generate(len(chosen), func(i int) Row { return newRow("n", i) })
		rows, err := collect(plan.Run(src, &budget.Budget{}))
		if err != nil {
			t.Fatal(err)
		}
		for _, item := range rows[0][0].Value.Items {
			chosen[int(item.Number)]++
		}
	}
	if slices.Min(chosen[:]) < 150 || slices.Max(chosen[:]) > 250 {
		t.Errorf("the values were chosen %v times, want about 200 each", chosen)
	}
}
