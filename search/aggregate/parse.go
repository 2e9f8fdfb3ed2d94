package aggregate

import (
	"bytes"
	"slices"
	"strings"
)

// Parse parses the arguments that follow the query string of FT.AGGREGATE. It copies the arguments that it keeps.
//
// At a word that starts no step, Parse calls option with the remaining arguments, and skips as many as option consumed.
// If that is 0, or option is nil, the word is an error.
func Parse(args [][]byte, option func(args [][]byte) (consumed int, err error)) (*Plan, error) {
	p := parser{args: args, plan: &Plan{}, known: map[string]bool{}, loaded: map[string]bool{}}
	for len(p.args) > 0 {
		var err error
		switch {
		case p.args.accept("LOAD"):
			err = p.parseLoad()
		case p.args.accept("GROUPBY"):
			err = p.parseGroupBy()
		case p.args.accept("SORTBY"):
			err = p.parseSortBy()
		case p.args.accept("LIMIT"):
			err = p.parseLimit()
		case p.args.accept("APPLY"):
			err = p.parseApply()
		case p.args.accept("FILTER"):
			err = p.parseFilter()
		case p.args.accept("WITHCOUNT"):
			p.plan.withCount = true
		case p.args.accept("WITHOUTCOUNT"):
			p.plan.withCount = false
		default:
			err = p.parseOption(option, len(args)-len(p.args))
		}
		if err != nil {
			return nil, err
		}
		if len(p.plan.steps) > MaxSteps {
			return nil, errorf("A pipeline may have at most %d steps", MaxSteps)
		}
	}
	p.plan.Inputs = slices.DeleteFunc(p.plan.Inputs, func(name string) bool { return p.loaded[name] })
	p.plan.arranged = p.lastArrange != nil
	return p.plan, nil
}

type parser struct {
	args arguments
	plan *Plan

	known           map[string]bool // the properties that the next step can read
	loaded          map[string]bool // the names in plan.Loads
	grouped         bool            // whether a GROUPBY has been parsed
	lastArrange     *arrangeStep    // the last SORTBY or LIMIT, unless a GROUPBY follows it
	expressionBytes int
}

// The errors for a property that an earlier GROUPBY has dropped. Redis has one for each kind of step.
const (
	noGroupProperty      = "No such property `%s`"
	noReducerProperty    = "Property `%s` not present in document or pipeline"
	noSortProperty       = "Property `%s` not loaded nor in schema"
	noExpressionProperty = "Property `%s` not loaded nor in pipeline"
)

// useProperty records that the current step reads a property. errFormat is the error if it cannot exist.
func (p *parser) useProperty(name, errFormat string) error {
	switch {
	case p.known[name]:
		return nil
	case p.grouped:
		return errorf(errFormat, name)
	case len(p.plan.Inputs) == MaxProperties:
		return errorf("A pipeline may read at most %d properties", MaxProperties)
	}
	p.known[name] = true
	p.plan.Inputs = append(p.plan.Inputs, name)
	return nil
}

// parseOption passes the remaining arguments to option. index is the number of arguments before them.
func (p *parser) parseOption(option func([][]byte) (int, error), index int) error {
	if option != nil {
		n, err := option(p.args)
		if err != nil {
			return err
		}
		if n > 0 {
			p.args = p.args[min(n, len(p.args)):]
			return nil
		}
	}
	// Redis counts the query string as position 0.
	return errorf("Unknown argument `%s` at position %d for <main>", string(p.args[0]), index+1)
}

// parseLoad parses "* | count identifier [AS name] ...".
func (p *parser) parseLoad() error {
	if p.grouped {
		return errorf("LOAD cannot be applied after projectors or reducers")
	}
	if p.args.accept("*") {
		p.plan.LoadAll = true
		return nil
	}
	list, err := p.args.list("LOAD")
	if err != nil {
		return err
	}
	for len(list) > 0 {
		identifier, _ := list.next("LOAD")
		identifier = strings.TrimPrefix(identifier, "@")
		name := identifier
		if list.accept("AS") {
			if name, err = list.next("AS"); err != nil {
				return errorf("LOAD path AS name - must be accompanied with NAME")
			}
			if strings.EqualFold(name, "AS") {
				return errorf("Alias for LOAD cannot be `AS`")
			}
		}
		if p.loaded[name] {
			continue
		}
		if len(p.plan.Loads) == MaxProperties {
			return errorf("A pipeline may load at most %d properties", MaxProperties)
		}
		p.loaded[name], p.known[name] = true, true
		p.plan.Loads = append(p.plan.Loads, Load{identifier, name})
	}
	return nil
}

