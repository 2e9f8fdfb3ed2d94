package prestop

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// replication is the number of replicas and read replicas per shard.
type replication struct{ replicas, readers int }

// leave takes the next step of a scale-down, and returns the reason to keep waiting. A removed node exits, which ends
// its hook. The responsive surplus node with the lowest ordinal acts for all of them, including those that are down,
// and removes itself last.
func (h *hook) leave(ctx context.Context, r *status.Report, ordinals map[metadata.NodeID]int) string {
	var surplus []status.NodeReport
	remaining := h.replicas
	for _, n := range r.Nodes {
		switch ordinal, ok := ordinals[n.ID]; {
		case !ok:
			remaining++
		case ordinal < h.replicas:
		case ordinal < h.ordinal && n.Answers:
			return fmt.Sprintf("pod %s-%d drains and removes this node", h.set, ordinal)
		default:
			surplus = append(surplus, n)
		}
	}
	for _, n := range surplus {
		if n.State == metadata.NodeDraining {
			continue
		}
		if err := h.lowerReplication(ctx, r, remaining); err != nil {
			return err.Error()
		}
		if err := h.call(ctx, http.MethodPost, admin.NodePath(string(n.ID), "/drain"), nil); err != nil {
			return fmt.Sprintf("cannot drain %s yet: %v", n.Client, err)
		}
		if !slices.Contains(h.drained, n.ID) {
			h.drained = append(h.drained, n.ID)
		}
	}
	if err := h.restoreReplication(ctx); err != nil {
		return err.Error()
	}
	for _, n := range surplus {
		if n.ID == h.Node && len(surplus) > 1 {
			continue
		}
		if err := h.call(ctx, http.MethodDelete, admin.NodePath(string(n.ID), ""), nil); err != nil {
			return fmt.Sprintf("cannot remove %s yet: %v", n.Client, err)
		}
	}
	return "the surplus nodes are being removed"
}

// lowerReplication fits the replicas of each shard into the remaining nodes, because the cluster refuses a drain
// otherwise.
func (h *hook) lowerReplication(ctx context.Context, r *status.Report, remaining int) error {
	if r.ReplicationFactor+r.ReadReplicas <= remaining {
		return nil
	}
	if h.original == nil {
		h.original = &replication{r.ReplicationFactor, r.ReadReplicas}
	}
	replicas := min(r.ReplicationFactor, remaining)
	return h.setReplication(ctx, replication{replicas, remaining - replicas})
}

// restoreReplication undoes lowerReplication, so that the shards regain their replicas when the StatefulSet grows.
func (h *hook) restoreReplication(ctx context.Context) error {
	if h.original == nil {
		return nil
	}
	err := h.setReplication(ctx, *h.original)
	if err == nil {
		h.original = nil
	}
	return err
}

func (h *hook) setReplication(ctx context.Context, to replication) error {
	err := h.call(ctx, http.MethodPut, "/v1/replication-factor", admin.SetReplicas{Replicas: to.replicas})
	if err == nil && h.original.readers > 0 {
		err = h.call(ctx, http.MethodPut, "/v1/read-replicas", metadata.SetReadReplicas{Replicas: to.readers})
	}
	if err != nil {
		return fmt.Errorf("cannot set the number of replicas to %d: %w", to.replicas, err)
	}
	return nil
}

// undrainKept returns drained nodes to service if the StatefulSet has grown again before their removal.
func (h *hook) undrainKept(ctx context.Context, ordinals map[metadata.NodeID]int) error {
	for _, id := range h.drained {
		if ordinal, ok := ordinals[id]; ok && ordinal < h.replicas {
			if err := h.call(ctx, http.MethodPost, admin.NodePath(string(id), "/undrain"), nil); err != nil {
				return err
			}
		}
	}
	h.drained = nil
	return nil
}
