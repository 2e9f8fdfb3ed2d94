package metadata

import "maps"

// Limits on Cluster.Settings.
const (
	maxSettings     = 64
	maxSettingBytes = 64 << 10
)

// PolicyIsStated is a name in Cluster.Settings that is no directive, and that release 0.14.0 ignores. It has a value once an operator
// has chosen the default of maxmemory-policy.
const PolicyIsStated = "maxmemory-policy-is-stated"

// ChangeSettings sets the values of directives that all nodes share.
type ChangeSettings struct {
	// Values has the form of Cluster.Settings.
	Values map[string]string `json:"values"`
	// IfAbsent keeps the values that the metadata has already.
	IfAbsent bool `json:"if_absent,omitempty"`
}

// Apply implements Op.
func (o ChangeSettings) Apply(d Cluster) (Cluster, error) {
	next := map[string]string{}
	maps.Copy(next, d.Settings)
	for name, value := range o.Values {
		if _, exists := next[name]; !exists || !o.IfAbsent {
			next[name] = value
		}
	}
	var f Problems
	if validateSettings(&f, next); len(f) > 0 {
		return d, Refuse("%v", f[0])
	}
	if !maps.Equal(next, d.Settings) {
		d.Settings = next
	}
	return d, nil
}

func validateSettings(f *Problems, settings map[string]string) {
	size := 0
	for name, value := range settings {
		size += len(name) + len(value)
	}
	f.Check(len(settings) <= maxSettings, "%d shared directives, more than %d", len(settings), maxSettings)
	f.Check(size <= maxSettingBytes, "the shared directives have %d bytes, more than %d", size, maxSettingBytes)
}

// uninheritedSettings lists the directives that a restored cluster or a standby takes only from its own configuration. With the
// source's backup location, every trial of a restore would write to that of the running cluster. The others let a node lose keys,
// by limits and on machines that are not the source's.
var uninheritedSettings = []string{"backup-to", "appendfsync", "evict-for-replicas", "maxmemory-policy", PolicyIsStated, "overflow"}

// restoredSettings returns the settings that a cluster inherits from a backup.
func restoredSettings(settings map[string]string) map[string]string {
	settings = maps.Clone(settings)
	for _, name := range uninheritedSettings {
		delete(settings, name)
	}
	return settings
}
