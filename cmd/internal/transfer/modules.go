package transfer

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// Redis replicates the commands of its JSON and Bloom modules as the client wrote them. The modules ignore some
// arguments, recognize some options by their first letters, and take missing sizes from the server's directives. Larder
// is stricter and has fixed defaults, so an import rewrites these commands to state exactly what the source did.

// filterDefaults are the source's bf-* and cf-* directives, by name.
type filterDefaults map[string]string

// stockFilterDefaults are the defaults of Redis, and the fixed values of Larder.
var stockFilterDefaults = filterDefaults{
	"bf-error-rate": "0.01", "bf-initial-size": "100", "bf-expansion-factor": "2",
	"cf-initial-size": "1024", "cf-bucket-size": "2", "cf-max-iterations": "20", "cf-expansion-factor": "1",
}

// readFilterDefaults returns the source's filter directives, or nil if they cannot be read. The stock values then
// apply, and the import fails if a filter turns out to be too small for an item.
func readFilterDefaults(source *Dialer, address string) filterDefaults {
	c, err := source.dial(address)
	if err != nil {
		return nil
	}
	defer c.Close()
	r, err := c.callStrings("CONFIG", "GET", "?f-*")
	if err != nil {
		return nil
	}
	found := filterDefaults{}
	for i := 0; i+1 < len(r.list); i += 2 {
		name, text := string(r.list[i].text), string(r.list[i+1].text)
		if n, err := strconv.ParseFloat(text, 64); err == nil && (n > 0 || strings.HasSuffix(name, "-factor")) { // a tiny error rate is printed as 0
			found[name] = strconv.FormatFloat(n, 'f', -1, 64)
		}
	}
	return found
}

// appendOption appends the option word with the value given, or with the source's default if given is nil. It omits the
// option if that default is unknown or equal to Larder's.
func (d filterDefaults) appendOption(args [][]byte, word string, given []byte, directive string) [][]byte {
	if text := d[directive]; given == nil && text != "" && text != stockFilterDefaults[directive] {
		given = []byte(text)
	}
	if given == nil {
		return args
	}
	return append(args, []byte(word), given)
}

// appendCuckooOptions appends the sizing options of a cuckoo filter, taking their values from the arguments in given or
// else from the source's defaults.
func (d filterDefaults) appendCuckooOptions(args, given [][]byte) [][]byte {
	args = d.appendOption(args, "BUCKETSIZE", operandOf(given, "BUCKETSIZE"), "cf-bucket-size")
	args = d.appendOption(args, "MAXITERATIONS", operandOf(given, "MAXITERATIONS"), "cf-max-iterations")
	return d.appendOption(args, "EXPANSION", operandOf(given, "EXPANSION"), "cf-expansion-factor")
}

// indexOfWord returns the index of the first argument that equals word, ignoring case, or -1.
func indexOfWord(args [][]byte, word string) int {
	return slices.IndexFunc(args, func(arg []byte) bool { return len(arg) == len(word) && bytes.EqualFold(arg, []byte(word)) })
}

// operandOf returns the argument after the first occurrence of a word, or nil.
func operandOf(args [][]byte, word string) []byte {
	if i := indexOfWord(args, word); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return nil
}

// hasLetter reports whether an argument has a letter at an index, in either case.
func hasLetter(arg []byte, i int, lower byte) bool { return i < len(arg) && arg[i]|' ' == lower }

// jsonArities holds the number of significant arguments of JSON commands, including the name. The JSON module ignores
// further arguments, or parses them as an option without effect.
var jsonArities = map[string]int{
	"JSON.ARRTRIM": 5, "JSON.MERGE": 4, "JSON.NUMINCRBY": 4, "JSON.NUMMULTBY": 4, "JSON.NUMPOWBY": 4, "JSON.STRAPPEND": 4, "JSON.TOGGLE": 3,
}

