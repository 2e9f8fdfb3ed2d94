// Package prestop delays the termination of a Kubernetes pod until its node can stop without harm.
//
// The StatefulSet controller knows nothing of quorums. With parallel pod management it deletes a pod for a rollout while
// another one is down, and deletes all surplus pods at once when it scales down. Ordered management is no alternative:
// a node becomes ready only with a quorum, so the first pod would block the others. But a deleted pod keeps running, and
// stays in the headless Service, until its preStop hook returns. The hook polls the StatefulSet and the cluster:
//
//   - If the StatefulSet is deleted or has no replicas, all nodes are meant to stop, and the hook returns.
//   - If the pod's ordinal is beyond the replicas, the node is drained and removed (leave.go).
//   - Otherwise the hook waits until each of the node's Raft groups has a quorum without it. Pods that are deleted
//     together stop in descending order.
//
// An unknown state is never taken for a safe one. An uninstall also deletes the hook's permissions, so the chart first
// scales the StatefulSet to zero (API.StopAll). If that is skipped, as when a namespace is deleted, the hook returns once
// its permissions and the headless Service have both been gone for a while.
//
// The chart's other hooks, which run before a pod starts and before an upgrade, are in scale.go.
package prestop

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

const (
	pollInterval = time.Second
	adminTimeout = 10 * time.Second
	// giveUpAfter is how long the hook waits for the node's own server, or for the Kubernetes API, to answer.
	giveUpAfter = 30 * time.Second
	// headStart is how long the hook waits for each pod that would stop first if it were terminating, but whose state is
	// unknown. It is long enough for that pod's node to stop, and to be missed.
	headStart = 20 * time.Second
)

// Admin is the admin API of the pod's server. *admin.Client implements it.
type Admin interface {
	Status(ctx context.Context) (status.Report, error)
	Call(ctx context.Context, method, path string, body, out any) error
}

// Kubernetes is the hook's view of the Kubernetes API.
type Kubernetes interface {
	// Replicas returns the desired size of a StatefulSet, which is 0 once the set is deleted.
	Replicas(ctx context.Context, set string) (int, error)
	// Terminating reports whether a pod has been deleted, and still exists.
	Terminating(ctx context.Context, pod string) (bool, error)
	// ServiceIsGone reports whether DNS denies that a headless Service exists. It needs no permissions.
	ServiceIsGone(ctx context.Context, domain string) bool
}

// Options configures Run.
type Options struct {
	Pod        string // the pod's name, which is also the first label of the host name that its node announces
	Node       metadata.NodeID
	Admin      Admin
	Kubernetes Kubernetes
	Log        *slog.Logger
}

type hook struct {
	Options
	set      string // name of the StatefulSet
	ordinal  int
	replicas int // last known size of the StatefulSet; -1 if the API has never answered
	started  time.Time
	answered time.Time // when the server last listed this node as a member
	// when the release last seemed to be installed, and when stopping last seemed to cost a quorum
	installed, unsafe time.Time

	original *replication      // the cluster's settings, while the hook has lowered them
	drained  []metadata.NodeID // nodes that the hook has drained
}

// Run returns when the node can stop. It returns an error if ctx ends first.
func Run(ctx context.Context, o Options) (err error) {
	h := &hook{Options: o, replicas: -1, started: time.Now(), answered: time.Now(), installed: time.Now(), unsafe: time.Now()}
	var ok bool
	if h.set, h.ordinal, ok = splitPodName(o.Pod); !ok {
		return fmt.Errorf("%q is not the name of a StatefulSet's pod", o.Pod)
	}
	defer func() { err = errors.Join(err, h.restoreReplication(context.WithoutCancel(ctx))) }()
	for logged := ""; ; {
		reason := h.poll(ctx)
		if reason == "" {
			h.Log.Info("the node can stop")
			return nil
		}
		if reason != logged {
			h.Log.Info("delaying the stop", "reason", reason)
			logged = reason
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return fmt.Errorf("the node stops although it is not safe: %s", reason)
		}
	}
}

