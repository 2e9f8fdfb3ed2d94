package test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A required spread would leave a pod Pending whose volume cannot reach the emptiest machine.
func TestPodsPreferMachinesOfTheirOwn(t *testing.T) {
	const ownTerm = "affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: rack}}]}}"
	for values, want := range map[string][]string{
		"":                          {corev1.LabelHostname},
		"spreadOverMachines: false": nil,
		ownTerm:                     {"rack", corev1.LabelHostname},
	} {
		pod := render(t, values).nodes.Spec.Template.Spec
		var got []string
		if pod.Affinity != nil {
			for _, term := range pod.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
				got = append(got, term.PodAffinityTerm.TopologyKey)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: the pods avoid each other by %v, want %v", values, got, want)
		}
		for _, c := range pod.TopologySpreadConstraints {
			if c.WhenUnsatisfiable != corev1.ScheduleAnyway {
				t.Errorf("%q: the spread by %s is required", values, c.TopologyKey)
			}
		}
	}
}
