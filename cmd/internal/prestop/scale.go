package prestop

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// "kubectl scale" changes a StatefulSet behind Helm's back. These steps keep the chart correct afterwards.

// replicasAnnotation holds the replicas of the release's values.
const replicasAnnotation = "larder/replicas"

// ExpectedNodes returns the cluster-expect of a pod without data. It covers all pods, so that some empty ones cannot
// bootstrap a second cluster while those with data are down. It is 0 for a pod that may only join.
func (a *API) ExpectedNodes(ctx context.Context, pod string) (expect int, err error) {
	set, ordinal, _ := splitPodName(pod)
	err = retry(ctx, func() error {
		o, err := a.statefulSet(ctx, http.MethodGet, set, "")
		expect, _ = strconv.Atoi(o.Metadata.Annotations[replicasAnnotation]) // 0 if it is missing
		if o.Spec.Replicas != nil {
			expect = max(expect, *o.Spec.Replicas)
		}
		return err
	})
	if ordinal >= expect {
		return 0, err
	}
	return expect, err
}

// DisownManualChanges removes the claims of kubectl and other scalers on the fields of a StatefulSet, and changes no
// value. Helm 4 uses server-side apply, which refuses to change a field that another manager has set.
func (a *API) DisownManualChanges(ctx context.Context, set string) error {
	return retry(ctx, func() error {
		o, err := a.statefulSet(ctx, http.MethodGet, set, "")
		if err != nil {
			return err
		}
		kept := slices.DeleteFunc(o.Metadata.ManagedFields, func(entry map[string]any) bool {
			manager, _ := entry["manager"].(string)
			return entry["subresource"] == "scale" || strings.HasPrefix(manager, "kubectl")
		})
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": o.Metadata.ResourceVersion, "managedFields": kept}})
		if err != nil {
			return err
		}
		_, err = a.statefulSet(ctx, http.MethodPatch, set, string(patch))
		return err
	})
}

// retry calls step until it succeeds. If ctx ends first, it returns the last error.
func retry(ctx context.Context, step func() error) error {
	for {
		err := step()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return err
		}
	}
}
