package config

import (
	"errors"
	"slices"
)

// exampleSecrets are the placeholders of the manual, which everyone knows.
var exampleSecrets = []string{"change-me", "change-me-too", "a-long-password", "a-long-random-text", "a-long-token"}

var errExampleSecret = errors.New("this is the manual's example, so other machines may not depend on it: " +
	"use the output of 'openssl rand -hex 32', or 'bind 127.0.0.1' for a trial")

// exampleSecret returns the name of a directive that has an example secret although other machines can connect, or "". The
// -previous directives may have one, so that a running cluster can replace it.
func (v *Values) exampleSecret() string {
	if !slices.ContainsFunc(v.Bind, isReachable) && !isReachable(v.Cluster.AdminBind) {
		return ""
	}
	for _, name := range []string{"requirepass", "cluster-secret", "admin-token"} {
		if slices.Contains(exampleSecrets, v.Text(name)) {
			return name
		}
	}
	return ""
}

// checkExampleSecrets rejects a configuration with an exampleSecret.
func (l *loader) checkExampleSecrets() {
	if name := l.values.exampleSecret(); name != "" {
		at := l.setAt[name]
		at.Reason = errExampleSecret.Error()
		l.addFault(at)
	}
}
