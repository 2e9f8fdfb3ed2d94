package workloads

import (
	"crypto/sha1"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

type pieceKind uint8

const (
	literalPiece pieceKind = iota
	idPiece
	randomPiece
	sequencePiece
	textPiece
	timePiece
)

// piece is a part of an argument.
type piece struct {
	kind    pieceKind
	number  int // the N of the placeholder
	literal string
}

type (
	argument []piece
	command  []argument
	step     []command
)

var placeholderPattern = regexp.MustCompile(`\{([a-z]+)(?::(\d+))?\}`)

// parse parses a step of the workload. It panics on an unknown placeholder, because steps are constants.
func (w Workload) parse(text string) (s step) {
	for line := range strings.SplitSeq(text, ";") {
		var c command
		for word := range strings.FieldsSeq(line) {
			c = append(c, w.parseArgument(word))
		}
		s = append(s, c)
	}
	return s
}

func (w Workload) parseArgument(word string) (a argument) {
	for word != "" {
		match := placeholderPattern.FindStringSubmatch(word)
		if match == nil {
			return append(a, piece{literal: word})
		}
		prefix, rest, _ := strings.Cut(word, match[0])
		if prefix != "" {
			a = append(a, piece{literal: prefix})
		}
		number, _ := strconv.Atoi(match[2]) // 0 if there is none
		a, word = append(a, w.placeholder(match[1], number)), rest
	}
	return a
}

func (w Workload) placeholder(name string, number int) piece {
	switch name {
	case "id":
		return piece{kind: idPiece}
	case "other":
		return piece{kind: randomPiece, number: w.Size}
	case "rand":
		return piece{kind: randomPiece, number: number}
	case "seq":
		return piece{kind: sequencePiece}
	case "size":
		return piece{literal: strconv.Itoa(w.Size)}
	case "text":
		return piece{kind: textPiece, number: number}
	case "now", "ago":
		return piece{kind: timePiece, number: number}
	case "script":
		return piece{literal: fmt.Sprintf("%x", sha1.Sum([]byte(w.Script)))}
	}
	panic(fmt.Sprintf("workload %q: unknown placeholder {%s}", w.Name, name))
}

// letters returns the text from which {text:N} copies, which is much faster than drawing each letter.
var letters = sync.OnceValue(func() []byte {
	random := rand.New(rand.NewPCG(0, 0))
	text := make([]byte, 4<<20)
	for i := range text {
		text[i] = 'a' + byte(random.IntN(26))
	}
	return text
})

// stepValues are the values of the placeholders that are constant within a step.
type stepValues struct {
	id, sequence int
	nowMillis    int64
}

// encoder encodes steps as RESP. It allocates only while its buffers grow.
type encoder struct {
	random   *rand.Rand
	out      []byte
	argument []byte
}

func (e *encoder) appendStep(s step, values stepValues) {
	for _, c := range s {
		e.appendHeader('*', len(c))
		for _, a := range c {
			e.argument = e.argument[:0]
			for _, p := range a {
				e.argument = e.appendPiece(e.argument, p, values)
			}
			e.appendHeader('$', len(e.argument))
			e.out = append(append(e.out, e.argument...), "\r\n"...)
		}
	}
}

func (e *encoder) appendHeader(kind byte, length int) {
	e.out = strconv.AppendInt(append(e.out, kind), int64(length), 10)
	e.out = append(e.out, "\r\n"...)
}

func (e *encoder) appendPiece(dst []byte, p piece, values stepValues) []byte {
	var n int64
	switch p.kind {
	case literalPiece:
		return append(dst, p.literal...)
	case textPiece:
		text := letters()
		start := e.random.IntN(len(text) - p.number)
		return append(dst, text[start:start+p.number]...)
	case idPiece:
		n = int64(values.id)
	case randomPiece:
		n = int64(e.random.IntN(p.number))
	case sequencePiece:
		n = int64(values.sequence)
	case timePiece:
		n = values.nowMillis - int64(p.number)
	}
	return strconv.AppendInt(dst, n, 10)
}
