package integration

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

// TestGoRedisSearch checks that the typed search commands of go-redis can parse Larder's replies.
func TestGoRedisSearch(t *testing.T) {
	t.Parallel()
	for _, protocol := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", protocol), func(t *testing.T) {
			t.Parallel()
			client := redis.NewClient(&redis.Options{Addr: startLarder(t).Addr(), Protocol: protocol})
			defer client.Close()
			checkGoRedisSearch(t, client)
		})
	}
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		s := startLarder(t, "--cluster-enabled", "yes", "--shards", "3")
		client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{s.Addr()}})
		defer client.Close()
		checkGoRedisSearch(t, client)
	})
}

// TestLegacyDropIndex sends the commands with which redis-py 4 drops an index.
func TestLegacyDropIndex(t *testing.T) {
	t.Parallel()
	client := redis.NewClient(&redis.Options{Addr: startLarder(t).Addr()})
	defer client.Close()
	for option, want := range map[string]int64{"KEEPDOCS": 1, "": 0} {
		createGoRedisProducts(t, client)
		if err := client.Do(t.Context(), "FT.DROP", "products", "DD").Err(); err == nil {
			t.Fatal("FT.DROP accepted DD")
		}
		if err := client.Do(t.Context(), "FT.DROP", "products", option).Err(); err != nil {
			t.Fatal(err)
		}
		if got, err := client.Exists(t.Context(), "product:1").Result(); err != nil || got != want {
			t.Errorf("EXISTS after FT.DROP products %q = %d, %v; want %d", option, got, err, want)
		}
	}
}

func checkGoRedisSearch(t *testing.T, client redis.UniversalClient) {
	ctx := t.Context()
	createGoRedisProducts(t, client)
	checkGoRedisQueries(t, client)
	checkGoRedisAggregations(t, client)

	info, err := client.FTInfo(ctx, "products").Result()
	if err != nil || info.NumDocs != 3 || info.PercentIndexed != 1 || info.IndexErrors.LastIndexingErrorKey != "product:bad" ||
		len(info.Attributes) != 4 || !info.Attributes[2].Sortable || info.Attributes[3].Dim != 2 {
		t.Errorf("FT.INFO = %+v, %v; want 3 documents, 4 fields and a failure for product:bad", info, err)
	}
	checkGoRedisChanges(t, client)
	if names, err := client.FT_List(ctx).Result(); err != nil || !slices.Equal(names, []string{"products"}) {
		t.Errorf("FT._LIST = %v, %v; want products", names, err)
	}
	if err := client.FTDropIndexWithArgs(ctx, "products", &redis.FTDropIndexOptions{DeleteDocs: true}).Err(); err != nil {
		t.Fatal(err)
	}
	if n, err := client.Exists(ctx, "product:1").Result(); err != nil || n != 0 {
		t.Errorf("EXISTS after FT.DROPINDEX DD = %d, %v; want 0", n, err)
	}
}

// checkGoRedisChanges adds a field and an alias, and uses both in a hybrid query.
func checkGoRedisChanges(t *testing.T, client redis.UniversalClient) {
	ctx := t.Context()
	err := errors.Join(client.HSet(ctx, "product:3", "color", "Red").Err(), client.FTAlter(ctx, "products", false, []any{"color", "TAG"}).Err(),
		client.FTAliasAdd(ctx, "products", "old").Err(), client.FTAliasUpdate(ctx, "products", "shop").Err(), client.FTAliasDel(ctx, "old").Err())
	if err != nil {
		t.Fatal(err)
	}
	if tags, err := client.FTTagVals(ctx, "shop", "color").Result(); err != nil || !slices.Equal(tags, []string{"red"}) {
		t.Errorf("FT.TAGVALS = %v, %v; want red", tags, err)
	}
	result, err := client.FTHybridWithArgs(ctx, "shop", &redis.FTHybridOptions{
		SearchExpressions: []redis.FTHybridSearchExpression{{Query: "hiking"}},
		VectorExpressions: []redis.FTHybridVectorExpression{{
			VectorField: "v", VectorData: &redis.VectorFP32{Val: goRedisVector(0, 0)}, Method: "KNN", MethodParams: []any{"K", 2}, Filter: "-@color:{red}",
		}},
		Combine: &redis.FTHybridCombineOptions{Method: redis.FTHybridCombineRRF},
		Load:    []string{"@__key", "@price"},
	}).Result()
	if want := "[map[__key:product:2 price:120] map[__key:product:1 price:80]]"; err != nil || result.TotalResults != 2 || fmt.Sprint(result.Results) != want {
		t.Errorf("FT.HYBRID = %+v, %v; want %s", result, err, want)
	}
	if plan, err := client.FTExplain(ctx, "shop", "@color:{red}").Result(); err != nil || plan != "TAG:@color {\n  red\n}\n" {
		t.Errorf("FT.EXPLAIN = %q, %v; want the plan of a tag query", plan, err)
	}
	if options, err := client.FTConfigGet(ctx, "MINPREFIX").Result(); err != nil || options["MINPREFIX"] != "2" {
		t.Errorf("FT.CONFIG GET = %v, %v; want MINPREFIX 2", options, err)
	}
}

func goRedisVector(elements ...float32) []byte {
	blob, _ := binary.Append(nil, binary.LittleEndian, elements)
	return blob
}

