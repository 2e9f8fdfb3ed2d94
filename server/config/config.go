package config

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/larder-db/larder/lock"
)

// Config is a server's configuration. All methods may be called from any goroutine.
type Config struct {
	file   string // absolute; "" if the server was started without one
	memory int64
	start  string // the folder where the server was started
	values atomic.Pointer[Values]

	mu struct {
		lock.Mutex[setLock] // serializes Set, Rewrite and OnChange
		hooks               []registration
		afterChange         []registration // once a change counts
		users               func() []User  // nil: those that were loaded
	}
}

// Hook makes a change take effect. It is called before the new values are published, so it must look at its
// arguments and not call methods of Config. If it returns an error, or one called after it does, the change does not
// happen, and it is called again the other way round if it had succeeded.
type Hook func(old, new *Values) error

type registration struct {
	names map[string]bool
	hook  Hook
}

// Pair is a directive's name and value.
type Pair struct{ Name, Value string }

// Load returns the values in force. They never change; take them once per piece of work.
func (c *Config) Load() *Values { return c.values.Load() }

// Memory returns how many bytes of memory the process may use, as far as is known; else it is not above 0.
func (c *Config) Memory() int64 { return c.memory }

// File returns the path of the configuration file, "" if there is none.
func (c *Config) File() string { return c.file }

// OnChange has hook called, once per Set, when any of the named directives changes. It panics if there is no such
// directive.
func (c *Config) OnChange(hook Hook, names ...string) {
	r := registrationOf(hook, names)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.hooks = append(c.mu.hooks, r)
}

// OnSet has told called, once per Set, when any of the named directives was set. Nothing undoes that any more.
func (c *Config) OnSet(told func(v *Values), names ...string) {
	r := registrationOf(func(_, v *Values) error { told(v); return nil }, names)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.afterChange = append(c.mu.afterChange, r)
}

func registrationOf(hook Hook, names []string) registration {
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

// OnRewrite has Rewrite write the users that users returns. It must not call methods of Config but Load.
func (c *Config) OnRewrite(users func() []User) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.users = users
}

// Get returns the directives whose names or aliases match any of the glob patterns, in order of name, each name once,
// in the form of CONFIG GET. A pattern without wildcards comes back as it was spelled. Backup locations are redacted.
func (c *Config) Get(patterns ...string) []Pair {
	v := c.Load()
	var pairs []Pair
	for _, d := range directives {
		if d.Flags&FileOnly != 0 {
			continue
		}
		for _, name := range append([]string{d.Name}, d.Aliases...) {
			if spelled, ok := firstMatch(patterns, name); ok {
				pairs = append(pairs, Pair{spelled, shownValue(d.Name, d.setting.get(v))})
			}
		}
	}
	return pairs
}

func firstMatch(patterns []string, name string) (spelled string, ok bool) {
	for _, p := range patterns {
		if !strings.ContainsAny(p, "[*?") {
			if strings.EqualFold(p, name) {
				return p, true
			}
		} else if matchName(p, name) {
			return name, true
		}
	}
	return "", false
}

// SetError says why Set changed nothing. Its text is the whole error reply of CONFIG SET, code included.
type SetError struct {
	Name   string // the argument to blame, as the client wrote it
	Reason error  // nil: there is no such directive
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

// Set changes all the pairs or none. local says whether the client is on this machine, for
// enable-protected-configs. The error is a *SetError; if a hook could not undo what it had done, that error is
// joined to it.
func (c *Config) Set(pairs []Pair, local bool) (err error) {
	c.Alone(func(set func(pairs []Pair, local bool) error) { err = set(pairs, local) })
	return err
}

// Alone calls change while nobody else can set anything. set is Set; change must not call methods of Config but Load.
func (c *Config) Alone(change func(set func(pairs []Pair, local bool) error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c.setLocked)
}

// Check says whether Set would refuse the pairs at once. It changes nothing.
func (c *Config) Check(pairs []Pair, local bool) error {
	_, _, err := c.change(c.Load(), pairs, local)
	return err
}

// change is what the pairs make of the old values, and which directives they are about.
func (c *Config) change(old *Values, pairs []Pair, local bool) (targets []*Directive, next *Values, err error) {
	if targets, err = resolve(pairs, old, local); err != nil {
		return nil, nil, err
	}
	next = old.clone()
	for i, d := range targets {
		if err := d.change(next, pairs[i].Value, c.memory); err != nil {
			return nil, nil, &SetError{strings.ToLower(pairs[i].Name), err}
		}
	}
	return targets, next, nil
}

func (c *Config) setLocked(pairs []Pair, local bool) error {
	old := c.Load()
	targets, next, err := c.change(old, pairs, local)
	if err != nil {
		return err
	}
	if err := c.applyLocked(targets, old, next); err != nil {
		return err
	}
	c.values.Store(next)
	names := make([]string, len(targets))
	for i, d := range targets {
		names[i] = d.Name
	}
	for _, r := range c.mu.afterChange {
		if r.first(names) != "" {
			_ = r.hook(old, next) // it has no error
		}
	}
	return nil
}

// Idle returns a warning for each of the pairs, which Set has taken, that asks for something and has no effect.
func (c *Config) Idle(pairs []Pair) (warnings []Warning) {
	v := c.Load()
	for _, p := range pairs {
		if d := Lookup(p.Name); d != nil && d.idle(v) != "" {
			warnings = append(warnings, Warning{Source: "CONFIG SET", Name: d.Name, Reason: d.idle(v)})
		}
	}
	return warnings
}

// resolve finds the directives of the pairs and refuses what must not be changed.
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

// applyLocked calls the hooks of what changed; when one fails, it has those before it undo their work.
func (c *Config) applyLocked(targets []*Directive, old, next *Values) error {
	changed := make(map[string]bool)
	var order []string
	for _, d := range targets {
		if d.Flags&Volatile != 0 || !d.same(old, next) {
			changed[d.Name] = true
			order = append(order, d.Name)
		}
	}
	for i, r := range c.mu.hooks {
		blame := r.first(order)
		if blame == "" {
			continue
		}
		err := r.hook(old, next)
		if err == nil {
			continue
		}
		failure := error(&SetError{blame, err})
		for j := i - 1; j >= 0; j-- {
			if undo := c.mu.hooks[j]; undo.first(order) != "" {
				if err := undo.hook(next, old); err != nil {
					failure = errors.Join(failure, fmt.Errorf("rolling back: %w", err))
				}
			}
		}
		return failure
	}
	return nil
}

// first returns the first of the changed directives that the hook is for.
func (r registration) first(changed []string) string {
	for _, name := range changed {
		if r.names[name] {
			return name
		}
	}
	return ""
}
