package coordinator

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/search/aggregate"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/server/resp"
)

// searchCommand is a parsed FT.SEARCH.
type searchCommand struct {
	queryOptions
	offset, count       int
	noContent, sortKeys bool
}

func (s *Service) parseSearch(args [][]byte) (*searchCommand, error) {
	o, err := s.newQueryOptions(args)
	if err != nil {
		return nil, err
	}
	x := &searchCommand{queryOptions: o, count: 10}
	q := &x.query
	q.Ranked, q.LoadAll, q.Distances = true, true, true
	a := &arguments{rest: args[3:]}
	for at := a.rest; a.nextOption(); at = a.rest {
		if !x.parseShared(a) && !x.parseOption(a) {
			return nil, unknownArgument(at[0])
		}
	}
	if x.noContent {
		q.Loads, q.LoadAll, q.Distances = nil, false, false
	}
	if q.Limit = x.offset + x.count; x.count == 0 {
		q.Limit, x.offset = 0, 0
	}
	return x, a.err
}

// parseOption reads the current option, and reports whether FT.SEARCH has it.
func (x *searchCommand) parseOption(a *arguments) bool {
	q := &x.query
	switch a.option {
	case "NOCONTENT":
		x.noContent = true
	case "WITHSCORES":
		q.Scores = true
	case "WITHSORTKEYS":
		x.sortKeys = true
	case "WITHCOUNT", "WITHOUTCOUNT": // the count is always exact
	case "LIMIT":
		if x.offset, x.count = a.integer(0, math.MaxInt32), a.integer(0, math.MaxInt32); x.offset+x.count > MaxResults {
			a.fail("LIMIT exceeds maximum of %d", MaxResults)
		}
	case "SORTBY":
		q.SortBy = strings.TrimPrefix(string(a.next()), "@")
		q.Descending = !a.skip("ASC") && a.skip("DESC")
	case "RETURN":
		x.parseReturn(a)
	case "INFIELDS":
		q.InFields = stringsOf(a.counted(MaxReturn))
	case "INKEYS":
		q.InKeys, q.HasInKeys = stringsOf(a.counted(MaxParams)), true
	case "FILTER":
		r := replica.RangeFilter{Field: string(a.next())}
		r.Min, r.ExcludeMin = a.bound()
		r.Max, r.ExcludeMax = a.bound()
		q.Ranges = append(q.Ranges, r)
	case "GEOFILTER":
		q.Circles = append(q.Circles, a.circle())
	default:
		return false
	}
	if len(q.Ranges)+len(q.Circles) > MaxReturn {
		a.fail("a query can have at most %d filters", MaxReturn)
	}
	return true
}

func (x *searchCommand) parseReturn(a *arguments) {
	q := &x.query
	list := arguments{rest: a.counted(MaxReturn), option: a.option}
	q.Loads, q.LoadAll, q.Distances = nil, false, false
	x.noContent = x.noContent || len(list.rest) == 0
	for len(list.rest) > 0 {
		l := aggregate.Load{Identifier: string(list.next())}
		if l.Name = l.Identifier; list.skip("AS") {
			l.Name = string(list.next())
		}
		q.Loads = append(q.Loads, l)
	}
	if list.err != nil {
		a.fail("RETURN path AS name - must be accompanied with NAME")
	}
}

func stringsOf(args [][]byte) []string {
	list := make([]string, len(args))
	for i, arg := range args {
		list[i] = string(arg)
	}
	return list
}

func (a *arguments) number(text string, low, high float64) float64 {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || !(n >= low && n <= high) {
		a.fail("%.40q is not a number from %g to %g", text, low, high)
	}
	return n
}

// bound reads the end of a range, which is excluded if a parenthesis precedes it.
func (a *arguments) bound() (n float64, excluded bool) {
	text, excluded := strings.CutPrefix(string(a.next()), "(")
	return a.number(text, math.Inf(-1), math.Inf(1)), excluded
}

var metersPerUnit = map[string]float64{"m": 1, "km": 1000, "mi": 1609.34, "ft": 0.3048}

func (a *arguments) circle() (c replica.CircleFilter) {
	c.Field, c.Lon, c.Lat = string(a.next()), a.number(string(a.next()), -180, 180), a.number(string(a.next()), -90, 90)
	radius, unit := a.number(string(a.next()), 0, math.MaxFloat32), metersPerUnit[strings.ToLower(string(a.next()))]
	if unit == 0 {
		a.fail("the unit must be m, km, mi or ft")
	}
	c.Meters = radius * unit
	return c
}

