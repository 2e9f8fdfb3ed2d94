package aggregate

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/search/budget"
)

var products = []Row{
	newRow("id", 1, "kind", "tea", "price", 4, "tags", []any{"hot", "green"}),
	newRow("id", 2, "kind", "juice", "price", 3, "tags", []any{}),
	newRow("id", 3, "kind", "tea", "price", 2, "tags", "hot"),
	newRow("id", 4, "price", 3),
	newRow("id", 5, "kind", "coffee"),
}

var pipelineCases = []struct {
	command, want string // want omits the properties of products other than id and kind
	total         int
}{
	{"LIMIT 1 2", "id=2 kind=juice; id=3 kind=tea", 5},
	{"LIMIT 9223372036854775807 9223372036854775807", "", 5},
	{"LIMIT 0 0", "", 5},
	{"LIMIT 0 1 APPLY @id*2 AS x APPLY @x+1 AS id", "id=3 kind=tea x=2", 5},
	{"LIMIT 0 1 APPLY @id+1", "id=1 kind=tea @id+1=2", 5},
	{"FILTER @id>3", "id=4; id=5 kind=coffee", 2},
	{"FILTER @id<3 LIMIT 0 0", "", 2},
	{"FILTER @id<3 LIMIT 0 1", "id=1 kind=tea", 5},
	{"WITHCOUNT FILTER @id<3 LIMIT 0 1", "id=1 kind=tea", 2},

	{"SORTBY 1 @price", "id=3 kind=tea; id=2 kind=juice; id=4; id=1 kind=tea; id=5 kind=coffee", 5},
	{"SORTBY 2 @price DESC WITHCOUNT", "id=1 kind=tea; id=2 kind=juice; id=4; id=3 kind=tea; id=5 kind=coffee", 5},
	{"SORTBY 4 @kind desc @price asc MAX 2", "id=3 kind=tea; id=1 kind=tea", 5},
	{"SORTBY 1 @price MAX 1 LIMIT 1 2", "id=2 kind=juice; id=4", 5},
	{"LIMIT 0 1 SORTBY 1 @price", "id=3 kind=tea", 5},
	{"LIMIT 0 2 APPLY -@id AS x SORTBY 1 @x", "id=2 kind=juice x=-2; id=1 kind=tea x=-1", 5},
	{"SORTBY 1 @price MAX 2 SORTBY 1 @id", "id=2 kind=juice; id=3 kind=tea", 5},
	{"SORTBY 0 LIMIT 0 1", "id=1 kind=tea", 5},

	{"GROUPBY 1 @kind REDUCE COUNT 0 AS x", "kind=tea x=2; kind=juice x=1; kind=null x=1; kind=coffee x=1", 4},
	{"GROUPBY 1 @kind LIMIT 0 0", "", 4},
	{"GROUPBY 1 @kind FILTER exists(@kind) SORTBY 1 @kind MAX 1", "kind=coffee", 3},
	{"FILTER @id>9 GROUPBY 0 REDUCE COUNT 0", "", 0},
	{"LIMIT 0 3 GROUPBY 0 REDUCE SUM 1 @id AS x LIMIT 0 5", "x=6", 1},
	{"GROUPBY 1 @kind REDUCE COUNT 0 AS x GROUPBY 1 @x REDUCE TOLIST 1 @kind AS y", "x=2 y=[tea]; x=1 y=[juice|coffee]", 2},
	{"GROUPBY 1 @tags REDUCE TOLIST 1 @id AS x APPLY @tags AS y", "x=[1|3] y=hot; x=[1] y=green; x=[2|4|5] y=null", 3},
	{"LIMIT 0 1 APPLY split('a,b') AS x APPLY split('c,d') AS y GROUPBY 2 @x @y", "x=a y=c; x=a y=d; x=b y=c; x=b y=d", 4},
	{"APPLY case(@id>2,'ab','a') AS x APPLY case(@id>2,'c','bc') AS y GROUPBY 2 @x @y", "x=a y=bc; x=ab y=c", 2},
	{"APPLY (@id-3)*0 AS x APPLY 0/0 AS y GROUPBY 2 @x @y", "x=0 y=nan", 1},

	// The pipeline of RedisVL's semantic router.
	{"GROUPBY 1 @kind REDUCE AVG 1 id AS x SORTBY 1 @x MAX 2 FILTER «(@kind == 'tea' && @x < 2.5) || (@kind == 'juice' && @x < 0.5)»", "kind=tea x=2", 3},
}

