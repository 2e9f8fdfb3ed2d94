package test

import (
	"cmp"
	"strings"
	"testing"

	"helm.sh/helm/v4/pkg/chart/common"
)

func TestChartPrefersTheClientsZone(t *testing.T) {
	for _, c := range []struct{ version, values, want string }{
		{"v1.30.9", "", ""},
		{"v1.31.0-eks-1", "", "PreferClose"},
		{"v1.35.0", "", "PreferSameZone"},
		{"v1.35.0", `service: {trafficDistribution: ""}`, ""},
		{"v1.30.9", "service: {trafficDistribution: PreferClose}", "PreferClose"},
	} {
		m := renderFor(t, c.values, &common.Capabilities{KubeVersion: common.KubeVersion{Version: c.version}})
		if got := *cmp.Or(m.services["larder"].Spec.TrafficDistribution, new(string)); got != c.want {
			t.Errorf("Kubernetes %s with %q: trafficDistribution is %q, want %q", c.version, c.values, got, c.want)
		}
	}
}

func TestChartAutoBalance(t *testing.T) {
	for values, want := range map[string]bool{"": false, "autoBalance: true": true} {
		if conf := render(t, values).config.Data["larder.conf"]; strings.Contains(conf, "\nauto-balance yes\n") != want {
			t.Errorf("with the values %q, the configuration is:\n%s", values, conf)
		}
	}
}

// By default the directive is absent.
func TestChartFollowerLeases(t *testing.T) {
	if conf := render(t, "").config.Data["larder.conf"]; strings.Contains(conf, "follower-leases") {
		t.Errorf("the default configuration has follower-leases:\n%s", conf)
	}
	if conf := render(t, "followerLeases: true").config.Data["larder.conf"]; !strings.Contains(conf, "\nfollower-leases yes\n") {
		t.Errorf("the configuration lacks follower-leases yes:\n%s", conf)
	}
}
