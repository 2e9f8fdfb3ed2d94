package cluster

import (
	"encoding/json"
	"net/http"
	"os"
	"reflect"
	"testing"
)

// TestAdminAPIOfThePreviousRelease checks that the OpenAPI description still has every route, type and field of the
// previous release, from which users generate clients.
func TestAdminAPIOfThePreviousRelease(t *testing.T) {
	text, err := os.ReadFile("testdata/openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	inSimulatedTime(t, func(t *testing.T, w *testNetwork) {
		var got, want any
		w.check(json.Unmarshal(text, &want))
		client := w.startCluster(1, 1)[0].admin("secret")
		w.check(client.Call(t.Context(), http.MethodGet, "/openapi.json", nil, &got))
		checkContains(t, "", got, want)
	})
}

// checkContains compares two JSON values. Objects of got may have further members, and other prose.
func checkContains(t *testing.T, path string, got, want any) {
	t.Helper()
	members, isObject := want.(map[string]any)
	if !isObject {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
		return
	}
	gotMembers, _ := got.(map[string]any)
	for name, member := range members {
		if _, isText := member.(string); !isText || name != "description" && name != "summary" {
			checkContains(t, path+"/"+name, gotMembers[name], member)
		}
	}
}
