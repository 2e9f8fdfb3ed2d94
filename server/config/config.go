package config

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

// Config is a server's configuration. All methods may be called from any goroutine.
type Config struct {
	file     string // absolute; "" if the server was started without one
	memory   atomic.Int64
	startDir string // working directory at startup
	// isDirFromFile is set if neither the command line nor the environment has chosen dir.
	isDirFromFile bool
	values        atomic.Pointer[Values]
	declared      atomic.Pointer[Values] // see Declared
	// overridden has the directives that a source after the file has set. It is immutable.
	overridden map[string]bool
	// inherited has the values from the environment that Rewrite keeps out of the file. It is immutable.
	inherited map[*Directive]string

	allowsRollback atomic.Bool // see AllowRollback

	mu struct {
		lock.Mutex[setLock] // serializes Set, Rewrite and OnChange
		hooks               []registration
		afterChange         []registration // called after a change is committed
		users               func() []User  // if nil, Rewrite writes the loaded users

		configured  map[*Directive]int64 // the values that Fit has replaced
		memoryWatch memoryWatch
	}
}

// Hook applies a change. It is called before the new values are published, so it must use its arguments and not call
// methods of Config. If a hook fails, the change is abandoned, and the hooks that have already succeeded are called
// again with old and new swapped.
type Hook func(old, new *Values) error

type registration struct {
	names map[string]bool
	hook  Hook
}

// Pair is a directive's name and value.
type Pair struct{ Name, Value string }

// Load returns the current values, which are immutable. Call it once per operation for a consistent view.
func (c *Config) Load() *Values { return c.values.Load() }

// Memory returns the bytes of memory that the process may use. The result is not positive if that is unknown.
func (c *Config) Memory() int64 { return c.memory.Load() }

// File returns the path of the configuration file, "" if there is none.
func (c *Config) File() string { return c.file }

// OnChange registers a hook that is called once per Set that changes any of the named directives. It panics if a
// directive does not exist.
func (c *Config) OnChange(hook Hook, names ...string) {
	r := newRegistration(hook, names)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.hooks = append(c.mu.hooks, r)
}

// OnSet registers a callback that is called once per Set that includes any of the named directives, after the change is
// committed.
func (c *Config) OnSet(callback func(v *Values), names ...string) {
	r := newRegistration(func(_, v *Values) error { callback(v); return nil }, names)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.afterChange = append(c.mu.afterChange, r)
}

func newRegistration(hook Hook, names []string) registration {
	r := registration{make(map[string]bool), hook}
	for _, name := range names {
		d := Lookup(name)
		if d == nil {
			panic("config: a hook for the unknown directive " + name)
		}
		r.names[d.Name] = true
	}
	return r
}

// OnRewrite registers the function that returns the users for Rewrite. It must not call methods of Config except Load.
func (c *Config) OnRewrite(users func() []User) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.users = users
}

// Get returns the directives whose names or aliases match any of the glob patterns, in order of name, each name once,
// in the form of CONFIG GET. A pattern without wildcards comes back as it was spelled. URLs are redacted, and
// wildcards do not match Unlisted directives.
func (c *Config) Get(patterns ...string) []Pair {
	v := c.Load()
	var pairs []Pair
	isGlob := make([]bool, len(patterns))
	for i, p := range patterns {
		isGlob[i] = strings.ContainsAny(p, "[*?")
	}
	for _, n := range gettableNames() {
		if spelled, ok := firstMatch(patterns, isGlob, n.name, n.listed); ok {
			pairs = append(pairs, Pair{spelled, n.value(v)})
		}
	}
	return pairs
}

// gettableName is a name or alias that CONFIG GET knows.
type gettableName struct {
	name   string
	listed bool
	value  func(v *Values) string
}

var gettableNames = sync.OnceValue(func() (names []gettableName) {
	for _, d := range directives {
		if d.Flags&FileOnly != 0 {
			continue
		}
		value := func(v *Values) string { return redactedValue(d.Name, d.setting.get(v)) }
		for _, name := range append([]string{d.Name}, d.Aliases...) {
			names = append(names, gettableName{name, d.Flags&Unlisted == 0, value})
		}
	}
	return names
})

// firstMatch reports whether a pattern matches name, and returns the name as CONFIG GET spells it. Patterns with
// wildcards count only if listed is set.
func firstMatch(patterns []string, isGlob []bool, name string, listed bool) (spelled string, ok bool) {
	for i, p := range patterns {
		if !isGlob[i] {
			if len(p) == len(name) && strings.EqualFold(p, name) {
				return p, true
			}
		} else if listed && matchName(p, name) {
			return name, true
		}
	}
	return "", false
}

// SetError describes why Set failed. Its text is the complete error reply of CONFIG SET, including the code.
type SetError struct {
	Name   string // the offending argument, as the client wrote it
	Reason error  // nil if the directive does not exist
}

func (e *SetError) Error() string {
	if e.Reason == nil {
		return fmt.Sprintf("ERR Unknown option or number of arguments for CONFIG SET - '%s'", e.Name)
	}
	return fmt.Sprintf("ERR CONFIG SET failed (possibly related to argument '%s') - %s", e.Name, e.Reason)
}

func (e *SetError) Unwrap() error { return e.Reason }

var (
	errImmutable = errors.New("can't set immutable config")
	errProtected = errors.New("can't set protected config")
	errDuplicate = errors.New("duplicate parameter")
)

