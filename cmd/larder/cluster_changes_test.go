package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

// TestReplicasAtAnOlderServer uses a server that, like release 0.2.0, refuses fields that it does not know.
func TestReplicasAtAnOlderServer(t *testing.T) {
	var replicas atomic.Int64
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ Replicas int64 }
		d := json.NewDecoder(r.Body)
		d.DisallowUnknownFields()
		if err := d.Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusUnprocessableEntity)
			return
		}
		replicas.Store(request.Replicas)
		_, _ = w.Write([]byte("{}"))
	}))
	defer api.Close()
	for _, c := range []clusterReplicasCmd{{Count: 2}, {Count: 3}, {Count: 2, OneVoter: true}} {
		c.Admin = strings.TrimPrefix(api.URL, "http://")
		if err := c.Run(); err != nil || replicas.Load() != int64(c.Count) {
			t.Errorf("%+v: the server has %d replicas, %v", c, replicas.Load(), err)
		}
	}
}
