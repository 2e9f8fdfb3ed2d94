package console

import (
	"bufio"
	"encoding/json"
	"strings"
	"testing"
)

// TestReplies of every kind become JSON, and what is no reply an error.
func TestReplies(t *testing.T) {
	for _, x := range []struct{ raw, want, fault string }{
		{"_\r\n", "null", ""},
		{"$-1\r\n", "null", ""},
		{"*-1\r\n", "null", ""},
		{"#f\r\n", "false", ""},
		{":-9007199254740992\r\n", "-9007199254740992", ""},
		{":-9007199254740993\r\n", `{"int":"-9007199254740993"}`, ""},
		{"(12345678901234567890\r\n", `{"int":"12345678901234567890"}`, ""},
		{"+a\xff\r\n", `{"b64":"Yf8="}`, ""},
		{",inf\r\n", `{"double":"inf"}`, ""},
		{"=8\r\ntxt:a\r\nb\r\n", `{"verbatim":"a\r\nb"}`, ""},
		{"=4\r\ntxt:\r\n", `{"verbatim":""}`, ""},
		{"=5\r\ntxt:\xff\r\n", `{"b64":"dHh0Ov8="}`, ""},
		{"*2\r\n-ERR a\r\n!5\r\nERR b\r\n", `[{"error":"ERR a"},{"error":"ERR b"}]`, ""},
		{"%1\r\n+k\r\n~1\r\n:1\r\n", `{"map":[[{"status":"k"},{"set":[1]}]]}`, ""},
		{">2\r\n+invalidate\r\n*0\r\n+OK\r\n", `{"status":"OK"}`, ""},
		{"|1\r\n+ttl\r\n:1\r\n+OK\r\n", `{"status":"OK"}`, ""},
		{"-ERR \xff\r\n", "", "ERR \uFFFD"},
		{"!9\r\nNOTLEADER\r\n", "", "NOTLEADER"},
		{"$101\r\n" + strings.Repeat("x", 101) + "\r\n", "", "CONSOLE the reply is too long: more than 100 bytes"},
		{"$30\r\n" + strings.Repeat("\x01", 30) + "\r\n", "", "CONSOLE the reply is too long: more than 100 bytes"}, // six letters for each
		{"*60\r\n" + strings.Repeat(":1\r\n", 60), "", "CONSOLE the reply is too long: more than 100 bytes"},
	} {
		r := replies{in: bufio.NewReaderSize(strings.NewReader(x.raw+"+next\r\n"), 16)}
		fault, err := r.next(100)
		if err != nil || fault != x.fault || string(r.out) != x.want || x.want != "" && !json.Valid(r.out) {
			t.Errorf("%.40q: %s %q %v, want %s %q", x.raw, r.out, fault, err, x.want, x.fault)
			continue
		}
		if _, err := r.next(100); err != nil || !strings.HasSuffix(string(r.out), `{"status":"next"}`) {
			t.Errorf("after %.40q: %s %v", x.raw, r.out, err)
		}
	}
	for _, raw := range []string{
		"", "\r\n", "+OK\n", "?\r\n", "$x\r\n", "$5\r\nab", "*-2\r\n", "*2\r\n:1\r\n", "$-5\r\n", strings.Repeat("*1\r\n", 10_000), "+" + strings.Repeat("x", 1<<20) + "\r\n",
	} {
		r := replies{in: bufio.NewReaderSize(strings.NewReader(raw), 16)}
		if fault, err := r.next(1 << 20); err == nil {
			t.Errorf("%.40q was read as %.100s %q", raw, r.out, fault)
		}
	}
}