func TestPipelines(t *testing.T) {
	for _, c := range pipelineCases {
		var b budget.Budget
		p := mustParse(t, c.command).Run(sourceOf(products...), &b)
		rows, err := collect(p)
		got := formatRows(rows, err, "id", "kind", "x", "y", "@id+1")
		if total := p.Total(len(products)); got != c.want || total != c.total || b.Used() != 0 {
			t.Errorf("%s\n got %q, total %d, %d bytes in use\nwant %q, total %d", c.command, got, total, b.Used(), c.want, c.total)
		}
	}
}

func numbered(i int) Row { return newRow("n", i) }

func TestRowsRead(t *testing.T) {
	for _, c := range []struct {
		command          string
		pulled, returned int
		limited          bool
	}{
		{"LOAD 1 @n", 100, 100, false},
		{"LOAD 1 @n APPLY @n AS m LIMIT 5 10", 15, 10, true},
		{"WITHCOUNT LIMIT 0 10", 10, 10, true},
		{"LIMIT 0 7 GROUPBY 0", 7, 1, true},
		{"SORTBY 1 @n LIMIT 0 0", 0, 0, true},
		{"FILTER @n%2 LIMIT 0 10", 20, 10, false},
		{"SORTBY 1 @n", 100, defaultSortCount, false},
		{"SORTBY 1 @n APPLY 1 AS m LIMIT 0 50", 100, 50, false},
		{"GROUPBY 1 @n", 100, 100, false},
	} {
		src, pulled := generate(100, numbered)
		rows, err := runCommand(t, c.command, src)
		if err != nil || *pulled != c.pulled || len(rows) != c.returned {
			t.Errorf("%s: read %d rows and returned %d, error %v; want %d and %d", c.command, *pulled, len(rows), err, c.pulled, c.returned)
		}
		if n, limited := mustParse(t, c.command).RowsNeeded(); limited != c.limited || limited && n != c.pulled {
			t.Errorf("%s: RowsNeeded() = %d, %t; want %d, %t", c.command, n, limited, c.pulled, c.limited)
		}
	}
}

func TestSortMatchesStableSort(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		rows := make([]Row, random.IntN(60))
		for i := range rows {
			rows[i] = newRow("a", random.IntN(4), "b", random.IntN(4), "id", i)
		}
		offset, count := random.IntN(20), 1+random.IntN(50)
		command := fmt.Sprintf("SORTBY 3 @a @b DESC LIMIT %d %d", offset, count)
		got := formatRows(runCommand(t, command, sourceOf(rows...)))
		slices.SortStableFunc(rows, func(x, y Row) int {
			return cmp.Or(Compare(x[0].Value, y[0].Value), Compare(y[1].Value, x[1].Value))
		})
		if want := formatRows(rows[min(offset, len(rows)):min(offset+count, len(rows))], nil); got != want {
			t.Fatalf("%s\n got %s\nwant %s", command, got, want)
		}
	}
}

func limitedBudget(bytes int64) *budget.Budget {
	pool := &budget.Pool{}
	pool.SetLimit(bytes)
	return budget.New(pool, time.Time{}, nil)
}