func createGoRedisProducts(t *testing.T, client redis.UniversalClient) {
	err := client.FTCreate(t.Context(), "products", &redis.FTCreateOptions{OnHash: true, Prefix: []any{"product:"}},
		&redis.FieldSchema{FieldName: "title", FieldType: redis.SearchFieldTypeText},
		&redis.FieldSchema{FieldName: "brand", FieldType: redis.SearchFieldTypeTag},
		&redis.FieldSchema{FieldName: "price", FieldType: redis.SearchFieldTypeNumeric, Sortable: true},
		&redis.FieldSchema{FieldName: "v", FieldType: redis.SearchFieldTypeVector, VectorArgs: &redis.FTVectorArgs{
			HNSWOptions: &redis.FTHNSWOptions{Type: "FLOAT32", Dim: 2, DistanceMetric: "L2"},
		}},
	).Err()
	if err != nil {
		t.Fatal(err)
	}
	for key, fields := range map[string][]any{
		"product:1":   {"title", "running shoes", "brand", "a-1", "price", 80, "v", goRedisVector(0, 0)},
		"product:2":   {"title", "hiking shoe", "brand", "b", "price", 120, "v", goRedisVector(1, 0)},
		"product:3":   {"title", "wool socks", "brand", "a-1", "price", 10, "v", goRedisVector(0, 3)},
		"product:bad": {"price", "free"},
	} {
		if err := client.HSet(t.Context(), key, fields...).Err(); err != nil {
			t.Fatal(err)
		}
	}
}

func checkGoRedisQueries(t *testing.T, client redis.UniversalClient) {
	byPrice := []redis.FTSearchSortBy{{FieldName: "price", Desc: true}}
	params := map[string]any{"v": goRedisVector(1, 1), "plain": "a-1", "escaped": `a\-1`}
	for _, c := range []struct {
		query   string
		options redis.FTSearchOptions
		want    string // the total, and the documents
	}{
		{"shoe", redis.FTSearchOptions{SortBy: byPrice, NoContent: true}, "2 product:2 map[] product:1 map[]"},
		{"*", redis.FTSearchOptions{SortBy: byPrice, LimitOffset: 1, Limit: 1, Return: []redis.FTSearchReturn{{FieldName: "price", As: "p"}}},
			"3 product:1 map[p:80]"},
		{"@brand:{$plain}", redis.FTSearchOptions{Params: params, CountOnly: true}, "2"},
		{"@brand:{$escaped}", redis.FTSearchOptions{Params: params, CountOnly: true}, "2"},
		{"wool", redis.FTSearchOptions{WithScores: true, Scorer: "DISMAX", Return: []redis.FTSearchReturn{{FieldName: "price"}}},
			"1 product:3 map[price:10] 1"},
		{"@price:[-inf (100]=>[KNN 2 @v $v AS d]", redis.FTSearchOptions{Params: params, Return: []redis.FTSearchReturn{{FieldName: "d"}}},
			"2 product:1 map[d:2] product:3 map[d:5]"},
	} {
		result, err := client.FTSearchWithArgs(t.Context(), "products", c.query, &c.options).Result()
		got := fmt.Sprint(result.Total)
		for _, doc := range result.Docs {
			got += fmt.Sprint(" ", doc.ID, " ", doc.Fields)
			if doc.Score != nil {
				got += fmt.Sprint(" ", *doc.Score)
			}
		}
		if err != nil || got != c.want {
			t.Errorf("FT.SEARCH %s = %q, %v; want %q", c.query, got, err, c.want)
		}
	}
}

func checkGoRedisAggregations(t *testing.T, client redis.UniversalClient) {
	ctx := t.Context()
	result, err := client.FTAggregateWithArgs(ctx, "products", "*", &redis.FTAggregateOptions{
		Steps: []redis.FTAggregateStep{
			{GroupBy: &redis.FTAggregateGroupBy{
				Fields: []any{"@brand"},
				Reduce: []redis.FTAggregateReducer{{Reducer: redis.SearchSum, Args: []any{"@price"}, As: "sum"}},
			}},
			{SortBy: &redis.FTAggregateSortByStep{Fields: []redis.FTAggregateSortBy{{FieldName: "@sum", Asc: true}}}},
		},
	}).Result()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(result.Rows), "[{map[brand:a-1 sum:90]} {map[brand:b sum:120]}]"; got != want {
		t.Errorf("FT.AGGREGATE = %s, want %s", got, want)
	}

	if cluster, ok := client.(*redis.ClusterClient); ok { // a cursor must be read on the node that has it
		if client, err = cluster.MasterForKey(ctx, "products"); err != nil {
			t.Fatal(err)
		}
	}
	// The typed commands of go-redis cannot parse the replies of cursors, which are pairs of rows and an ID.
	var cursor int64
	args := []any{"FT.AGGREGATE", "products", "*", "SORTBY", 1, "@price", "WITHCURSOR", "COUNT", 2}
	for _, want := range []string{"price:80", "price:120"} {
		page, err := client.Do(ctx, args...).Slice()
		if err != nil || len(page) != 2 || !strings.Contains(strings.ReplaceAll(fmt.Sprint(page[0]), "price ", "price:"), want) {
			t.Fatalf("%v = %v, %v; want a page with %s", args, page, err, want)
		}
		cursor, _ = page[1].(int64)
		args = []any{"FT.CURSOR", "READ", "products", cursor}
	}
	if cursor != 0 {
		t.Errorf("the last page has the cursor %d, want 0", cursor)
	}
}
