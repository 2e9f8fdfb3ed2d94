package redistest

import (
	"bufio"
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestRepliesAreSplitAndParsed(t *testing.T) {
	const reply = "*5\r\n$4\r\na\r\nb\r\n:7\r\n$-1\r\n*1\r\n$0\r\n\r\n+OK\r\n"
	parts := []string{"$4\r\na\r\nb\r\n", ":7\r\n", "$-1\r\n", "*1\r\n$0\r\n\r\n", "+OK\r\n"}
	if got := Parts(t, reply); !slices.Equal(got, parts) {
		t.Errorf("the parts are %q", got)
	}
	if got := Elements(reply); !slices.Equal(got, []string{"a\r\nb", ""}) {
		t.Errorf("the elements are %q", got)
	}
	if got := fmt.Sprintf("%#v", Parse(t, reply)); got != `[]interface {}{"a\r\nb", 7, interface {}(nil), []interface {}{""}, "OK"}` {
		t.Errorf("Parse returned %s", got)
	}
	if got, err := Split(reply + "%1\r\n_\r\n,1.5\r\n#t\r\n"); err != nil || !slices.Equal(got, []string{reply, "%1\r\n_\r\n,1.5\r\n", "#t\r\n"}) {
		t.Errorf("split: %q, %v", got, err)
	}
	for _, wrong := range []string{"", "OK\r\n", "+OK\n", "+OK", "$3\r\nab\r\n", "$1\r\nabc", "$x\r\n", "$-2\r\n", "*2\r\n:1\r\n", "*1\r\n?\r\n"} {
		if err := ReadReply(bufio.NewReader(strings.NewReader(wrong)), new(bytes.Buffer)); err == nil {
			t.Errorf("the malformed reply %q was accepted", wrong)
		}
	}
}

func TestDecode(t *testing.T) {
	for raw, want := range map[string]Reply{
		"+OK\r\n":                      {Kind: '+', Text: "OK"},
		"_\r\n":                        {Kind: '_', Nil: true},
		"*-1\r\n":                      {Kind: '*', Nil: true},
		"$4\r\na\r\nb\r\n":             {Kind: '$', Text: "a\r\nb"},
		"%1\r\n$0\r\n\r\n~1\r\n:7\r\n": {Kind: '%', Elements: []Reply{{Kind: '$'}, {Kind: '~', Elements: []Reply{{Kind: ':', Text: "7"}}}}},
	} {
		if got, rest := Decode(raw + "+next\r\n"); !reflect.DeepEqual(got, want) || rest != "+next\r\n" {
			t.Errorf("%q: got %+v before %q, want %+v", raw, got, rest, want)
		}
	}
}
