package test

import (
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
	corev1 "k8s.io/api/core/v1"
)

func TestPodsGetMachinesOfTheirOwn(t *testing.T) {
	for _, c := range []struct {
		values, version string
		want            corev1.UnsatisfiableConstraintAction
	}{
		{"", "v1.34.0", corev1.DoNotSchedule},
		{"spreadOverMachines: false", "v1.34.0", corev1.ScheduleAnyway},
		{"", "v1.25.0", corev1.ScheduleAnyway},
	} {
		kubernetes := common.DefaultCapabilities.Copy()
		kubernetes.KubeVersion.Version = c.version
		constraints := renderFor(t, c.values, kubernetes).nodes.Spec.Template.Spec.TopologySpreadConstraints
		zones, machines := constraints[0], constraints[1]
		if zones.WhenUnsatisfiable != corev1.ScheduleAnyway || machines.WhenUnsatisfiable != c.want {
			t.Errorf("%q on %s: got %v, want %s for machines only", c.values, c.version, constraints, c.want)
		}
	}
}
