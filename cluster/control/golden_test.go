package control

import (
	"bytes"
	"encoding/json"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// TestRoutesOfThePreviousRelease checks that each route still exists, and that its messages decode and encode again
// unchanged. The golden file has a value for every field.
func TestRoutesOfThePreviousRelease(t *testing.T) {
	text, err := os.ReadFile("testdata/routes.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	type messages struct{ request, response reflect.Type }
	none := reflect.TypeFor[None]()
	types := map[string]messages{
		"GET /v1/health":       {none, reflect.TypeFor[plan.Health]()},
		"POST /v1/log/{shard}": {none, reflect.TypeFor[[]LogReply]()},
	}
	for _, route := range jsonRoutes {
		serve, _ := reflect.TypeOf(route).FieldByName("serve")
		types[route.pattern()] = messages{serve.Type.In(2), serve.Type.Out(0)}
	}
	mux := NewServer(Options{}).newMux()
	for line := range bytes.Lines(text) {
		var golden struct {
			Pattern           string
			Request, Response json.RawMessage
		}
		if err := json.Unmarshal(line, &golden); err != nil {
			t.Fatal(err)
		}
		method, path, _ := strings.Cut(golden.Pattern, " ")
		if _, got := mux.Handler(httptest.NewRequest(method, path, nil)); got != golden.Pattern {
			t.Errorf("got the route %q, want %q", got, golden.Pattern)
		}
		route, isJSON := types[golden.Pattern]
		if !isJSON {
			route = messages{none, none}
		}
		checkRoundTrip(t, route.request, golden.Request)
		checkRoundTrip(t, route.response, golden.Response)
	}
}

func checkRoundTrip(t *testing.T, message reflect.Type, want []byte) {
	t.Helper()
	v := reflect.New(message).Interface()
	if err := metadata.DecodeStrictly(want, v); err != nil {
		t.Errorf("%v: %v", message, err)
	} else if got, err := json.Marshal(v); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%v: got %s, %v\nwant %s", message, got, err, want)
	}
}
