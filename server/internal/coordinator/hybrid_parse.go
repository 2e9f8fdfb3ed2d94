package coordinator

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/replica"
)

// The defaults of FT.HYBRID, which are Redis's.
const (
	defaultHybridLimit = 10
	defaultNeighbors   = 10
	defaultWindow      = 20
	defaultRRFConstant = 60
	defaultAlpha       = 0.3
	defaultBeta        = 0.7
)

// hybridCommand is a parsed FT.HYBRID. Its queryOptions have the SEARCH clause.
type hybridCommand struct {
	queryOptions
	similar replica.Similarity
	vector  []byte // the argument of VSIM: a parameter, or the vector itself
	filter  string // of VSIM

	linear                bool // otherwise reciprocal rank fusion
	window                int  // hits of each clause that are combined
	constant, alpha, beta float64

	textAs, vectorAs, combinedAs string // from YIELD_SCORE_AS; "" if not given
	plan                         *aggregate.Plan
}

func (s *Service) parseHybrid(args [][]byte) (*hybridCommand, error) {
	o, err := s.newQueryOptions(args)
	if err != nil {
		return nil, err
	}
	x := &hybridCommand{queryOptions: o, filter: "*", window: defaultWindow, constant: defaultRRFConstant, alpha: defaultAlpha, beta: defaultBeta}
	x.query.Dialect = max(x.query.Dialect, 2)
	a := &arguments{rest: args[2:], option: "FT.HYBRID"}
	x.parseText(a)
	x.parseSimilarity(a)
	if a.skip("COMBINE") {
		x.parseCombine(a)
	}
	if a.err != nil {
		return nil, a.err
	}
	x.plan, err = aggregate.Parse(a.rest, func(rest [][]byte) (consumed int, err error) {
		a := &arguments{rest: rest}
		switch a.nextOption(); {
		case a.option == "COMBINE":
			x.parseCombine(a)
		case a.option == "WITHCURSOR":
			return 0, errors.New("FT.HYBRID does not support WITHCURSOR")
		case a.option != "NOSORT" && !x.parseShared(a):
			return 0, nil
		}
		return len(rest) - len(a.rest), a.err
	})
	if err != nil {
		return nil, err
	}
	x.plan.LimitByDefault(defaultHybridLimit)
	x.plan.Seed = s.host.Node.Random()
	x.similar.K, x.similar.Vector = min(x.similar.K, x.window), x.vector
	if name, isParam := strings.CutPrefix(string(x.vector), "$"); isParam {
		value, ok := x.query.Params[name]
		if !ok {
			//lint:ignore ST1005 Redis's text
			return nil, fmt.Errorf("No such parameter `%.40s`", name)
		}
		x.similar.Vector = value
	}
	return x, x.plan.Bind(x.query.Params)
}

// parseText reads "SEARCH query [SCORER name] [YIELD_SCORE_AS name]".
func (x *hybridCommand) parseText(a *arguments) {
	if !a.skip("SEARCH") {
		a.fail("SEARCH must follow the index")
	}
	x.query.Text = string(a.next())
	for {
		if a.skip("SCORER") {
			a.option = "SCORER"
			x.parseShared(a)
		} else if a.skip("YIELD_SCORE_AS") {
			x.textAs = string(a.next())
		} else {
			return
		}
	}
}

// parseSimilarity reads "VSIM @field $vector [KNN … | RANGE …] [FILTER …] [YIELD_SCORE_AS name]".
func (x *hybridCommand) parseSimilarity(a *arguments) {
	if a.option = "VSIM"; !a.skip("VSIM") {
		a.fail("VSIM must follow the SEARCH clause")
	}
	x.similar.Field, x.vector, x.similar.K = strings.TrimPrefix(string(a.next()), "@"), a.next(), defaultNeighbors
	if a.skip("KNN") {
		x.parseMethod(a, "KNN", "K")
	} else if a.skip("RANGE") {
		x.similar.K = 0
		x.parseMethod(a, "RANGE", "RADIUS")
	}
	for filtered := false; ; {
		switch a.option = "VSIM"; {
		case a.skip("SHARD_K_RATIO"):
			a.number(string(a.next()), 0, 1)
		case a.skip("YIELD_SCORE_AS"):
			x.vectorAs = string(a.next())
		case !filtered && a.skip("FILTER"): // a second one is a step of the pipeline
			filtered = true
			x.parseFilter(a)
		case x.parsePolicy(a):
		default:
			return
		}
	}
}

