package config

import (
	"maps"
	"slices"
)

// sharedDirectives lists the directives whose values are in the cluster metadata. None is a secret, and the empty value of each is
// invalid or its default.
var sharedDirectives = []string{
	"appendfsync", "backup-encrypt-to", "backup-interval", "backup-log-interval", "backup-retention", "backup-to",
	"cluster-require-full-coverage", "evict-for-replicas", "leader-balancing", "maxmemory-policy", "notify-keyspace-events",
	"overflow", "replace-after",
}

// IsShared reports whether the named directive has one value for all nodes.
func IsShared(name string) bool {
	d := Lookup(name)
	return d != nil && slices.Contains(sharedDirectives, d.Name)
}

// Shared returns the value of each shared directive, with "" for its default.
func (v *Values) Shared() map[string]string {
	values := make(map[string]string, len(sharedDirectives))
	for _, name := range sharedDirectives {
		values[name] = ""
		if !byName[name].equal(v, defaults) {
			values[name] = v.Text(name)
		}
	}
	return values
}

// SetShared sets values in the form of Values.Shared, which the cluster has accepted already. It ignores other names, which a later
// release may share.
func (c *Config) SetShared(values map[string]string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.Load()
	current, next := old.Shared(), old.clone()
	var targets []*Directive
	for _, name := range sharedDirectives {
		value, ok := values[name]
		if !ok || value == current[name] {
			continue
		}
		if value == "" {
			value = defaults.Text(name)
		}
		err := byName[name].setFromCommand(next, value, c.Memory())
		if _, ignored := err.(warning); err != nil && !ignored {
			return &SetError{name, err}
		}
		targets = append(targets, byName[name])
	}
	return c.commitLocked(targets, old, next)
}

// Preview returns the values that Set would publish, without calling hooks or changing anything.
func (c *Config) Preview(pairs []Pair, local bool) (*Values, error) {
	_, next, err := c.withChanges(c.Load(), pairs, local)
	return next, err
}

// Declared returns the values that the configuration's sources have: those from Load, as Rewrite has since changed them.
func (c *Config) Declared() *Values { return c.declared.Load() }

// declareLocked updates Declared after a Rewrite. written has loaded the new file.
func (c *Config) declareLocked(written *loader) error {
	before, next := c.Declared(), written.values.clone()
	next.stated = written.statedDirectives()
	maps.Copy(next.stated, before.stated)
	for _, name := range append([]string{"requirepass", "requirepass-previous"}, sharedDirectives...) {
		if !c.overridden[name] {
			continue
		}
		err := byName[name].setFromCommand(next, before.Text(name), c.Memory())
		if _, ignored := err.(warning); err != nil && !ignored {
			return err
		}
	}
	c.declared.Store(next)
	return nil
}

// overridingDirectives returns the names of the directives that the standard input or the command line has set.
func (l *loader) overridingDirectives() map[string]bool {
	names := map[string]bool{}
	for name, at := range l.setAt {
		names[name] = at.Source == commandLine || at.Source == standardInput
	}
	return names
}

// Omits reports whether the sources of Declared lack a directive, as opposed to setting it to its default.
func (v *Values) Omits(name string) bool { return !v.stated[name] }

// statedDirectives returns the names of the directives that the sources have set. An empty value counts only in a file: in the
// environment or on the command line, it usually comes from a variable that is not set.
func (l *loader) statedDirectives() map[string]bool {
	names := map[string]bool{}
	for name, at := range l.setAt {
		isFile := at.Source != environmentSource && at.Source != commandLine
		if isFile || l.values.Text(name) != "" {
			names[name] = true
		}
	}
	return names
}
