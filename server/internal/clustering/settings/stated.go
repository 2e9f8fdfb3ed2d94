package settings

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// The metadata has "" both for a directive that was set to its default, and for one that was never set. For maxmemory-policy the
// difference matters, because an import may choose a policy only if the operator has not.

const policyDirective = "maxmemory-policy"

// IsPolicyStated reports whether CONFIG SET, or the files of any node, have set maxmemory-policy. It does not block.
func (m *Manager) IsPolicyStated() bool {
	return !m.config.Declared().Omits(policyDirective) || m.hasStoredStatement()
}

func (m *Manager) hasStoredStatement() bool {
	v := m.cluster.View()
	return v != nil && v.Metadata.Settings[metadata.PolicyIsStated] != ""
}

// addStatement adds metadata.PolicyIsStated to values that set maxmemory-policy to its default.
func addStatement(values map[string]string) {
	if policy, isSet := values[policyDirective]; isSet && policy == "" {
		values[metadata.PolicyIsStated] = "yes"
	}
}

// storeStatement notifies the other nodes if this one's files set maxmemory-policy to its default.
func (m *Manager) storeStatement(ctx context.Context) error {
	declared := m.config.Declared()
	statesDefault := !declared.Omits(policyDirective) && declared.Shared()[policyDirective] == ""
	if !statesDefault || m.hasStoredStatement() {
		return nil
	}
	return m.cluster.ChangeSettings(ctx, metadata.ChangeSettings{Values: map[string]string{metadata.PolicyIsStated: "yes"}})
}
