package prestop

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// world is a StatefulSet "cache" and its cluster. Node N has the ID "N". The first three nodes vote in the only group.
type world struct {
	self        metadata.NodeID
	report      status.Report
	replicas    int
	apiErr      error
	serviceGone bool
	onStatus    func()
	terminating []string
	calls       []string
	onCall      func(call string) error
}

func newWorld(nodes, replicas int, down ...int) *world {
	w := &world{replicas: replicas, report: status.Report{ReplicationFactor: 3, Groups: []status.GroupReport{{Group: 1}}}}
	for i := range nodes {
		id, up := metadata.NodeID(fmt.Sprint(i)), !slices.Contains(down, i)
		n := metadata.Node{ID: id, Peer: fmt.Sprintf("cache-%d.cache-nodes.ns.svc:16379", i), State: metadata.NodeUp}
		w.report.Nodes = append(w.report.Nodes, status.NodeReport{Node: n, Answers: up})
		if g := &w.report.Groups[0]; i < 3 {
			g.Replicas = append(g.Replicas, status.ReplicaReport{Node: id, Role: "voter", Answers: up})
		}
	}
	return w
}

func (w *world) Replicas(context.Context, string) (int, error) { return w.replicas, w.apiErr }

func (w *world) Terminating(_ context.Context, pod string) (bool, error) {
	return w.apiErr == nil && slices.Contains(w.terminating, pod), w.apiErr
}

func (w *world) ServiceIsGone(_ context.Context, domain string) bool {
	return w.serviceGone && domain == "cache-nodes.ns.svc"
}

func (w *world) index(id metadata.NodeID) int {
	return slices.IndexFunc(w.report.Nodes, func(n status.NodeReport) bool { return n.ID == id })
}

func (w *world) Status(context.Context) (status.Report, error) {
	if w.index(w.self) < 0 {
		return status.Report{}, syscall.ECONNREFUSED
	}
	if w.onStatus != nil {
		w.onStatus()
	}
	r := w.report
	r.Nodes = slices.Clone(r.Nodes)
	return r, nil
}

func (w *world) Call(_ context.Context, method, path string, body, _ any) error {
	id, verb, _ := strings.Cut(strings.TrimPrefix(path, "/v1/nodes/"), "/")
	call := verb + " " + id
	if set, ok := body.(admin.SetReplicas); ok {
		call, w.report.ReplicationFactor = fmt.Sprint("replicas ", set.Replicas), set.Replicas
	} else if method == http.MethodDelete {
		call = "remove " + id
	}
	if w.onCall != nil {
		if err := w.onCall(call); err != nil {
			return err
		}
	}
	w.calls = append(w.calls, call)
	if i := w.index(metadata.NodeID(id)); verb == "drain" {
		w.report.Nodes[i].State = metadata.NodeDraining
	} else if method == http.MethodDelete {
		w.report.Nodes = slices.Delete(w.report.Nodes, i, i+1)
	}
	return nil
}

