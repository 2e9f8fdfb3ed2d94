package coordinator

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/replica"
)

// Limits on the arguments of a query.
const (
	MaxResults = 1_000_000 // the offset and the count of FT.SEARCH's LIMIT together
	MaxReturn  = 1024      // arguments of RETURN and INFIELDS, and the number of FILTER and GEOFILTER options
	MaxParams  = 65536     // arguments of PARAMS and INKEYS
	// MaxArgumentBytes is the size of all arguments.
	MaxArgumentBytes = 16 << 20
	// MinPrefixBytes is the length below which a prefix matches nothing.
	MinPrefixBytes = query.MinAffixBytes
)

// arguments reads the options of a command. After the first error, it returns zeros.
type arguments struct {
	rest   [][]byte
	option string // that is being read, in upper case
	err    error
}

func (a *arguments) fail(format string, args ...any) {
	if a.err == nil {
		a.err, a.rest = fmt.Errorf("Bad arguments for %s: "+format, append([]any{a.option}, args...)...), nil
	}
}

// nextOption advances to the next option, and reports whether there is one.
func (a *arguments) nextOption() bool {
	if len(a.rest) == 0 {
		return false
	}
	const maxOptionBytes = 40
	a.option, a.rest = strings.ToUpper(string(a.rest[0][:min(len(a.rest[0]), maxOptionBytes)])), a.rest[1:]
	return true
}

func (a *arguments) next() []byte {
	if len(a.rest) == 0 {
		a.fail("Expected an argument, but none provided")
		return nil
	}
	arg := a.rest[0]
	a.rest = a.rest[1:]
	return arg
}

// skip consumes the next argument if it is word, and reports whether it did.
func (a *arguments) skip(word string) bool {
	found := len(a.rest) > 0 && strings.EqualFold(string(a.rest[0]), word)
	if found {
		a.rest = a.rest[1:]
	}
	return found
}

func (a *arguments) integer(low, high int64) int {
	n, err := strconv.ParseInt(string(a.next()), 10, 64)
	if err != nil || n < low || n > high {
		a.fail("expected an integer from %d to %d", low, high)
		return 0
	}
	return int(n)
}

// counted returns the arguments that follow their count.
func (a *arguments) counted(limit int64) [][]byte {
	n := a.integer(0, limit)
	if n > len(a.rest) {
		a.fail("Expected an argument, but none provided")
		return nil
	}
	list := a.rest[:n]
	a.rest = a.rest[n:]
	return list
}

func unknownArgument(arg []byte) error {
	//lint:ignore ST1005 Redis's text
	return fmt.Errorf("Unknown argument `%.40s`", arg)
}

func argumentBytes(args [][]byte) (n int) {
	for _, arg := range args {
		n += len(arg)
	}
	return n
}

// queryOptions are the options of both FT.SEARCH and FT.AGGREGATE.
type queryOptions struct {
	query   replica.Query
	timeout time.Duration
}

// newQueryOptions returns the defaults for a command whose third argument is the query.
func (s *Service) newQueryOptions(args [][]byte) (queryOptions, error) {
	if argumentBytes(args) > MaxArgumentBytes {
		return queryOptions{}, fmt.Errorf("the arguments of the query are larger than %d MB", MaxArgumentBytes>>20)
	}
	return queryOptions{replica.Query{Text: string(args[2]), Dialect: s.host.Config.Load().SearchDialect, Slop: -1, Limit: -1}, s.timeout()}, nil
}

// parseShared reads the current option if both commands have it, and reports whether they do.
func (o *queryOptions) parseShared(a *arguments) bool {
	q := &o.query
	switch a.option {
	case "VERBATIM":
		q.Verbatim = true
	case "NOSTOPWORDS":
		q.NoStopWords = true
	case "INORDER":
		q.InOrder = true
	case "SLOP":
		q.Slop = a.integer(-1, 1<<31-1)
	case "LANGUAGE":
		q.Language = string(a.next())
	case "DIALECT":
		q.Dialect = a.integer(1, 4)
	case "TIMEOUT":
		o.timeout = limitTimeout(time.Duration(a.integer(0, 1<<40)) * time.Millisecond)
	case "SCORER":
		name, ok := a.next(), false
		if q.Scorer, ok = index.ParseScorer(string(name)); !ok {
			a.fail("the scorer %.40s is not supported", name)
		}
	case "FORMAT":
		if !a.skip("STRING") {
			a.fail("only STRING is supported")
		}
	case "PARAMS":
		o.parseParams(a)
	case "HIGHLIGHT", "SUMMARIZE", "EXPLAINSCORE", "EXPANDER", "PAYLOAD", "WITHPAYLOADS":
		a.err, a.rest = errors.New(a.option+" is not supported"), nil
	default:
		return false
	}
	return true
}

func (o *queryOptions) parseParams(a *arguments) {
	list := a.counted(MaxParams)
	if len(list)%2 != 0 {
		a.fail("Parameters must be specified in PARAM VALUE pairs")
		return
	}
	if o.query.Params == nil {
		o.query.Params = make(map[string][]byte, len(list)/2)
	}
	for ; len(list) > 0; list = list[2:] {
		if _, dup := o.query.Params[string(list[0])]; dup {
			a.fail("Duplicate parameter `%.40s`", list[0])
		}
		o.query.Params[string(list[0])] = list[1]
	}
}
