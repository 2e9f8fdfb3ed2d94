package server

import (
	"fmt"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/internal/test/servertest"
)

// wanted checks that a client method succeeded, and that its result prints as want.
type wanted func(what string, got any, err error, want string)

// withTypedClients runs a test with a go-redis client, in RESP2 and in RESP3.
func withTypedClients(t *testing.T, test func(t *testing.T, c *goredis.Client, protocol int, want wanted)) {
	t.Parallel()
	ts := start(t)
	for _, protocol := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", protocol), func(t *testing.T) {
			c := goredis.NewClient(&goredis.Options{Network: "unix", Addr: ts.path, Protocol: protocol, ReadTimeout: servertest.Timeout})
			defer c.Close()
			test(t, c, protocol, func(what string, got any, err error, want string) {
				t.Helper()
				if text := fmt.Sprint(got); err != nil || text != want {
					t.Errorf("%s: %s, %v, want %s", what, text, err, want)
				}
			})
		})
	}
}

// TestJSONWithGoRedis checks that go-redis's typed JSON methods work in RESP2 and RESP3.
func TestJSONWithGoRedis(t *testing.T) {
	withTypedClients(t, func(t *testing.T, c *goredis.Client, protocol int, want wanted) {
		ctx := t.Context()
		key := fmt.Sprint("doc", protocol)
		ok, err := c.JSONSet(ctx, key, "$", map[string]any{"name": "Ada", "langs": []string{"en"}, "age": 36, "on": true}).Result()
		want("JSONSet", ok, err, "OK")
		text, err := c.JSONGet(ctx, key, "$.name").Result()
		want("JSONGet", text, err, `["Ada"]`)
		lengths, err := c.JSONArrAppend(ctx, key, "$.langs", `"fr"`, `"de"`).Result()
		want("JSONArrAppend", lengths, err, "[3]")
		number, err := c.JSONNumIncrBy(ctx, key, "$.age", 1).Result()
		want("JSONNumIncrBy", number, err, "[37]")
		toggled, err := c.JSONToggle(ctx, key, "$.on").Result()
		if err != nil || len(toggled) != 1 || *toggled[0] != 0 {
			t.Errorf("JSONToggle: %v, %v", toggled, err)
		}
		merged, err := c.JSONMerge(ctx, key, "$", `{"on":null}`).Result()
		want("JSONMerge", merged, err, "OK")
		types, err := c.JSONType(ctx, key, "$.langs").Result()
		if protocol == 3 {
			want("JSONType", types, err, "[[array]]")
		} else {
			want("JSONType", types, err, "[array]")
		}
		many, err := c.JSONMGet(ctx, "$.age", key, "missing").Result()
		want("JSONMGet", many, err, "[[37] <nil>]")
		popped, err := c.JSONArrPop(ctx, key, "$.langs", -1).Result()
		want("JSONArrPop", popped, err, `["de"]`)
		gone, err := c.JSONDel(ctx, key, "$.langs[0]").Result()
		want("JSONDel", gone, err, "1")
		text, err = c.JSONGet(ctx, key, ".").Result()
		want("JSONGet", text, err, `{"age":37,"langs":["fr"],"name":"Ada"}`)
	})
}