// Set applies all pairs or none. local indicates that the client is on this machine, for enable-protected-configs. The
// error is a *SetError, joined with the errors of any hooks that failed to roll back.
func (c *Config) Set(pairs []Pair, local bool) (err error) {
	c.Alone(func(set func(pairs []Pair, local bool) error) { err = set(pairs, local) })
	return err
}

// Alone calls change while other updates are locked out. set behaves like Set. change must not call methods of Config
// except Load.
func (c *Config) Alone(change func(set func(pairs []Pair, local bool) error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c.setLocked)
}

// Check validates the pairs as Set does, without calling hooks or changing anything.
func (c *Config) Check(pairs []Pair, local bool) error {
	_, err := c.Preview(pairs, local)
	return err
}

// withChanges returns the directives that the pairs name, and a copy of old with the pairs applied.
func (c *Config) withChanges(old *Values, pairs []Pair, local bool) (targets []*Directive, next *Values, err error) {
	if targets, err = resolve(pairs, old, local); err != nil {
		return nil, nil, err
	}
	next = old.clone()
	next.machineMemory = c.Memory()
	next.AppendOnly = true
	for i, d := range targets {
		err := d.setFromCommand(next, pairs[i].Value, c.Memory())
		if _, ignored := err.(warning); err != nil && !ignored {
			return nil, nil, &SetError{strings.ToLower(pairs[i].Name), err}
		}
	}
	resolveAppendOnlyChange(old, next)
	if name := next.exampleSecret(); name != "" {
		return nil, nil, &SetError{name, errExampleSecret}
	}
	return targets, next, nil
}

func (c *Config) setLocked(pairs []Pair, local bool) error {
	old := c.Load()
	targets, next, err := c.withChanges(old, pairs, local)
	if err != nil {
		return err
	}
	return c.commitLocked(targets, old, next)
}

// commitLocked publishes next, in which the targets were set, unless a hook fails.
func (c *Config) commitLocked(targets []*Directive, old, next *Values) error {
	if err := c.applyLocked(targets, old, next); err != nil {
		return err
	}
	c.values.Store(next)
	names := make([]string, len(targets))
	for i, d := range targets {
		names[i] = d.Name
		delete(c.mu.configured, d)
	}
	for _, r := range c.mu.afterChange {
		if r.firstWatched(names) != "" {
			_ = r.hook(old, next) // OnSet callbacks cannot fail
		}
	}
	return nil
}

// Idle returns a warning for each pair, already accepted by Set, that gives an inert directive a non-default value, or
// whose value was ignored or exceeds the machine.
func (c *Config) Idle(pairs []Pair) (warnings []Warning) {
	v := c.Load()
	for _, p := range pairs {
		d := Lookup(p.Name)
		if d == nil {
			continue
		}
		reason := d.inertWarning(v)
		if d.Name == "maxmemory" {
			reason = v.excessMemoryWarning()
		}
		if ignored, ok := d.setFromCommand(v.clone(), p.Value, c.Memory()).(warning); ok {
			reason = string(ignored)
		}
		if reason != "" {
			warnings = append(warnings, Warning{Source: "CONFIG SET", Name: d.Name, Reason: reason})
		}
	}
	return warnings
}

// resolve looks up the directives of the pairs, and rejects unknown, immutable, protected and duplicate ones.
func resolve(pairs []Pair, v *Values, local bool) ([]*Directive, error) {
	targets := make([]*Directive, len(pairs))
	seen := make(map[*Directive]bool, len(pairs))
	for i, p := range pairs {
		d := Lookup(p.Name)
		switch {
		case d == nil || d.Flags&FileOnly != 0:
			return nil, &SetError{Name: p.Name}
		case d.Flags&Mutable == 0:
			return nil, &SetError{p.Name, errImmutable}
		case d.Flags&Protected != 0 && !v.EnableProtectedConfigs.Allows(local):
			return nil, &SetError{p.Name, errProtected}
		case seen[d]:
			return nil, &SetError{p.Name, errDuplicate}
		}
		seen[d] = true
		targets[i] = d
	}
	return targets, nil
}

// applyLocked calls the hooks of the changed directives. If one fails, the earlier ones are rolled back.
func (c *Config) applyLocked(targets []*Directive, old, next *Values) error {
	changed := make(map[string]bool)
	var order []string
	for _, d := range targets {
		if d.Flags&Volatile != 0 || !d.equal(old, next) || old.machineMemory != next.machineMemory {
			changed[d.Name] = true
			order = append(order, d.Name)
		}
	}
	for i, r := range c.mu.hooks {
		name := r.firstWatched(order)
		if name == "" {
			continue
		}
		err := r.hook(old, next)
		if err == nil {
			continue
		}
		failure := error(&SetError{name, err})
		for j := i - 1; j >= 0; j-- {
			if undo := c.mu.hooks[j]; undo.firstWatched(order) != "" {
				if err := undo.hook(next, old); err != nil {
					failure = errors.Join(failure, fmt.Errorf("rolling back: %w", err))
				}
			}
		}
		return failure
	}
	return nil
}

// firstWatched returns the first of the changed directives that the hook is for.
func (r registration) firstWatched(changed []string) string {
	for _, name := range changed {
		if r.names[name] {
			return name
		}
	}
	return ""
}
