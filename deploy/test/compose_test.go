package test

import (
	"os"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// TestComposePublishesNothingWithoutAPassword checks that passwords use the syntax ${NAME:?}, with which Compose requires the variable.
func TestComposePublishesNothingWithoutAPassword(t *testing.T) {
	text, err := os.ReadFile("../compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Services map[string]struct {
			Ports       []string
			Environment map[string]any
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	published := 0
	for name, s := range file.Services {
		published += len(s.Ports)
		for _, variable := range []string{"LARDER_CONF_REQUIREPASS", "LARDER_CONF_CLUSTER_SECRET"} {
			if value, _ := s.Environment[variable].(string); !strings.HasPrefix(value, "${") || !strings.Contains(value, ":?") {
				t.Errorf("%s may start without %s: %q", name, variable, value)
			}
		}
	}
	if published == 0 {
		t.Error("no port is published")
	}
}
