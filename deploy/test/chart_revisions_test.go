package test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestEachConfigurationHasItsConfigMap(t *testing.T) {
	old, changed := render(t, ""), render(t, "config: maxmemory 1gb")
	if old.config.Name == changed.config.Name || old.config.Annotations["helm.sh/resource-policy"] != "keep" {
		t.Errorf("an upgrade would change or delete the ConfigMap of the old pods: %+v", old.config.ObjectMeta)
	}
	if got := changed.nodes.Spec.Template.Spec.Volumes[0].ConfigMap.Name; got != changed.config.Name {
		t.Errorf("the pods mount %s, want %s", got, changed.config.Name)
	}
}

func TestOnlyThePodsOfTheValuesBootstrap(t *testing.T) {
	m := render(t, "replicas: 2")
	if want := map[string]string{"larder-0.conf": "cluster-expect 2", "larder-1.conf": "cluster-expect 2"}; !maps.Equal(m.bootstrap.Data, want) {
		t.Errorf("got %v, want %v", m.bootstrap.Data, want)
	}
	if conf := m.config.Data["larder.conf"]; strings.Contains(conf, "cluster-expect") {
		t.Errorf("every pod may bootstrap a cluster:\n%s", conf)
	}
}

func TestChartRequestsCPU(t *testing.T) {
	for values, want := range map[string]string{
		"": "250m", "config: maxmemory 8gb": "250m", "resources: {requests: {memory: 1Gi}}": "250m",
		"resources: {requests: {cpu: 2}}": "2", "resources: {requests: {cpu: 0}}": "0", "resources: {limits: {cpu: 100m}}": "0",
	} {
		if got := render(t, values).nodes.Spec.Template.Spec.Containers[0].Resources.Requests.Cpu().String(); got != want {
			t.Errorf("%q: the request is %s, want %s", values, got, want)
		}
	}
}

func TestChartRetainsClaimsByDefault(t *testing.T) {
	if got := render(t, "").nodes.Spec.PersistentVolumeClaimRetentionPolicy; got != nil {
		t.Errorf("the default policy is %+v, want none", got)
	}
	if got := fmt.Sprint(*render(t, "storage: {whenDeleted: Delete}").nodes.Spec.PersistentVolumeClaimRetentionPolicy); got != "{Delete Retain}" {
		t.Errorf("the policy is %s, want {Delete Retain}", got)
	}
}

func TestChartNetworkPolicy(t *testing.T) {
	if name := render(t, "").policy.Name; name != "" {
		t.Errorf("the default values give the NetworkPolicy %s", name)
	}
	m := render(t, `
networkPolicy: {enabled: true, clients: [{podSelector: {matchLabels: {app: shop}}}], operators: [{podSelector: {matchLabels: {app: prometheus}}}]}
invalidate: {existingSecret: postgres, delete: ["users=user:{id}"]}`)
	for _, c := range []struct {
		labels map[string]string
		want   string
	}{
		{m.nodes.Spec.Template.Labels, "all"},
		{m.followers.Spec.Template.Labels, "redis primary sentinel"},
		{map[string]string{"app": "shop"}, "redis primary sentinel"},
		{map[string]string{"app": "prometheus"}, "metrics admin"},
		{map[string]string{"app": "other"}, ""},
	} {
		var ports []string
		for _, rule := range m.policy.Spec.Ingress {
			for _, peer := range rule.From {
				if labels := peer.PodSelector.MatchLabels; len(labels) > 0 && !within(labels, c.labels) {
					continue
				}
				if len(rule.Ports) == 0 {
					ports = append(ports, "all")
				}
				for _, p := range rule.Ports {
					ports = append(ports, p.Port.StrVal)
				}
			}
		}
		if got := strings.Join(ports, " "); got != c.want {
			t.Errorf("a pod with %v reaches %q, want %q", c.labels, got, c.want)
		}
	}
	if got := fmt.Sprint(m.policy.Spec.PolicyTypes); got != "[Ingress]" {
		t.Errorf("without egress rules, the policy restricts %s", got)
	}
}

func TestMaintenancePodIsNoNode(t *testing.T) {
	m := render(t, "maintenance: {volumeOf: larder-2}")
	if got := m.idle.Spec.Volumes[0].PersistentVolumeClaim.ClaimName; got != "data-larder-2" || within(m.nodes.Spec.Selector.MatchLabels, m.idle.Labels) {
		t.Errorf("the pod mounts %s, and has the labels %v", got, m.idle.Labels)
	}
}
