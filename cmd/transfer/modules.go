package transfer

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/engine/value"
)

// Redis sends the commands of its JSON and Bloom modules to replicas as the client wrote them. The modules ignore some arguments, recognize some options by
// their first letters, and take missing sizes from the server's directives. Larder is stricter and has fixed defaults, so an import rewrites these
// commands to say exactly what the source has done.

// filterDefaults are the source's bf-* and cf-* directives, by name.
type filterDefaults map[string]string

// stockFilterDefaults are those of an unchanged Redis, and of Larder.
var stockFilterDefaults = filterDefaults{
	"bf-error-rate": "0.01", "bf-initial-size": "100", "bf-expansion-factor": "2",
	"cf-initial-size": "1024", "cf-bucket-size": "2", "cf-max-iterations": "20", "cf-expansion-factor": "1",
}

// readFilterDefaults asks a source for its directives. If it does not answer, the stock values apply: the import then fails as soon as a filter has no
// room for an item.
func readFilterDefaults(source *Dialer, address string) filterDefaults {
	c, err := source.dial(address)
	if err != nil {
		return nil
	}
	defer c.Close()
	r, err := c.ask("CONFIG", "GET", "?f-*")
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

// option appends an option with its value: the given one, or else the source's default, unless that is Larder's default too.
func (d filterDefaults) option(args [][]byte, word string, given []byte, directive string) [][]byte {
	if text := d[directive]; given == nil && text != "" && text != stockFilterDefaults[directive] {
		given = []byte(text)
	}
	if given == nil {
		return args
	}
	return append(args, []byte(word), given)
}

// cuckooShape appends the options of a cuckoo filter. given has those that the command names.
func (d filterDefaults) cuckooShape(args, given [][]byte) [][]byte {
	args = d.option(args, "BUCKETSIZE", operandOf(given, "BUCKETSIZE"), "cf-bucket-size")
	args = d.option(args, "MAXITERATIONS", operandOf(given, "MAXITERATIONS"), "cf-max-iterations")
	return d.option(args, "EXPANSION", operandOf(given, "EXPANSION"), "cf-expansion-factor")
}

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

// jsonArities are the numbers of arguments, with the name, after which the JSON module ignores the rest, or reads only an option without effect.
var jsonArities = map[string]int{
	"JSON.ARRTRIM": 5, "JSON.MERGE": 4, "JSON.NUMINCRBY": 4, "JSON.NUMMULTBY": 4, "JSON.NUMPOWBY": 4, "JSON.STRAPPEND": 4, "JSON.TOGGLE": 3,
}

// explicitModuleCommand rewrites a command of a module. It returns nil for one that has changed nothing. defaults is called only for filters.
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
		return defaults().cuckooShape(args[:3:3], args)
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

// explicitBloomReserve keeps the two options that Redis searches for among all arguments.
func explicitBloomReserve(args [][]byte, defaults filterDefaults) [][]byte {
	if len(args) < 4 {
		return args
	}
	if indexOfWord(args, "NONSCALING") >= 0 {
		return append(args[:4:4], []byte("NONSCALING"))
	}
	return defaults.option(args[:4:4], "EXPANSION", operandOf(args, "EXPANSION"), "bf-expansion-factor")
}

// insertOptions are the arguments of BF.INSERT or CF.INSERT.
type insertOptions struct {
	capacity, errorRate, expansion []byte
	noCreate, nonScaling           bool
	items                          [][]byte
}

// parseInsertOptions reads options by their first letters.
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

func explicitInsert(name string, key []byte, o insertOptions, defaults filterDefaults) [][]byte {
	args := [][]byte{[]byte(name), key}
	switch {
	case o.noCreate:
		args = append(args, []byte("NOCREATE"))
	case name == "BF.INSERT":
		args = defaults.option(args, "CAPACITY", o.capacity, "bf-initial-size")
		args = defaults.option(args, "ERROR", o.errorRate, "bf-error-rate")
		args = defaults.option(args, "EXPANSION", o.expansion, "bf-expansion-factor")
		if o.nonScaling || defaults["bf-expansion-factor"] == "0" {
			args = append(args, []byte("NONSCALING"))
		}
	default:
		args = defaults.cuckooShape(defaults.option(args, "CAPACITY", o.capacity, "cf-initial-size"), nil)
	}
	return append(append(args, []byte("ITEMS")), o.items...)
}

// validIncrements keeps the pairs of TOPK.INCRBY before the first invalid one: Redis has counted those.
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

// explicitDigestMerge keeps the two options that Redis searches for behind the keys.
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

// explicitJSONSet keeps the last FPHA, and drops a FORMAT that means JSON text.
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

// divergence returns the error in a command's reply, or in one of its elements, which shows that the server has not done what the source did.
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

// encodedDivergence is divergence for a reply in RESP2.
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
