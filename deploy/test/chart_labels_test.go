package test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
)

func TestChartVersionsAreValidLabels(t *testing.T) {
	for _, length := range []int{0, 47, 54} { // the longer ones are cut after the plus sign
		chart := loadChart(t)
		chart.Metadata.Version = "0.11.0-r" + strings.Repeat("c", length) + "+4fda46fd8c4e"
		chart.Metadata.AppVersion = chart.Metadata.Version
		m := renderChart(t, chart, "", nil)
		for _, labels := range []map[string]string{m.nodes.Labels, m.nodes.Spec.Template.Labels} {
			for name, value := range labels {
				if faults := content.IsLabelValue(value); len(faults) > 0 {
					t.Fatalf("%s is %q: %v", name, value, faults)
				}
			}
		}
	}
}

// TestChartMergesOverrides relies on render to reject duplicate keys.
func TestChartMergesOverrides(t *testing.T) {
	m := render(t, `
podAnnotations: {prometheus.io/scrape: "false", prometheus.io/port: ""}
podLabels: {app.kubernetes.io/version: mine, app.kubernetes.io/name: mine}
nodeSelector: {kubernetes.io/arch: arm64}
serviceMonitor: {enabled: true, labels: {app.kubernetes.io/instance: prometheus}}
prometheusRule: {enabled: true, labels: {app.kubernetes.io/instance: prometheus}}
maintenance: {volumeOf: larder-2}
invalidate: {existingSecret: postgres, delete: ["users=user:{id}"]}`)
	for name, pod := range map[string]corev1.PodTemplateSpec{
		"larder":             m.nodes.Spec.Template,
		"larder-invalidate":  m.followers.Spec.Template,
		m.job.Name:           m.job.Spec.Template,
		"larder-maintenance": {ObjectMeta: m.idle.ObjectMeta, Spec: m.idle.Spec},
	} {
		if want := map[string]string{"app.kubernetes.io/name": name, "app.kubernetes.io/version": "mine"}; !within(want, pod.Labels) {
			t.Errorf("%s has the labels %v, want %v among them", name, pod.Labels, want)
		}
		if got := pod.Spec.NodeSelector["kubernetes.io/arch"]; got != "arm64" {
			t.Errorf("%s runs on %q, want arm64", name, got)
		}
	}
	for _, got := range []map[string]string{m.nodes.Spec.Template.Annotations, m.followers.Spec.Template.Annotations} {
		if want := map[string]string{"prometheus.io/scrape": "false", "prometheus.io/port": ""}; !within(want, got) {
			t.Errorf("got the annotations %v, want %v among them", got, want)
		}
	}
}