// explicitModuleCommand rewrites a module command so that it has the same effect in Larder as it had on the source. It
// returns nil if the command had no effect, and other commands unchanged. defaults is called only for filter commands.
func explicitModuleCommand(args [][]byte, defaults func() filterDefaults) [][]byte {
	if len(args) < 3 || len(args[0]) > len("JSON.NUMINCRBY") || bytes.IndexByte(args[0], '.') < 0 {
		return args
	}
	name := strings.ToUpper(string(args[0]))
	switch name {
	case "BF.RESERVE":
		return explicitBloomReserve(args, defaults())
	case "BF.ADD", "BF.MADD":
		return explicitInsert("BF.INSERT", args[1], insertOptions{items: args[2:]}, defaults())
	case "CF.ADD", "CF.ADDNX":
		return explicitInsert(strings.Replace(name, "ADD", "INSERT", 1), args[1], insertOptions{items: args[2:]}, defaults())
	case "BF.INSERT", "CF.INSERT", "CF.INSERTNX":
		if o, ok := parseInsertOptions(args[2:], name == "BF.INSERT"); ok {
			return explicitInsert(name, args[1], o, defaults())
		}
	case "CF.RESERVE":
		return defaults().appendCuckooOptions(args[:3:3], args)
	case "TOPK.INCRBY":
		return validIncrements(args)
	case "TDIGEST.MERGE":
		return explicitDigestMerge(args)
	case "JSON.SET":
		return explicitJSONSet(args)
	case "JSON.ARRPOP":
		if len(args) > 3 && indexOfWord(args[2:3], "FORMAT") == 0 {
			return append(args[:2:2], args[4:]...)
		}
	}
	if n := jsonArities[name]; n > 0 {
		return args[:min(n, len(args))]
	}
	return args
}

// explicitBloomReserve rewrites BF.RESERVE. It keeps only NONSCALING or EXPANSION, which Redis searches for among all
// arguments.
func explicitBloomReserve(args [][]byte, defaults filterDefaults) [][]byte {
	if len(args) < 4 {
		return args
	}
	if indexOfWord(args, "NONSCALING") >= 0 {
		return append(args[:4:4], []byte("NONSCALING"))
	}
	return defaults.appendOption(args[:4:4], "EXPANSION", operandOf(args, "EXPANSION"), "bf-expansion-factor")
}

// insertOptions are the arguments of BF.INSERT or CF.INSERT.
type insertOptions struct {
	capacity, errorRate, expansion []byte
	noCreate, nonScaling           bool
	items                          [][]byte
}

// parseInsertOptions parses the options of BF.INSERT (if bloom is set) or CF.INSERT by their first letters, as Redis
// does. ok is false if an option is unknown or there are no items.
func parseInsertOptions(args [][]byte, bloom bool) (o insertOptions, ok bool) {
	for ; len(args) > 1; args = args[1:] {
		operand := &o.expansion
		switch word := args[0]; {
		case hasLetter(word, 0, 'i'):
			o.items = args[1:]
			return o, true
		case hasLetter(word, 0, 'n'):
			if !bloom || hasLetter(word, 2, 'c') {
				o.noCreate = true
			} else {
				o.nonScaling = true
			}
			continue
		case hasLetter(word, 0, 'c'):
			operand = &o.capacity
		case !bloom || !hasLetter(word, 0, 'e'):
			return o, false
		case hasLetter(word, 1, 'r'):
			operand = &o.errorRate
		}
		args = args[1:]
		*operand = args[0]
	}
	return o, false
}

