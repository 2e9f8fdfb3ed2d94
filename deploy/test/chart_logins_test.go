package test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestChartOffersLoginsWithoutPasswords(t *testing.T) {
	m := render(t, `
tls: {existingSecret: certificate, authClients: optional, authClientsUser: URI}
admin: {existingSecret: operator, tls: true}
jwt: {issuer: "https://issuer.invalid", keys: "https://issuer.invalid/keys", useServiceAccount: true}
safeStop: {enabled: false}
`)
	conf, pod := m.config.Data["larder.conf"], m.nodes.Spec.Template.Spec
	for _, want := range []string{
		"tls-auth-clients-user URI", "tls-admin-port 7380", `jwt-issuer "https://issuer.invalid"`, `jwt-audience "larder"`,
		`jwt-keys "https://issuer.invalid/keys"`, "jwt-keys-token-file /var/run/secrets/kubernetes.io/serviceaccount/token",
	} {
		if !slices.Contains(strings.Split(conf, "\n"), want) {
			t.Errorf("larder.conf lacks %q:\n%s", want, conf)
		}
	}
	if !*pod.AutomountServiceAccountToken {
		t.Error("the pods have no token for the key server")
	}
	if got := variable(pod.Containers[0], "LARDER_CONF_ADMIN_TOKEN"); got == nil || got.Name != "operator" {
		t.Errorf("the admin-token comes from %+v, want the Secret operator", got)
	}
	isAdmin := func(p corev1.ServicePort) bool { return p.Port == 7380 }
	if !slices.ContainsFunc(m.services["larder-nodes"].Spec.Ports, isAdmin) || slices.ContainsFunc(m.services["larder"].Spec.Ports, isAdmin) {
		t.Errorf("only the Service of the nodes should have the admin port: %+v", m.services)
	}
	if conf := render(t, "").config.Data["larder.conf"]; strings.Contains(conf, "jwt-") || strings.Contains(conf, "tls-") {
		t.Errorf("the default larder.conf enables logins:\n%s", conf)
	}
}
