package config

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/larder-db/larder/internal/textfile"
)

// Options specifies the sources of a configuration.
type Options struct {
	// Version is the server's version, shown in the heading of error messages.
	Version string
	// Args are what redis-server would be given: [file] [-] [--directive value ...]. "-" reads standard input; it
	// may stand first or last.
	Args []string
	// Stdin is read if Args ask for it.
	Stdin io.Reader
	// Environ are environment variables, as name=value. Those that begin with EnvironmentPrefix set directives.
	Environ []string
	// Memory is the machine's memory in bytes, which percentages refer to. If it is 0, Load detects it.
	Memory int64
}

// Load reads the environment, the configuration file, standard input and the command line, in that order. Later
// settings override earlier ones. An invalid configuration yields a *LoadError.
func Load(o Options) (*Config, []Warning, error) {
	file, stdin, options := splitCommandLine(o.Args)
	var ceiling int64
	if o.Memory == 0 {
		// An unknown size is an error only if a percentage needs it.
		o.Memory, _ = MachineMemory(os.DirFS("/"))
		ceiling = writableMemory(os.DirFS("/"))
	}
	start, err := os.Getwd()
	if err != nil {
		return nil, nil, fmt.Errorf("cannot determine the working directory: %w", err)
	}
	l, err := newLoader(o.Memory, start)
	if err != nil {
		return nil, nil, err
	}
	l.loadEnvironment(o.Environ)
	inherited := l.inheritedValues()
	if file != "" {
		if file, err = filepath.Abs(file); err != nil {
			return nil, nil, fmt.Errorf("cannot determine the working directory: %w", err)
		}
		text, err := ReadText(file)
		if err != nil {
			return nil, nil, fmt.Errorf("can't open config file '%s': %w", file, err)
		}
		l.load("", text, 0)
	}
	if stdin {
		text, err := readBounded(o.Stdin)
		if err != nil {
			return nil, nil, fmt.Errorf("can't read the configuration from standard input: %w", err)
		}
		l.load(standardInput, text, 0)
	}
	l.load(commandLine, options, 0)
	l.checkUsers()
	l.checkExtraPorts()
	l.checkTLSAdminPort()
	l.checkOmittedDatabases()
	l.checkJWT()
	l.checkExampleSecrets()
	if o.Memory <= 0 && !l.seen["maxmemory"] {
		return nil, nil, fmt.Errorf("%w: set maxmemory", errUnknownMemory)
	}
	if len(l.faults) > 0 {
		return nil, nil, &LoadError{Version: o.Version, Faults: l.faults, Dropped: l.dropped}
	}
	l.resolveFilePaths()
	l.resolveAppendOnly()
	l.warnCombinations()
	l.values.stated = l.statedDirectives()
	c := &Config{file: file, startDir: start, inherited: inherited, overridden: l.overridingDirectives()}
	if at, isSet := l.setAt["dir"]; isSet {
		c.isDirFromFile = at.Source != commandLine && at.Source != environmentSource
	}
	c.memory.Store(o.Memory)
	c.mu.configured, c.mu.memoryWatch = map[*Directive]int64{}, memoryWatch{ceiling: ceiling, handled: o.Memory}
	c.values.Store(l.values)
	c.declared.Store(l.values)
	return c, l.warnings, nil
}

// splitCommandLine turns the arguments into a file, whether to read standard input, and configuration text, in
// redis-server 7.0's way. A word that begins with -- is a directive's name, unless the name before it still waits
// for its first value.
func splitCommandLine(args []string) (file string, stdin bool, options string) {
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		file, args = args[0], args[1:]
	}
	if len(args) > 0 && args[0] == "-" {
		stdin, args = true, args[1:]
	}
	if n := len(args); n > 0 && args[n-1] == "-" {
		stdin, args = true, args[:n-1]
	}
	var b strings.Builder
	nameNext := true
	for i, arg := range args {
		if !nameNext || !strings.HasPrefix(arg, "--") {
			// No word of an argument may start a new line of the text.
			b.WriteString(quoteAlways(arg) + " ")
			nameNext = true
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('\n')
		}
		// Several words in one argument, as in "--port 6380".
		b.WriteString(strings.ReplaceAll(arg[2:], "\n", " ") + " ")
		words, err := SplitArgs(arg)
		nameNext = err != nil || len(words) != 1
		if strings.EqualFold(arg, "--save") {
			last := i == len(args)-1
			if last || strings.HasPrefix(args[i+1], "--") {
				b.WriteString(`"" `)
				nameNext = true
			}
		}
	}
	return file, stdin, b.String()
}

