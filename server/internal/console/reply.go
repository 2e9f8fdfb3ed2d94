package console

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/larder-db/larder/internal/replyio"
)

// replies reads RESP3, and writes what it reads as JSON to out:
//
//	null, 1, true, [...]     as they are; an integer that JavaScript cannot hold is {"int": "9007199254740993"}
//	"text"                   a string; {"b64": "..."} if it is no UTF-8
//	{"status": "OK"}         a simple string; {"b64": "..."} if it is not UTF-8
//	{"error": "ERR ..."}     an error
//	{"double": "1.5"}        a floating-point number, in the server's digits
//	{"verbatim": "text"}     a text that is to be shown as it is, such as INFO's
//	{"map": [[k, v], ...]}   a map, in the server's order
//	{"set": [...]}           a set
type replies struct {
	in  *bufio.Reader
	out []byte

	limit int  // maximum length of out for the current reply
	over  bool // the reply exceeds limit, so the rest is discarded
}

// Limits of a reply.
const (
	maxDepth     = 512
	maxLineBytes = 64 << 10
)

// maxSafeInteger is the largest magnitude of an integer that JavaScript represents exactly.
const maxSafeInteger = 1 << 53

var errReply = replyio.ErrMalformed

// next converts one reply to at most limit bytes of JSON. An error reply is returned as fault and not written. Push
// messages and attributes are skipped.
func (r *replies) next(limit int) (fault string, err error) {
	from := len(r.out)
	r.limit, r.over = from+limit, false
	for {
		kind, text, err := r.line()
		switch {
		case err != nil:
			return "", err
		case kind == '-':
			return strings.ToValidUTF8(text, "\uFFFD"), nil
		case kind == '!':
			b, err := r.bulk(text)
			return strings.ToValidUTF8(string(b), "\uFFFD"), err
		}
		if err := r.value(kind, text, 0); err != nil {
			return "", err
		}
		if kind != '>' && kind != '|' {
			break
		}
		r.out, r.over = r.out[:from], false
	}
	if r.over {
		r.out = r.out[:from]
		return "CONSOLE the reply is too long: more than " + strconv.Itoa(limit) + " bytes", nil
	}
	return "", nil
}

// line reads a line, and returns its type byte and the rest.
func (r *replies) line() (kind byte, text string, err error) {
	kind, b, err := replyio.ReadHeader(r.in, maxLineBytes)
	if errors.Is(err, bufio.ErrBufferFull) {
		err = errReply
	}
	return kind, string(b), err
}

// bulk reads the body of a bulk string, or discards it if it exceeds the limit.
func (r *replies) bulk(length string) ([]byte, error) {
	n, err := strconv.Atoi(length)
	if err != nil || n < 0 {
		return nil, errReply
	}
	if r.over = r.over || len(r.out)+n > r.limit; r.over {
		_, err = r.in.Discard(n + 2)
		return nil, err
	}
	return replyio.ReadBulk(r.in, n)
}

// put appends to the output, unless that would exceed the limit.
func (r *replies) put(text ...string) {
	for _, t := range text {
		if r.over = r.over || len(r.out)+len(t) > r.limit; r.over {
			return
		}
		r.out = append(r.out, t...)
	}
}

// quoted returns text as a JSON string.
func quoted(text string) string {
	b, _ := json.Marshal(text) // cannot fail for a string
	return string(b)
}

// text writes a string.
func (r *replies) text(b []byte) {
	switch {
	case r.over:
	case utf8.Valid(b):
		r.put(quoted(string(b)))
	default:
		r.put(`{"b64":"`, base64.StdEncoding.EncodeToString(b), `"}`)
	}
}

// value converts a reply whose first line has been read.
func (r *replies) value(kind byte, text string, depth int) error {
	if depth > maxDepth {
		return errReply
	}
	switch kind {
	case '_':
		r.put("null")
	case '+':
		r.status(text)
	case '-':
		r.put(`{"error":`, quoted(text), "}")
	case ':':
		r.integer(text)
	case '(':
		r.put(`{"int":`, quoted(text), "}")
	case ',':
		r.put(`{"double":`, quoted(text), "}")
	case '#':
		r.put(strconv.FormatBool(text == "t"))
	case '$', '=', '!':
		return r.string(kind, text)
	case '*', '~', '%', '>', '|':
		return r.aggregate(kind, text, depth)
	default:
		return errReply
	}
	return nil
}

// status writes a simple string. Those of FT.INFO hold field names and key prefixes, which may be any bytes.
func (r *replies) status(text string) {
	if !utf8.ValidString(text) {
		r.text([]byte(text))
		return
	}
	r.put(`{"status":`, quoted(text), "}")
}

func (r *replies) integer(text string) {
	if n, err := strconv.ParseInt(text, 10, 64); err != nil || n > maxSafeInteger || n < -maxSafeInteger {
		r.put(`{"int":`, quoted(text), "}")
		return
	}
	r.put(text)
}

func (r *replies) string(kind byte, length string) error {
	if length == "-1" {
		r.put("null")
		return nil
	}
	b, err := r.bulk(length)
	if err != nil {
		return err
	}
	switch {
	case kind == '!':
		r.put(`{"error":`, quoted(string(b)), "}")
	case kind == '=' && len(b) >= len("txt:") && utf8.Valid(b):
		r.put(`{"verbatim":`, quoted(string(b[len("txt:"):])), "}")
	default:
		r.text(b)
	}
	return nil
}

func (r *replies) aggregate(kind byte, length string, depth int) error {
	if length == "-1" {
		r.put("null")
		return nil
	}
	n, err := strconv.Atoi(length)
	if err != nil || n < 0 {
		return errReply
	}
	open, end := "[", "]"
	switch kind {
	case '%', '|':
		open, end = `{"map":[`, "]}"
	case '~':
		open, end = `{"set":[`, "]}"
	}
	r.put(open)
	for i := range n {
		if i > 0 {
			r.put(",")
		}
		if kind != '%' && kind != '|' {
			if err := r.element(depth); err != nil {
				return err
			}
			continue
		}
		r.put("[")
		if err := r.element(depth); err != nil {
			return err
		}
		r.put(",")
		if err := r.element(depth); err != nil {
			return err
		}
		r.put("]")
	}
	r.put(end)
	return nil
}

func (r *replies) element(depth int) error {
	kind, text, err := r.line()
	if err != nil {
		return err
	}
	return r.value(kind, text, depth+1)
}
