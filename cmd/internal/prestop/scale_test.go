package prestop

import (
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

// startAPI returns a client of an API server with the given handler, for the namespace "ns" and with the token "secret".
func startAPI(t *testing.T, handler http.HandlerFunc) *API {
	server := httptest.NewTLSServer(handler)
	t.Cleanup(server.Close)
	dir := t.TempDir()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, text := range map[string]string{"token": "secret\n", "namespace": "ns", "ca.crt": string(ca)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return NewAPI(server.Listener.Addr().String(), dir)
}

func TestExpectedNodes(t *testing.T) {
	for _, c := range []struct{ values, scaled, ordinal, want int }{{3, 3, 2, 3}, {1, 3, 0, 3}, {3, 6, 5, 6}, {3, 1, 0, 3}, {1, 1, 1, 0}} {
		api := startAPI(t, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"metadata": {"annotations": {"larder/replicas": "%d"}}, "spec": {"replicas": %d}}`, c.values, c.scaled)
		})
		if got, err := api.ExpectedNodes(t.Context(), fmt.Sprint("cache-", c.ordinal)); got != c.want || err != nil {
			t.Errorf("%+v: got %d, %v", c, got, err)
		}
	}
}

func TestDisownManualChanges(t *testing.T) {
	patches := make(chan string, 1)
	api := startAPI(t, func(w http.ResponseWriter, r *http.Request) {
		if patch, _ := io.ReadAll(r.Body); r.Method == http.MethodPatch {
			patches <- string(patch)
		}
		_, _ = fmt.Fprint(w, `{"metadata": {"resourceVersion": "7", "managedFields": [{"manager": "helm", "fieldsV1": {"f:spec": {}}},
			{"manager": "k9s", "subresource": "scale"}, {"manager": "kubectl-patch"}]}}`)
	})
	if err := api.DisownManualChanges(t.Context(), "cache"); err != nil {
		t.Fatal(err)
	}
	if got, want := <-patches, `{"metadata":{"managedFields":[{"fieldsV1":{"f:spec":{}},"manager":"helm"}],"resourceVersion":"7"}}`; got != want {
		t.Errorf("got the patch %s, want %s", got, want)
	}
}