// loader builds one configuration from several sources.
type loader struct {
	values        *Values
	seen          map[string]bool  // directives that were set, by name
	included      map[string]bool  // those of them that an included file set
	setAt         map[string]Fault // where each directive was last set, without a reason
	faults        []Fault
	dropped       int
	warnings      []Warning
	machineMemory int64
	startDir      string // working directory at startup
	files         int
	bytes         int
}

func newLoader(machineMemory int64, start string) (*loader, error) {
	l := &loader{
		values:        defaults.clone(),
		seen:          make(map[string]bool),
		included:      make(map[string]bool),
		setAt:         make(map[string]Fault),
		machineMemory: machineMemory,
		startDir:      start,
	}
	l.values.Dir, l.values.machineMemory = start, machineMemory
	if machineMemory > 0 {
		if err := Lookup("maxmemory").setDefault(l.values, machineMemory); err != nil {
			return nil, fmt.Errorf("default of maxmemory: %w", err)
		}
	}
	return l, nil
}

// readBounded reads and decodes up to maxLoadBytes of text. A nil reader yields "".
func readBounded(r io.Reader) (string, error) {
	if r == nil {
		return "", nil
	}
	b, err := io.ReadAll(io.LimitReader(r, maxLoadBytes+1))
	if err != nil {
		return "", underlyingError(err)
	}
	if len(b) > maxLoadBytes {
		return "", errTooLarge
	}
	if b, err = textfile.Decode(b); err != nil {
		return "", err
	}
	return string(b), checkLines(b)
}

// load parses a text line by line. It continues after faults, so that all are reported together.
func (l *loader) load(source, text string, depth int) {
	l.bytes += len(text)
	if l.bytes > maxLoadBytes {
		l.addFault(Fault{source, 1, "", errTooLarge.Error()})
		return
	}
	number := 0
	for raw := range strings.SplitSeq(text, "\n") {
		number++
		line := trimLine(raw)
		if line == "" || line[0] == '#' {
			continue
		}
		at := Fault{Source: source, Line: number, Text: line} // addFault removes secrets from the text
		if source == commandLine {
			at.Line = 0
		}
		args, err := SplitArgs(line)
		if err != nil {
			at.Reason = err.Error()
			l.addFault(at)
			continue
		}
		if len(args) == 0 {
			continue
		}
		if source != commandLine && !utf8.ValidString(line) {
			l.warn(at, strings.ToLower(args[0]), "the line is not valid UTF-8: its bytes are used unchanged")
		}
		l.loadDirective(at, strings.ToLower(args[0]), args[1:], depth)
	}
}

// loadDirective applies one parsed line, and records its fault or warning. depth is the nesting level of includes.
func (l *loader) loadDirective(at Fault, name string, args []string, depth int) {
	if reason, ok := rejectedDirectives[name]; ok {
		at.Reason = reason
		l.addFault(at)
		return
	}
	if name == "include" && len(args) == 1 {
		l.include(at, args[0], depth)
		return
	}
	if name == "loadmodule" && len(args) > 0 {
		l.loadModule(at, args[0], args[1:])
		return
	}
	if name == "maxmemory-policy" && len(args) == 1 {
		args = []string{l.nearestPolicy(at, args[0])}
	}
	d := Lookup(name)
	if name == "bf.bloom-fp-rate" && len(args) == 1 && l.refuseErrorRate(at, args[0]) {
		return
	}
	if reason := moduleSetting(name); d == nil && reason != "" {
		l.warn(at, name, "no effect: "+reason)
		return
	}
	if d == nil {
		at.Reason = errBadDirective.Error() + suggestion(name)
		l.addFault(at)
		return
	}
	err := d.load(l.values, input{args: args, repeated: l.seen[d.Name], machineMemory: l.machineMemory, resolvePath: l.resolvePath})
	l.seen[d.Name], l.setAt[d.Name] = true, at
	if depth > 0 {
		l.included[d.Name] = true
	}
	if ignored, ok := err.(warning); ok {
		l.warn(at, d.Name, string(ignored))
		return
	}
	if err != nil {
		at.Reason = err.Error()
		l.addFault(at)
		return
	}
	if n := len(l.values.Users); name == "user" && n > 0 {
		l.values.Users[n-1].At = at.location()
	}
	if d.Name == "databases" && args[0] != d.setting.get(l.values) {
		l.warn(at, d.Name, fmt.Sprintf("Larder has at most %d databases, so SELECT rejects indexes above %d", maxDatabases, maxDatabases-1))
	}
	if reason := d.inertWarning(l.values); reason != "" {
		l.warn(at, d.Name, reason)
	}
}