// options calls read for each option of a counted list, in upper case. read reports whether it knows the option.
func (a *arguments) options(name string, read func(list *arguments) bool) {
	a.option = name
	list := &arguments{rest: a.counted(MaxReturn)}
	for list.nextOption() {
		if !read(list) {
			a.fail("Unknown argument `%s`", list.option)
		}
	}
	if a.err == nil && list.err != nil {
		a.err, a.rest = list.err, nil
	}
}

// parseMethod reads the options of KNN or RANGE, of which one is required.
func (x *hybridCommand) parseMethod(a *arguments, method, required string) {
	s, found := &x.similar, false
	a.options(method, func(list *arguments) bool {
		found = found || list.option == required
		switch method + " " + list.option {
		case "KNN K":
			s.K = list.integer(1, query.MaxK)
		case "KNN EF_RUNTIME":
			s.EFRuntime = list.integer(1, math.MaxInt32)
		case "KNN SHARD_K_RATIO":
			list.number(string(list.next()), 0, 1)
		case "RANGE RADIUS":
			s.Radius = list.number(string(list.next()), 0, math.MaxFloat64)
		case "RANGE EPSILON":
			s.Epsilon = list.number(string(list.next()), 0, math.MaxFloat64)
		case "KNN YIELD_SCORE_AS", "RANGE YIELD_SCORE_AS":
			x.vectorAs = string(list.next())
		default:
			return false
		}
		return true
	})
	if !found {
		a.fail("Missing required argument %s", required)
	}
}

// parseFilter reads "query" or "count query [POLICY policy] [BATCH_SIZE n]".
func (x *hybridCommand) parseFilter(a *arguments) {
	x.filter = string(a.next())
	if n, err := strconv.Atoi(x.filter); err == nil && n%2 == 1 && n <= min(len(a.rest), 5) {
		x.filter = string(a.next())
	}
}

// parsePolicy reads an option of the VSIM clause's filter, and reports whether there was one.
func (x *hybridCommand) parsePolicy(a *arguments) bool {
	switch {
	case a.skip("POLICY"):
		if x.similar.Exact = a.skip("ADHOC") || a.skip("ADHOC_BF"); !x.similar.Exact && !a.skip("BATCHES") {
			a.fail("POLICY must be ADHOC or BATCHES")
		}
	case a.skip("BATCH_SIZE"):
		a.integer(1, math.MaxInt32)
	default:
		return false
	}
	return true
}

// parseCombine reads "RRF|LINEAR [count option…] [YIELD_SCORE_AS name]".
func (x *hybridCommand) parseCombine(a *arguments) {
	a.option = "COMBINE"
	if x.linear = a.skip("LINEAR"); !x.linear && !a.skip("RRF") {
		a.fail("the method must be RRF or LINEAR")
	}
	read := func(list *arguments) bool {
		const maxFactor = 1e30 // keeps the scores finite
		switch {
		case list.option == "WINDOW":
			x.window = list.integer(1, MaxResults)
		case list.option == "YIELD_SCORE_AS":
			x.combinedAs = string(list.next())
		case list.option == "CONSTANT" && !x.linear:
			x.constant = list.number(string(list.next()), 0, maxFactor)
		case list.option == "ALPHA" && x.linear:
			x.alpha = list.number(string(list.next()), -maxFactor, maxFactor)
		case list.option == "BETA" && x.linear:
			x.beta = list.number(string(list.next()), -maxFactor, maxFactor)
		default:
			return false
		}
		return true
	}
	if len(a.rest) > 0 {
		if _, err := strconv.Atoi(string(a.rest[0])); err == nil { // go-redis omits a count of 0
			a.options("COMBINE", read)
		}
	}
	if a.skip("YIELD_SCORE_AS") {
		x.combinedAs = string(a.next())
	}
}