func TestMemoryBudget(t *testing.T) {
	for command, want := range map[string]error{
		"APPLY format('%s',@n) AS s FILTER @s": nil,
		"SORTBY 2 @n DESC MAX 10":              nil,
		"GROUPBY 0 REDUCE COUNT_DISTINCTISH 1 @n REDUCE RANDOM_SAMPLE 2 @n 9 REDUCE FIRST_VALUE 4 @n BY @n DESC": nil,

		"SORTBY 1 @n MAX 100000":               budget.ErrMemory,
		"GROUPBY 1 @n":                         budget.ErrMemory,
		"GROUPBY 0 REDUCE TOLIST 1 @n":         budget.ErrMemory,
		"GROUPBY 0 REDUCE COUNT_DISTINCT 1 @n": budget.ErrMemory,
		"GROUPBY 0 REDUCE QUANTILE 2 @n 0.5":   budget.ErrMemory,
		"APPLY 'x' AS s " + strings.Repeat("APPLY format('%s%s',@s,@s) AS s ", 20): budget.ErrMemory,
	} {
		b := limitedBudget(64 << 10)
		src, _ := generate(10000, numbered)
		_, err := collect(mustParse(t, command).Run(src, b))
		if !errors.Is(err, want) || b.Used() != 0 {
			t.Errorf("%.60s: got %v with %d bytes in use, want %v", command, err, b.Used(), want)
		}
	}
}

func TestRowLimits(t *testing.T) {
	row := newRow("list", slices.Repeat([]any{1}, 300), "s", strings.Repeat("a,", 1<<19))
	for command, want := range map[string]string{
		"APPLY @list AS copy GROUPBY 2 @list @copy": "at most 65536 groups",
		"APPLY split(@s)": "at most 16777216 bytes for a row",
		"APPLY format(''" + strings.Repeat(",substr(@s,0,inf)", 17) + ")":                  "at most 16777216 bytes for a row",
		repeat("APPLY @s AS p%d ", 17) + "GROUPBY 17 " + repeat("@p%d ", 17) + "LIMIT 0 1": "keys of a group",
	} {
		if _, err := runCommand(t, command, sourceOf(row)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got %v, want %q", command, err, want)
		}
	}
}

// The query is cancelled when the source returns its last row, so that only the step's own checks can notice.
func TestCancellation(t *testing.T) {
	large := newRow("s", strings.Repeat("a", 100000), "list", slices.Repeat([]any{1}, 1000))
	for command, n := range map[string]int{
		"SORTBY 1 @n MAX 1000":                       1000,
		"GROUPBY 1 @n":                               1000,
		"GROUPBY 0 REDUCE QUANTILE 2 @n 0.5":         40000,
		"GROUPBY 1 @list":                            1,
		"FILTER 0" + strings.Repeat("+1", 1000):      1,
		"FILTER contains(@s,substr(@s,0,10000))":     1,
		"FILTER upper(upper(upper(upper(@s))))=='a'": 1,
	} {
		cancel := make(chan struct{})
		src, _ := generate(n, func(i int) Row {
			if i == n-1 {
				close(cancel)
			}
			if n == 1 {
				return large
			}
			return numbered(i)
		})
		if _, err := collect(mustParse(t, command).Run(src, budget.New(nil, time.Time{}, cancel))); !errors.Is(err, budget.ErrTimeout) {
			t.Errorf("%.60s: got %v, want %v", command, err, budget.ErrTimeout)
		}
	}
}

func TestSourceErrorEndsPipeline(t *testing.T) {
	errSource := errors.New("read failed")
	for _, command := range []string{"", "APPLY 1", "FILTER 1", "LIMIT 0 1", "SORTBY 1 @n", "GROUPBY 0", "FILTER 1 LIMIT 0 0"} {
		calls := 0
		p := mustParse(t, command).Run(func() (Row, bool, error) {
			calls++
			return nil, false, errSource
		}, &budget.Budget{})
		for range 2 {
			if _, ok, err := p.Next(); ok || err != errSource || calls != 1 {
				t.Errorf("%s: got %t and %v after %d calls of the source, want %v after 1", command, ok, err, calls, errSource)
			}
		}
	}
}