// Search implements FT.SEARCH.
func (s *Service) Search(c Caller, args [][]byte, w *resp.Writer) error {
	x, err := s.parseSearch(args)
	if err != nil {
		return err
	}
	deadline := c.Arrived.Add(x.timeout)
	return s.retry(deadline, func() error {
		skipped := 0
		list, err := s.read(deadline, func(shards int) request {
			req, q := c.request(opQuery, "ft.search", args[1]), x.query
			if shards == 1 {
				q.Skip, skipped = x.offset, x.offset
			}
			req.Query = &q
			return req
		})
		if err != nil {
			return err
		}
		defer list.close()
		if len(list) == 0 {
			return errNoIndex
		}
		b := s.newBudget(c, deadline)
		defer b.Release()
		return x.reply(newMerger(list, &x.query), skipped, b, w)
	})
}

// reply writes the page of the results. The shards have left out the first skipped hits, unless it is a KNN query.
func (x *searchCommand) reply(m *merger, skipped int, b *budget.Budget, w *resp.Writer) error {
	next := func() (*replica.Hit, error) { return m.next(b.Deadline()) }
	if m.isKNN() {
		skipped = 0
		if !m.parts[0].ByDistance && x.count > 0 {
			var err error
			if next, err = x.sortNearest(next, b); err != nil {
				return err
			}
		}
	}
	rows := newRowBuffer(w)
	defer rows.Reset()
	total := m.total()
	for seen := skipped; seen < x.offset+x.count; seen++ {
		hit, err := next()
		if err != nil {
			return err
		}
		if hit == nil {
			if seen > skipped || skipped == 0 { // documents may have stopped matching
				total = seen
			}
			break
		}
		if seen >= x.offset {
			x.writeHit(rows, hit)
		}
	}
	if err := rows.EndReply(); err != nil {
		return err
	}
	rows.writeTo(w, total, x.elements())
	return nil
}

// sortNearest reads all hits of a KNN query, and returns them in the order of SORTBY.
func (x *searchCommand) sortNearest(next func() (*replica.Hit, error), b *budget.Budget) (func() (*replica.Hit, error), error) {
	const hitBytes = 256
	var hits []replica.Hit
	for {
		hit, err := next()
		if err == nil && hit != nil {
			err = b.Grow(hitBytes + len(hit.Key) + hit.Row.Bytes())
		}
		if err != nil {
			return nil, err
		}
		if hit == nil {
			break
		}
		hits = append(hits, *hit)
	}
	slices.SortStableFunc(hits, func(a, b replica.Hit) int { return replica.CompareSortKeys(a.SortKey, b.SortKey, x.query.Descending) })
	return func() (hit *replica.Hit, _ error) {
		if len(hits) > 0 {
			hit, hits = &hits[0], hits[1:]
		}
		return hit, nil
	}, nil
}

// elements returns the number of values that the reply has for each hit.
func (x *searchCommand) elements() int {
	n := 1
	for _, present := range []bool{x.query.Scores, x.sortKeys, !x.noContent} {
		if present {
			n++
		}
	}
	return n
}

func (x *searchCommand) writeHit(w *rowBuffer, hit *replica.Hit) {
	w.rows++
	label := func(name string) {
		if w.RESP3 {
			w.Simple(name)
		}
	}
	if w.RESP3 {
		w.Map(x.elements() + 1)
	}
	label("id")
	w.BulkString(hit.Key)
	if x.query.Scores {
		label("score")
		w.Double(hit.Score)
	}
	if x.sortKeys {
		label("sortkey")
		switch key := hit.SortKey; {
		case x.query.SortBy == "" || key.Kind == aggregate.Null:
			w.Null()
		case key.Kind == aggregate.Number:
			w.BulkString("#" + strconv.FormatFloat(key.Number, 'g', 17, 64))
		default:
			w.BulkString("$" + key.Text)
		}
	}
	if !x.noContent {
		label("extra_attributes")
		w.writeRow(hit.Row)
	}
	if w.RESP3 {
		w.Simple("values")
		w.Array(0)
	}
}
