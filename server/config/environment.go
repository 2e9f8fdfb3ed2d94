package config

import (
	"maps"
	"slices"
	"strings"
)

// EnvironmentPrefix is the prefix of environment variables that set directives: LARDER_CONF_METRICS_PORT sets
// metrics-port. With the suffix _FILE, as in LARDER_CONF_REQUIREPASS_FILE, the value is read from a file, which is how
// containers receive secrets. The prefix avoids collisions with other variables, such as those that Kubernetes derives
// from a Service's name.
const EnvironmentPrefix = "LARDER_CONF_"

// loadEnvironment loads directives from environment variables. Every other source overrides them.
func (l *loader) loadEnvironment(variables []string) {
	values := map[string]string{}
	for _, v := range variables {
		if name, value, ok := strings.Cut(v, "="); ok && strings.HasPrefix(name, EnvironmentPrefix) {
			values[name] = value
		}
	}
	for _, variable := range slices.Sorted(maps.Keys(values)) {
		l.loadVariable(variable, values[variable])
		if d := Lookup(directiveName(variable)); d != nil && d.Flags&Sensitive != 0 && values[variable] == "" && values[variable+"_FILE"] == "" {
			l.warn(Fault{Source: environmentSource}, d.Name, variable+" is empty, so it sets no secret")
		}
	}
	for name := range l.seen { // repeatable directives replace these values instead of appending
		l.seen[name] = name == "maxmemory"
	}
}

// inheritedValues returns the secrets and the shared directives that loadEnvironment has set. A copy in the configuration file would
// override their next change, and would expose the secrets.
func (l *loader) inheritedValues() map[*Directive]string {
	values := map[*Directive]string{}
	for _, d := range directives {
		isSecret := d.Flags&Sensitive != 0 && !d.setting.isList()
		if (isSecret || IsShared(d.Name)) && !d.equal(l.values, defaults) {
			values[d] = d.setting.get(l.values)
		}
	}
	return values
}

// loadVariable sets the directive that one environment variable names.
func (l *loader) loadVariable(loadVariable, value string) {
	at := Fault{Source: environmentSource, Text: loadVariable}
	name := directiveName(loadVariable)
	if base, ok := strings.CutSuffix(name, "-file"); ok && Lookup(name) == nil && Lookup(base) != nil {
		text, err := ReadText(value)
		if err != nil {
			at.Reason = "can't open the file '" + value + "': " + err.Error()
			l.addFault(at)
			return
		}
		if strings.TrimSpace(text) == "" { // a secret that was not mounted or not generated
			at.Reason = "the file '" + value + "' is empty: write the value of " + base + " into it, or unset the variable"
			l.addFault(at)
			return
		}
		path := value
		name, value = base, strings.TrimRight(text, "\r\n")
		if isPassword(Lookup(base)) && (value != strings.TrimSpace(value) || strings.Contains(value, "\n")) {
			at.Reason = "the file '" + path + "' has several lines, or whitespace around the secret: remove that. " +
				"If it belongs to the secret, set " + base + " in quotes in the configuration file instead"
			l.addFault(at)
			return
		}
	}
	args := []string{value}
	if d := Lookup(name); d == nil || d.Flags&Sensitive == 0 || d.Flags&FileOnly != 0 { // a password may have spaces and quotes
		var err error
		if args, err = SplitArgs(value); err != nil {
			at.Reason = err.Error()
			l.addFault(at)
			return
		}
	}
	l.loadDirective(at, name, args, 0)
}

// isPassword reports whether a directive is a secret that another program has too, which may read the same file differently. Only
// nodes know a cluster-secret, which may have several lines, as from openssl rand -base64 64.
func isPassword(d *Directive) bool {
	return d.Flags&(Sensitive|FileOnly) == Sensitive && !strings.HasPrefix(d.Name, "cluster-secret")
}

func directiveName(variable string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(variable, EnvironmentPrefix), "_", "-"))
}