// parseGroupBy parses "count @property ... [REDUCE ...] ...".
func (p *parser) parseGroupBy() error {
	list, err := p.args.list("GROUPBY")
	if err != nil {
		return err
	}
	outputs := map[string]bool{}
	addOutput := func(name string) error {
		if outputs[name] {
			return errorf("Property `%s` specified more than once", name)
		}
		if len(outputs) == MaxProperties {
			return errorf("GROUPBY may have at most %d properties and reducers", MaxProperties)
		}
		outputs[name] = true
		return nil
	}
	s := &groupStep{}
	for _, arg := range list {
		name, ok := strings.CutPrefix(string(arg), "@")
		if !ok {
			return errorf("Bad arguments for GROUPBY: Unknown property `%s`. Did you mean `@%s`?", name, name)
		}
		if err := p.useProperty(name, noGroupProperty); err != nil {
			return err
		}
		if err := addOutput(name); err != nil {
			return err
		}
		s.keys = append(s.keys, name)
	}
	for p.args.accept("REDUCE") {
		spec, err := p.parseReducer()
		if err != nil {
			return err
		}
		if err := addOutput(spec.alias); err != nil {
			return err
		}
		s.reducers = append(s.reducers, spec)
	}
	p.plan.steps = append(p.plan.steps, s)
	p.known, p.grouped, p.lastArrange = outputs, true, nil
	return nil
}

// parseSortBy parses "count @property [ASC | DESC] ... [MAX n]".
func (p *parser) parseSortBy() error {
	list, err := p.args.list("SORTBY")
	if err != nil {
		return err
	}
	var keys []sortKey
	for _, arg := range list {
		name, isProperty := strings.CutPrefix(string(arg), "@")
		descending := bytes.EqualFold(arg, []byte("DESC"))
		switch {
		case isProperty && len(keys) == MaxSortKeys:
			return errorf("Cannot sort by more than %d fields", MaxSortKeys)
		case isProperty:
			if err := p.useProperty(name, noSortProperty); err != nil {
				return err
			}
			keys = append(keys, sortKey{property: name})
		case len(keys) > 0 && (descending || bytes.EqualFold(arg, []byte("ASC"))):
			keys[len(keys)-1].descending = descending
		default:
			return errorf("MISSING ASC or DESC after sort field (%s)", name)
		}
	}
	count := 0
	if p.args.accept("MAX") {
		if count, err = p.args.count("MAX"); err != nil {
			return err
		}
	}
	if len(keys) == 0 && count == 0 {
		return nil
	}
	s := p.arrangeStepFor(keys)
	if len(keys) > 0 {
		s.keys = keys
	}
	if count > 0 {
		s.count = count
	}
	return nil
}

// parseLimit parses "offset count".
func (p *parser) parseLimit() error {
	if len(p.args) < 2 {
		return errorf("LIMIT requires two arguments")
	}
	offset, offsetErr := p.args.count("LIMIT")
	count, countErr := p.args.count("LIMIT")
	if offsetErr != nil || countErr != nil {
		return errorf("LIMIT needs two numeric arguments")
	}
	if count == 0 && offset != 0 {
		return errorf("The `offset` of the LIMIT must be 0 when `num` is 0")
	}
	s := p.arrangeStepFor(nil)
	s.offset, s.count, s.countOnly = offset, count, count == 0
	return nil
}

// arrangeStepFor returns the step that a LIMIT, or a SORTBY with the given keys, belongs to. A SORTBY starts a new step
// if the last one is sorted already, or comes before an APPLY that produces one of the keys.
func (p *parser) arrangeStepFor(keys []sortKey) *arrangeStep {
	if s := p.lastArrange; s != nil && (len(keys) == 0 || len(s.keys) == 0 && !p.appliesAfter(s, keys)) {
		return s
	}
	p.lastArrange = &arrangeStep{count: defaultSortCount}
	p.plan.steps = append(p.plan.steps, p.lastArrange)
	return p.lastArrange
}

// appliesAfter reports whether an APPLY after the given step produces one of the keys.
func (p *parser) appliesAfter(after step, keys []sortKey) bool {
	for _, s := range p.plan.steps[slices.Index(p.plan.steps, after):] {
		apply, ok := s.(*applyStep)
		if ok && slices.ContainsFunc(keys, func(k sortKey) bool { return k.property == apply.alias }) {
			return true
		}
	}
	return false
}

// parseApply parses "expression [AS name]".
func (p *parser) parseApply() error {
	e, alias, err := p.parseExpression()
	if err != nil {
		return err
	}
	if p.args.accept("AS") {
		if alias, err = p.args.next("AS"); err != nil {
			return errorf("AS needs argument")
		}
	}
	p.known[alias] = true
	p.plan.steps = append(p.plan.steps, &applyStep{e, alias})
	return nil
}

func (p *parser) parseFilter() error {
	e, _, err := p.parseExpression()
	if err != nil {
		return err
	}
	p.plan.steps = append(p.plan.steps, &filterStep{e})
	return nil
}

// parseExpression consumes an expression, and records the properties and parameters that it reads.
func (p *parser) parseExpression() (e expr, text string, err error) {
	if text, err = p.args.next("APPLY/FILTER"); err != nil {
		return nil, "", err
	}
	p.expressionBytes += len(text)
	if p.expressionBytes > MaxExpressionBytes {
		return nil, "", errorf("The expressions of a pipeline may have at most %d bytes in total", MaxExpressionBytes)
	}
	ep := exprParser{lexer: lexer{text: text}}
	if e, err = ep.parse(); err != nil {
		return nil, "", err
	}
	for _, name := range ep.properties {
		if err := p.useProperty(name, noExpressionProperty); err != nil {
			return nil, "", err
		}
	}
	p.plan.params = append(p.plan.params, ep.params...)
	return e, text, nil
}