// poll takes the next step, and returns the reason to keep waiting, or "".
func (h *hook) poll(ctx context.Context) string {
	n, apiErr := h.Kubernetes.Replicas(ctx, h.set)
	if apiErr == nil {
		h.replicas = n
	} else if h.replicas < 0 && time.Since(h.started) < giveUpAfter {
		h.installed, h.unsafe = time.Now(), time.Now()
		return "cannot read the StatefulSet: " + apiErr.Error()
	}
	if h.replicas == 0 {
		return ""
	}
	asking, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	r, err := h.Admin.Status(asking)
	if err == nil && !slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return n.ID == h.Node }) {
		err = errors.New("the node has been removed, and is about to exit")
	}
	if errors.Is(err, syscall.ECONNREFUSED) || err != nil && time.Since(h.answered) > giveUpAfter {
		return ""
	} else if err != nil {
		return err.Error()
	}
	h.answered = time.Now()
	if service := h.service(&r); !errors.Is(apiErr, ErrDenied) || service == "" || !h.Kubernetes.ServiceIsGone(ctx, service) {
		h.installed = time.Now()
	} else if time.Since(h.installed) > giveUpAfter {
		h.Log.Warn("the hook's permissions and the headless Service are gone: assuming an uninstall", "service", service)
		return ""
	}
	ordinals := h.ordinals(&r)
	if h.replicas > 0 && h.ordinal >= h.replicas {
		return h.leave(ctx, &r, ordinals)
	}
	if err := h.undrainKept(ctx, ordinals); err != nil {
		return err.Error()
	}
	return h.awaitQuorum(ctx, ordinals)
}

// awaitQuorum returns the reason why the node must keep voting, or "".
func (h *hook) awaitQuorum(ctx context.Context, ordinals map[metadata.NodeID]int) string {
	stopsFirst, mayStopFirst, unknown := map[metadata.NodeID]bool{}, map[metadata.NodeID]bool{}, 0
	for id, ordinal := range ordinals {
		if ordinal > h.ordinal && (ordinal < h.replicas || h.replicas < 0) {
			terminating, err := h.Kubernetes.Terminating(ctx, h.set+"-"+strconv.Itoa(ordinal))
			if stopsFirst[id], mayStopFirst[id] = terminating, terminating || err != nil; err != nil {
				unknown++
			}
		}
	}
	// A pod may have stopped and been replaced since the first report, so the decision needs a later one.
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	r, err := h.Admin.Status(ctx)
	if err != nil {
		return err.Error()
	}
	if risk := quorumRisk(&r, h.Node, stopsFirst); risk != "" {
		h.unsafe = time.Now()
		return risk
	}
	if quorumRisk(&r, h.Node, mayStopFirst) != "" && time.Since(h.unsafe) < time.Duration(unknown)*headStart {
		return "cannot read whether other pods are terminating: letting them stop first"
	}
	return ""
}

// quorumRisk describes a group that would lose its quorum without the node self and the nodes in stopsFirst, or returns
// "". It ignores groups that have no quorum to lose, and groups that cannot tolerate any failure.
func quorumRisk(r *status.Report, self metadata.NodeID, stopsFirst map[metadata.NodeID]bool) string {
	for _, g := range r.Groups {
		var voters, answering, remaining int
		votes := false
		for _, v := range g.Replicas {
			if !v.Votes() {
				continue
			}
			voters++
			if v.Answers {
				answering++
			}
			if v.Node == self {
				votes = true
			} else if v.Available() && !stopsFirst[v.Node] {
				remaining++
			}
		}
		quorum := voters/2 + 1
		if votes && voters > quorum && (answering >= quorum || g.Leader != "") && remaining < quorum {
			return fmt.Sprintf("group %d needs %d of its %d voters, and would have %d", g.Group, quorum, voters, remaining)
		}
	}
	return ""
}

// ordinals returns the ordinals of the members that are pods of this StatefulSet. A cluster may have other members too.
func (h *hook) ordinals(r *status.Report) map[metadata.NodeID]int {
	domain := ""
	for _, n := range r.Nodes {
		if n.ID == h.Node {
			_, domain, _ = strings.Cut(n.Peer, ".")
		}
	}
	ordinals := map[metadata.NodeID]int{h.Node: h.ordinal}
	for _, n := range r.Nodes {
		pod, rest, _ := strings.Cut(n.Peer, ".")
		if set, ordinal, ok := splitPodName(pod); ok && set == h.set && rest == domain {
			ordinals[n.ID] = ordinal
		}
	}
	return ordinals
}

// service returns the DNS name of the headless Service, or "" if this node does not announce its pod's name in one.
func (h *hook) service(r *status.Report) string {
	for _, n := range r.Nodes {
		host, _, _ := net.SplitHostPort(n.Peer)
		if domain, ok := strings.CutPrefix(host, h.Pod+"."); ok && n.ID == h.Node {
			return domain
		}
	}
	return ""
}

func splitPodName(pod string) (set string, ordinal int, ok bool) {
	dash := strings.LastIndexByte(pod, '-')
	ordinal, err := strconv.Atoi(pod[dash+1:])
	return pod[:max(dash, 0)], ordinal, dash > 0 && err == nil
}

func (h *hook) call(ctx context.Context, method, path string, body any) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	return h.Admin.Call(ctx, method, path, body, nil)
}
