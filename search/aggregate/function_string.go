package aggregate

import (
	"math"
	"strings"
)

// As in Redis, the string functions work on bytes, except for upper and lower. They copy the parts of a
// string that they return, so that a small value never keeps a large one in memory.

// nullText is the text of null in format and to_str.
const nullText = "(null)"

// caseFunction returns upper or lower. The result for a value that is not a string is null.
func caseFunction(convert func(string) string) function {
	return function{1, 1, 0, func(e *evaluator, args []Value) (Value, error) {
		if args[0].Kind != String {
			return Value{}, nil
		}
		if err := e.reserve(len(args[0].Text)); err != nil {
			return Value{}, err
		}
		converted := convert(args[0].Text)
		return StringValue(converted), e.reserve(max(len(converted)-len(args[0].Text), 0))
	}}
}

func callStrlen(_ *evaluator, args []Value) (Value, error) {
	return NumberValue(float64(len(args[0].Text))), nil
}

func callStartsWith(_ *evaluator, args []Value) (Value, error) {
	return boolValue(strings.HasPrefix(args[0].Text, args[1].Text)), nil
}

// callContains counts the occurrences of the second string in the first, including overlapping ones.
func callContains(e *evaluator, args []Value) (Value, error) {
	s, part := args[0].Text, args[1].Text
	if part == "" {
		return NumberValue(float64(len(s) + 1)), nil
	}
	for count := 0; ; count++ {
		i := strings.Index(s, part)
		if i < 0 {
			return NumberValue(float64(count)), nil
		}
		if err := e.run.tick(i + len(part)); err != nil {
			return Value{}, err
		}
		s = s[i+1:]
	}
}

// callSubstr implements substr(s, offset, count). A negative offset counts from the end. A negative count is the number
// of bytes to omit at the end.
func callSubstr(e *evaluator, args []Value) (Value, error) {
	s := args[0].Text
	for _, argIndex := range [...]int{1, 2} {
		f, ok := args[argIndex].toNumber()
		if !ok || math.IsNaN(f) {
			return Value{}, errArgumentType("substr", argIndex, "number")
		}
		position := int(max(-float64(len(s)), min(f, float64(len(s)))))
		if position < 0 {
			position += len(s)
		}
		if argIndex == 1 {
			s = s[position:]
		} else {
			s = s[:position]
		}
	}
	if err := e.reserve(len(s)); err != nil {
		return Value{}, err
	}
	return StringValue(strings.Clone(s)), nil
}

// callFormat implements format(template, ...). The template may contain %s and %%.
func callFormat(e *evaluator, args []Value) (Value, error) {
	template, args := args[0].Text, args[1:]
	var out strings.Builder
	for template != "" {
		var part string
		switch {
		case template[0] != '%':
			part, _, _ = strings.Cut(template, "%")
			template = template[len(part):]
		case len(template) == 1:
			return Value{}, errorf("Bad format string!")
		case template[1] == '%':
			part, template = "%", template[2:]
		case len(args) == 0:
			return Value{}, errorf("Not enough arguments for format")
		case template[1] == 's':
			part, template, args = toText(args[0]), template[2:], args[1:]
		default:
			return Value{}, errorf("Unknown format specifier passed")
		}
		if err := e.reserve(len(part)); err != nil {
			return Value{}, err
		}
		out.WriteString(part)
	}
	return StringValue(out.String()), nil
}

func toText(v Value) string {
	if v.Kind == Null {
		return nullText
	}
	return v.String()
}

func callToStr(_ *evaluator, args []Value) (Value, error) {
	return StringValue(toText(args[0])), nil
}

func callToNumber(_ *evaluator, args []Value) (Value, error) {
	f, ok := args[0].toNumber()
	if !ok {
		return Value{}, errorf("to_number: cannot convert string '%s'", toText(args[0]))
	}
	return NumberValue(f), nil
}

// callSplit implements split(s, separators = ",", strip = " "). It splits at each byte of separators, removes the bytes
// of strip from both ends of the parts, and drops empty parts.
func callSplit(e *evaluator, args []Value) (Value, error) {
	var isContent, isStripped [256]bool
	for c := range isContent {
		isContent[c] = true
	}
	separators, strip := ",", " "
	if len(args) > 1 {
		separators = args[1].Text
	}
	if len(args) > 2 {
		strip = args[2].Text
	}
	for i := range len(separators) {
		isContent[separators[i]] = false
	}
	for i := range len(strip) {
		isStripped[strip[i]] = true
	}

	var items []Value
	for s := args[0].Text; s != ""; {
		part := s[:countLeading(s, func(c byte) bool { return isContent[c] })]
		s = s[min(len(part)+1, len(s)):]
		part = part[countLeading(part, func(c byte) bool { return isStripped[c] }):]
		if part == "" {
			continue
		}
		for isStripped[part[len(part)-1]] {
			part = part[:len(part)-1]
		}
		if err := e.reserve(valueBytes + len(part)); err != nil {
			return Value{}, err
		}
		items = append(items, StringValue(strings.Clone(part)))
	}
	return arrayValue(items), nil
}