func TestRun(t *testing.T) {
	with := func(w *world, change func(*world)) *world { change(w); return w }
	refuse := func(prefix string, then func(*world)) func(*world) {
		return func(w *world) {
			w.onCall = func(call string) error {
				if !strings.HasPrefix(call, prefix) {
					return nil
				}
				then(w)
				return errors.New("refused")
			}
		}
	}
	for _, c := range []struct {
		name  string
		world *world
		pod   int
		waits bool
		calls string
	}{
		{"all up", newWorld(3, 3), 2, false, ""},
		{"another voter is down", newWorld(3, 3, 0), 2, true, ""},
		{"another voter is behind", with(newWorld(3, 3), func(w *world) { w.report.Groups[0].Replicas[0].Behind = true }), 2, true, ""},
		{"the node does not vote", newWorld(4, 4, 0), 3, false, ""},
		{"the quorum is lost already", newWorld(3, 3, 0, 1), 2, false, ""},
		{"single node", newWorld(1, 1), 0, false, ""},
		{"uninstall", newWorld(3, 0, 0), 2, false, ""},
		{"a higher pod stops first", with(newWorld(3, 3), func(w *world) { w.terminating = []string{"cache-2"} }), 1, true, ""},
		{"a lower pod stops later", with(newWorld(3, 3), func(w *world) { w.terminating = []string{"cache-0"} }), 1, false, ""},
		{"no API, all up", with(newWorld(3, 0), func(w *world) { w.apiErr = errors.New("timeout") }), 2, false, ""},
		{"no API, a voter is down", with(newWorld(3, 0, 0), func(w *world) { w.apiErr = errors.New("timeout") }), 2, true, ""},
		{"denied, all up", with(newWorld(3, 3), func(w *world) { w.apiErr = ErrDenied }), 0, false, ""},
		{"denied, a voter is down", with(newWorld(3, 3, 0), func(w *world) { w.apiErr = ErrDenied }), 2, true, ""},
		{"denied, a higher pod stops first", with(newWorld(3, 3), func(w *world) {
			w.apiErr = ErrDenied
			w.onStatus = func() { // synctest starts at a full hour
				w.report.Groups[0].Replicas[2].Answers = time.Since(time.Now().Truncate(time.Hour)) < giveUpAfter+5*time.Second
			}
		}), 1, true, ""},
		{"denied, and the Service is gone", with(newWorld(3, 3, 0), func(w *world) { w.apiErr, w.serviceGone = ErrDenied, true }), 2, false, ""},
		{"no API, and no DNS entry", with(newWorld(3, 3, 0), func(w *world) { w.apiErr, w.serviceGone = errors.New("timeout"), true }), 2, true, ""},
		{"scale down", newWorld(5, 3), 3, false, "drain 3, drain 4, remove 4, remove 3"},
		{"another pod scales down", newWorld(5, 3), 4, true, ""},
		{"a surplus pod is down", newWorld(5, 3, 3), 4, false, "drain 3, drain 4, remove 3, remove 4"},
		{"a member of another set", with(newWorld(5, 3), func(w *world) { w.report.Nodes[4].Peer = "cache-4.cache-nodes.other.svc:16379" }), 3, false, "drain 3, remove 3"},
		{"fewer nodes than replicas", newWorld(2, 1), 1, false, "replicas 1, drain 1, replicas 3, remove 1"},
		{"the drain times out", with(newWorld(2, 1), refuse("drain", func(*world) {})), 1, true, "replicas 1, replicas 3"},
		{"scaled up again", with(newWorld(4, 3), refuse("remove", func(w *world) { w.replicas = 4 })), 3, false, "drain 3, undrain 3"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			w := c.world
			w.self = metadata.NodeID(fmt.Sprint(c.pod))
			err := Run(ctx, Options{Pod: fmt.Sprint("cache-", c.pod), Node: w.self, Admin: w, Kubernetes: w, Log: slog.New(slog.DiscardHandler)})
			if calls := strings.Join(w.calls, ", "); (err != nil) != c.waits || calls != c.calls {
				t.Errorf("%s: got error %v and calls %q, want timeout = %v and calls %q", c.name, err, calls, c.waits, c.calls)
			}
		})
	}
}

func TestAPI(t *testing.T) {
	api := startAPI(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer secret" {
			t.Errorf("Authorization is %q", r.Header.Get("Authorization"))
		}
		switch strings.TrimPrefix(r.URL.Path, "/apis/apps/v1/namespaces/ns/statefulsets/") {
		case "live":
			_, _ = fmt.Fprint(w, `{"spec": {"replicas": 3}}`)
		case "deleted", "/api/v1/namespaces/ns/pods/deleted":
			_, _ = fmt.Fprint(w, `{"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "spec": {"replicas": 3}}`)
		case "stopping":
			if patch, _ := io.ReadAll(r.Body); r.Method == http.MethodPatch && string(patch) == stopPatch {
				_, _ = fmt.Fprint(w, `{"spec": {"replicas": 0}, "status": {"replicas": 0}}`)
			}
		case "missing", "/api/v1/namespaces/ns/pods/missing":
			w.WriteHeader(http.StatusNotFound)
		case "expired":
			w.WriteHeader(http.StatusUnauthorized)
		case "empty":
			_, _ = fmt.Fprint(w, `{}`)
		case "overloaded":
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	})
	for set, want := range map[string]int{"live": 3, "deleted": 0, "missing": 0} {
		if got, err := api.Replicas(t.Context(), set); got != want || err != nil {
			t.Errorf("%s: got %d, %v, want %d", set, got, err, want)
		}
	}
	for set, denied := range map[string]bool{"overloaded": false, "empty": false, "forbidden": true, "expired": true} {
		if _, err := api.Replicas(t.Context(), set); err == nil || errors.Is(err, ErrDenied) != denied {
			t.Errorf("%s: got the error %v, want one with ErrDenied = %v", set, err, denied)
		}
	}
	for pod, want := range map[string]string{"deleted": "true false", "missing": "false false", "forbidden": "false true"} {
		if terminating, err := api.Terminating(t.Context(), pod); fmt.Sprint(terminating, err != nil) != want {
			t.Errorf("pod %s: got %v, %v, want %s", pod, terminating, err, want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, set := range []string{"stopping", "missing"} {
		if err := api.StopAll(ctx, set); err != nil {
			t.Errorf("StopAll of %s: %v", set, err)
		}
	}
}