// explicitInsert builds a BF.INSERT, CF.INSERT or CF.INSERTNX command that includes the source's non-stock defaults.
func explicitInsert(name string, key []byte, o insertOptions, defaults filterDefaults) [][]byte {
	args := [][]byte{[]byte(name), key}
	switch {
	case o.noCreate:
		args = append(args, []byte("NOCREATE"))
	case name == "BF.INSERT":
		args = defaults.appendOption(args, "CAPACITY", o.capacity, "bf-initial-size")
		args = defaults.appendOption(args, "ERROR", o.errorRate, "bf-error-rate")
		args = defaults.appendOption(args, "EXPANSION", o.expansion, "bf-expansion-factor")
		if o.nonScaling || defaults["bf-expansion-factor"] == "0" {
			args = append(args, []byte("NONSCALING"))
		}
	default:
		args = defaults.appendCuckooOptions(defaults.appendOption(args, "CAPACITY", o.capacity, "cf-initial-size"), nil)
	}
	return append(append(args, []byte("ITEMS")), o.items...)
}

// validIncrements truncates TOPK.INCRBY before its first invalid pair, because Redis has applied the earlier pairs. It
// returns nil if no pair remains.
func validIncrements(args [][]byte) [][]byte {
	const maxIncrement = 100_000
	for i := 3; i < len(args); i += 2 {
		if n, ok := value.ParseInt(args[i]); ok && n >= 0 && n <= maxIncrement {
			continue
		}
		if i == 3 {
			return nil
		}
		return args[:i-1]
	}
	return args
}

// explicitDigestMerge rewrites TDIGEST.MERGE. It keeps only COMPRESSION and OVERRIDE, which Redis searches for after
// the keys.
func explicitDigestMerge(args [][]byte) [][]byte {
	n, ok := value.ParseInt(args[2])
	if !ok || n < 0 || n > int64(len(args)-3) {
		return args
	}
	args, options := slices.Clip(args[:3+n]), args[3+n:]
	if compression := operandOf(options, "COMPRESSION"); compression != nil {
		args = append(args, []byte("COMPRESSION"), compression)
	}
	if indexOfWord(options, "OVERRIDE") >= 0 {
		args = append(args, []byte("OVERRIDE"))
	}
	return args
}

// explicitJSONSet rewrites JSON.SET. It keeps only the last FPHA option, and drops a FORMAT option that means JSON
// text.
func explicitJSONSet(args [][]byte) [][]byte {
	if len(args) < 6 {
		return args
	}
	kept := args[:4:4]
	var precision [][]byte
	for options := args[4:]; len(options) > 0; options = options[1:] {
		switch {
		case len(options) > 1 && indexOfWord(options[:1], "FPHA") == 0:
			precision, options = options[:2], options[1:]
		case len(options) > 1 && indexOfWord(options[:1], "FORMAT") == 0 && indexOfWord(options[1:2], "BSON") < 0:
			options = options[1:]
		default:
			kept = append(kept, options[0])
		}
	}
	return append(kept, precision...)
}

// sourceHadError reports whether Redis sends a command to its replicas even though it has replied with this error.
func sourceHadError(refused ServerError) bool {
	switch refused {
	case noSuchKey, "ERR non scaling filter is full", "CMS: INCRBY overflow", "CMS: INCRBY underflow":
		return true
	}
	return false
}

// divergence returns the first error in a reply or its elements that shows that the target did not do what the source
// did, or "" if there is none.
func (r *reply) divergence() ServerError {
	if r.refused != "" && !sourceHadError(r.refused) {
		return r.refused
	}
	for i := range r.list {
		if refused := r.list[i].divergence(); refused != "" {
			return refused
		}
	}
	return ""
}

// encodedDivergence is divergence for a RESP2-encoded reply.
func encodedDivergence(encoded []byte) ServerError {
	for len(encoded) > 0 {
		line, rest, _ := bytes.Cut(encoded, []byte("\r\n"))
		if text, ok := bytes.CutPrefix(line, []byte("-")); ok && !sourceHadError(ServerError(text)) {
			return ServerError(text)
		}
		if text, ok := bytes.CutPrefix(line, []byte("$")); ok {
			if n, err := strconv.Atoi(string(text)); err == nil && n >= 0 {
				rest = rest[min(n+2, len(rest)):]
			}
		}
		encoded = rest
	}
	return ""
}
