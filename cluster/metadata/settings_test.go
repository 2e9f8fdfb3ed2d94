package metadata

import (
	"maps"
	"strings"
	"testing"
)

func TestRestoreInheritsNoSettingThatLosesKeys(t *testing.T) {
	d := oneNodeCluster(t, 1, 3)
	d.Settings = map[string]string{
		"appendfsync": "no", "backup-retention": "60", "backup-to": "/backups", "evict-for-replicas": "yes",
		"maxmemory-policy": "allkeys-lru", "overflow": "no",
	}
	restored, err := Restored(d, strings.Repeat("d", 40), makeNode(2, ""))
	if want := map[string]string{"backup-retention": "60"}; err != nil || !maps.Equal(restored.Settings, want) {
		t.Errorf("got the settings %v, %v; want %v", restored.Settings, err, want)
	}
}
