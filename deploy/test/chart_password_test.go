package test

import (
	"strings"
	"testing"
	"text/template"

	"helm.sh/helm/v4/pkg/chart/common"
	helmutil "helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/engine"
)

func TestChartGeneratesAPassword(t *testing.T) {
	m := render(t, "")
	from := variable(m.nodes.Spec.Template.Spec.Containers[0], "LARDER_CONF_REQUIREPASS")
	if from == nil || from.Name != m.password.Name || len(m.password.Data[from.Key]) < 32 {
		t.Errorf("the password comes from %+v, want the generated Secret %+v", from, m.password)
	}
}

// TestChartKeepsAReleaseWithoutPassword checks that no rendering gives an existing release a password that its clients lack.
func TestChartKeepsAReleaseWithoutPassword(t *testing.T) {
	for _, c := range []struct {
		values    string
		isInstall bool
		failure   string
	}{
		{values: ""},
		{values: "cluster: {existingSecret: secret}"},
		{values: "auth: {none: true}", isInstall: true},
		{values: "cluster: {existingSecret: secret}", isInstall: true, failure: "set auth.existingSecret"}, // as in Argo CD
	} {
		chart := loadChart(t)
		given, err := common.ReadValues([]byte(c.values))
		if err != nil {
			t.Fatal(err)
		}
		release := common.ReleaseOptions{Name: "larder", Namespace: "caches", IsInstall: c.isInstall, IsUpgrade: !c.isInstall}
		all, err := helmutil.ToRenderValues(chart, given, release, nil)
		if err != nil {
			t.Fatal(err)
		}
		files, err := engine.Render(chart, all)
		if (err != nil) != (c.failure != "") || err != nil && !strings.Contains(err.Error(), c.failure) {
			t.Errorf("%+v: the error is %v", c, err)
		}
		for name, text := range files {
			if strings.Contains(text, "REQUIREPASS") || strings.Contains(text, "larder-auth") {
				t.Errorf("%+v: %s sets a password", c, name)
			}
		}
	}
}

func TestMaintenancePodNeedsNoPassword(t *testing.T) {
	if m := render(t, "{cluster: {existingSecret: secret}, maintenance: {volumeOf: larder-2}}"); m.idle.Name != "larder-maintenance" {
		t.Errorf("got the pod %q, want larder-maintenance", m.idle.Name)
	}
}

// A Secret in a revision's manifest would get that revision's value again in a rollback.
func TestGeneratedSecretsAreInNoRevision(t *testing.T) {
	for existing, wantHooks := range map[string]int{"": 2, "larder-auth": 1, "larder-auth larder-cluster": 0} {
		lookup := func(_, kind, _, name string) map[string]any {
			switch {
			case kind == "Secret" && name == "":
				return map[string]any{"items": []any{}}
			case kind == "Secret" && strings.Contains(existing, name):
				return map[string]any{"data": map[string]any{"password": "YQ==", "cluster-secret": "Yg=="}}
			}
			return map[string]any{}
		}
		chart := loadChart(t)
		all, err := helmutil.ToRenderValues(chart, nil, common.ReleaseOptions{Name: "larder", Namespace: "caches", IsInstall: true}, nil)
		if err != nil {
			t.Fatal(err)
		}
		files, err := engine.Engine{CustomTemplateFuncs: template.FuncMap{"lookup": lookup}}.RenderWithContext(t.Context(), chart, all)
		if err != nil {
			t.Fatal(err)
		}
		text := files["larder/templates/config.yaml"]
		if strings.Count(text, "kind: Secret") != wantHooks || strings.Count(text, "helm.sh/hook:") != wantHooks {
			t.Errorf("beside %q: want %d Secrets, all of them hooks, in\n%s", existing, wantHooks, text)
		}
	}
}
