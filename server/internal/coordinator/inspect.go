package coordinator

import (
	"slices"
	"strings"

	"github.com/larder-db/larder/search/replica"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/server/resp"
)

// TagValues implements FT.TAGVALS. It lists only the tags of documents that the user may read.
func (s *Service) TagValues(c Caller, args [][]byte, w *resp.Writer) error {
	if len(args[2]) == 0 {
		return replyError(replica.ErrNoField.Error())
	}
	req := c.request(opQuery, "ft.tagvals", args[1])
	req.Query = &replica.Query{Text: "*", Dialect: 2, Slop: -1, TagsOf: string(args[2])}
	deadline := c.Arrived.Add(s.timeout())
	return s.retry(deadline, func() error {
		list, err := s.read(deadline, func(int) request { return req })
		if err != nil {
			return err
		} else if len(list) == 0 {
			return errNoIndex
		}
		defer list.close()
		b := s.newBudget(c, deadline)
		defer b.Release()
		var tags []string
		for _, p := range list {
			const stringBytes = 32
			size := stringBytes * len(p.Names)
			for i := 0; i < len(p.Names) && p.rest == nil; i++ { // a local shard accounts for its own tags
				size += len(p.Names[i])
			}
			if err := b.Grow(size); err != nil {
				return err
			}
			tags = append(tags, p.Names...)
		}
		slices.Sort(tags)
		tags = slices.Compact(tags)
		w.Set(len(tags))
		for _, tag := range tags {
			w.BulkString(tag)
		}
		return nil
	})
}

// Explain implements FT.EXPLAIN.
func (s *Service) Explain(c Caller, args [][]byte, w *resp.Writer) error {
	return s.explain(c, "ft.explain", args, func(lines []string) { w.BulkString(strings.Join(lines, "\n")) })
}

// ExplainLines implements FT.EXPLAINCLI.
func (s *Service) ExplainLines(c Caller, args [][]byte, w *resp.Writer) error {
	return s.explain(c, "ft.explaincli", args, func(lines []string) {
		w.Array(len(lines))
		for _, line := range lines {
			w.BulkString(line)
		}
	})
}

// explain calls write with the lines that describe a query. As in Redis, the last one is empty.
func (s *Service) explain(c Caller, command string, args [][]byte, write func(lines []string)) error {
	x, err := s.parseSearch(args)
	if err != nil {
		return err
	}
	list, err := s.inspect(c, c.request(opDefinition, command, args[1]))
	if err != nil {
		return err
	} else if len(list) == 0 {
		return errNoIndex
	}
	def, err := schema.Decode([]byte(list[0].Info.Spec))
	if err != nil {
		return err
	}
	b := s.newBudget(c, c.Arrived.Add(x.timeout))
	defer b.Release()
	lines, err := replica.Explain(&x.query, def, b)
	if err == nil {
		write(append(lines, ""))
	}
	return err
}