// nearestPolicy replaces the eviction policies by time of modification, which Larder lacks, with those by time of use.
func (l *loader) nearestPolicy(at Fault, policy string) string {
	scope, ok := strings.CutSuffix(strings.ToLower(policy), "-lrm")
	if !ok || scope != "allkeys" && scope != "volatile" {
		return policy
	}
	l.warn(at, "maxmemory-policy", "Larder does not record when a key was modified: it uses "+scope+"-lru")
	return scope + "-lru"
}

// include loads the files that match a pattern, in name order. A glob may match nothing, but a plain path must exist.
func (l *loader) include(at Fault, pattern string, depth int) {
	fail := func(format string, a ...any) {
		at.Reason = fmt.Sprintf(format, a...)
		l.addFault(at)
	}
	if l.files > maxFiles {
		return
	}
	if depth >= maxIncludeDepth {
		fail("included files are nested more than %d levels deep", maxIncludeDepth)
		l.files = maxFiles + 1 // one such fault is enough
		return
	}
	paths := []string{pattern}
	if strings.ContainsAny(pattern, "*?[") {
		var err error
		if paths, err = l.glob(pattern); err != nil {
			fail("can't read the pattern '%s': %v", pattern, err)
			return
		}
	}
	for _, path := range paths {
		if l.files++; l.files > maxFiles {
			fail("more than %d files are included", maxFiles)
			return
		}
		text, err := ReadText(l.resolvePath(path))
		if err != nil {
			fail("can't open config file '%s': %v", path, err)
			continue
		}
		l.load(path, text, depth+1)
	}
}

// addFault records a fault with its secrets redacted, or only counts it if there are already maxFaults.
func (l *loader) addFault(f Fault) {
	if len(l.faults) >= maxFaults {
		l.dropped++
		return
	}
	if f.Source != environmentSource { // there the text is the name of a variable
		f.Reason += invisibleSpaceHint(f.Text)
		f.Text = redact(f.Text)
	}
	if len(f.Text) > maxFaultText {
		f.Text = f.Text[:maxFaultText] + "..."
	}
	l.faults = append(l.faults, f)
}

func (l *loader) warn(at Fault, name, reason string) {
	if len(l.warnings) < maxWarnings {
		l.warnings = append(l.warnings, Warning{at.Source, at.Line, name, reason})
	}
}

// warnCombinations warns about settings that weaken durability, or that other settings make ineffective.
func (l *loader) warnCombinations() {
	v := l.values
	if v.AppendFsync != FsyncAlways {
		l.warn(l.setAt["appendfsync"], "appendfsync", "with "+v.AppendFsync.String()+", a power failure can lose acknowledged writes; remove the directive to sync each write before its reply")
	}
	if v.TLS.AuthClientsUser != TLSUserOff && v.TLS.AuthClients == TLSAuthNo {
		l.warn(l.setAt["tls-auth-clients-user"], "tls-auth-clients-user", "no effect with tls-auth-clients no, because clients are not asked for a certificate")
	}
	if reason := v.excessMemoryWarning(); reason != "" {
		l.warn(l.setAt["maxmemory"], "maxmemory", reason)
	}
	if v.Overflow && v.MaxDisk == 0 && v.MaxMemoryPolicy != NoEviction {
		l.warn(Fault{}, "maxmemory-policy", "evicts keys only when the disk is nearly full: with overflow yes, data that exceeds maxmemory stays on disk; set maxdisk, or overflow no, to evict earlier")
	}
}

// underlyingError strips the operation and the path from a file system error, like C's strerror.
func underlyingError(err error) error {
	if pathError, ok := errors.AsType[*os.PathError](err); ok {
		return pathError.Err
	}
	return err
}
