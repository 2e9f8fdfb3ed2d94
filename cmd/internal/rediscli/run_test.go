package rediscli

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/resp"
)

// canned are replies of a server, by the command's first word.
var canned = map[string]string{
	"PING":    "+PONG\r\n",
	"BAD":     "-ERR something\r\n",
	"COUNT":   ":42\r\n",
	"BINARY":  bulk("a\"b\\c\x00\x07\b\t\r\n\xff\xc3\xa9z"),
	"NIL":     "$-1\r\n",
	"NILS":    "*-1\r\n",
	"NOTHING": "$0\r\n\r\n",
	"EMPTY":   "*0\r\n",
	"MIXED":   "*5\r\n$1\r\na\r\n:1\r\n$-1\r\n+OK\r\n-ERR x\r\n",
	"NESTED":  "*3\r\n$1\r\na\r\n*2\r\n:1\r\n*2\r\n$1\r\nb\r\n$1\r\nc\r\n*0\r\n",
	"LONG":    "*11\r\n" + strings.Repeat("*1\r\n:7\r\n", 11),
	"INFO":    bulk("# Server\r\nfield:1\r\n"),
	"AUTH":    "-WRONGPASS invalid username-password pair or user is disabled.\r\n",
	"SELECT":  "+OK\r\n",
	"COMMAND": "*0\r\n", // the real redis-cli asks on its own
}

func bulk(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }

// serve answers commands with what is canned, and ECHO with its last argument.
func serve(t *testing.T) (port string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answer(c)
		}
	}()
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port
}

// scanReply returns two pages, whose keys include the pattern.
func scanReply(args [][]byte) string {
	next, pattern := map[string]string{"0": "17", "17": "0"}[string(args[1])], "no pattern"
	if i := slices.IndexFunc(args, func(a []byte) bool { return string(a) == "MATCH" }); i > 0 {
		pattern = string(args[i+1])
	}
	return "*2\r\n" + bulk(next) + "*2\r\n" + bulk("key\t"+next) + bulk(pattern)
}

func answer(c net.Conn) {
	defer func() { _ = c.Close() }()
	var p resp.Parser
	limits := resp.DefaultLimits()
	for {
		n, err := c.Read(p.Buffer(1 << 10))
		if err != nil {
			return
		}
		p.Wrote(n)
		for {
			args, ok, err := p.Next(&limits)
			if err != nil {
				return
			}
			if !ok {
				break
			}
			w := &resp.Writer{}
			if name := strings.ToUpper(string(args[0])); name == "ECHO" {
				w.Bulk(args[len(args)-1])
			} else if name == "HANGUP" || name == "SHUTDOWN" && len(args) == 1 {
				return
			} else if name == "EVAL" {
				w.Bulk(bytes.Join(args, []byte("|")))
			} else if name == "SCAN" && len(args) > 1 {
				w.Buf = append(w.Buf, scanReply(args)...)
			} else {
				w.Buf = append(w.Buf, cmp.Or(canned[name], "-ERR unknown command\r\n")...)
			}
			if _, err := c.Write(w.Buf); err != nil {
				return
			}
		}
	}
}

// TestOutputIsRedisCLIs compares output and exit codes with those of the real redis-cli.
func TestOutputIsRedisCLIs(t *testing.T) {
	program, err := exec.LookPath("redis-cli")
	if err != nil {
		t.Skip("redis-cli is missing")
	}
	port := serve(t)
	type call struct {
		args  []string
		input string
	}
	calls := []call{
		{args: []string{"-e", "BAD"}}, {args: []string{"-a", "x", "PING"}}, {args: []string{"-a", "x", "--no-auth-warning", "--user", "u", "PING"}},
		{args: []string{"-n", "3", "PING"}}, {args: []string{"-r", "3", "PING"}}, {args: []string{"-x", "ECHO"}, input: "a\nb\n"},
		{input: "PING\n\nECHO \"a b\"\n2 PING\nBAD\nQUIT\nPING\n"}, {args: []string{"--no-raw"}, input: "ECHO 'a\"b'\nECHO \"x\\x00\""},
		{args: []string{"-u", "redis://127.0.0.1:" + port + "/0", "PING"}}, {args: []string{"-p", "1", "PING"}},
		{args: []string{"shutdown"}}, {input: "SHUTDOWN\n"}, {args: []string{"-e", "SHUTDOWN", "refused"}}, {args: []string{"HANGUP"}},
	}
	script := filepath.Join(t.TempDir(), "script.lua")
	if err := os.WriteFile(script, []byte("return 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"--scan", "--scan --pattern a* -i 0.001", "--no-raw --scan", "--eval FILE", "--eval FILE a b , c , d", "--eval FILE , c", "--eval FILE.missing"} {
		calls = append(calls, call{args: strings.Fields(strings.Replace(line, "FILE", script, 1))})
	}
	for _, input := range []string{"", "PING\r\n*1\r\n$5\r\nCOUNT\r\nMIXED", "PING\nBAD\nPING\n", strings.Repeat("BINARY\r\n", 5000)} {
		calls = append(calls, call{args: []string{"--pipe"}, input: input})
	}
	for name := range canned {
		calls = append(calls, call{args: []string{name}}, call{args: []string{"--no-raw", name}})
	}
	for _, c := range calls {
		args := append([]string{"-p", port}, c.args...)
		real := exec.Command(program, args...)
		real.Stdin = strings.NewReader(c.input)
		var wantOut, wantFaults, out, faults bytes.Buffer
		real.Stdout, real.Stderr = &wantOut, &wantFaults
		err := real.Run()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			t.Fatal(err)
		}
		code := run(args, "1", func(string) string { return "" }, strings.NewReader(c.input), &out, &faults, false, false)
		if out.String() != wantOut.String() || faults.String() != wantFaults.String() || code != real.ProcessState.ExitCode() {
			t.Errorf("%q:\ngot  %d %q %q\nwant %d %q %q", c.args, code, out.String(), faults.String(), real.ProcessState.ExitCode(), wantOut.String(), wantFaults.String())
		}
	}
}

func TestOptions(t *testing.T) {
	environ := func(name string) string { return map[string]string{"REDISCLI_AUTH": "env"}[name] }
	o, err := parse(strings.Fields("-h host -u rediss://ada:pw@there:7/2 -i 0.5 get -h x"), environ)
	if err != nil || o.host != "there" || o.port != "7" || o.user != "ada" || o.password != "pw" || !o.secure || o.database != 2 || o.interval.Milliseconds() != 500 || strings.Join(o.command, " ") != "get -h x" {
		t.Errorf("%+v %v", o, err)
	}
	if o, err = parse([]string{"ping"}, environ); err != nil || o.password != "env" || o.address() != "127.0.0.1:6379" {
		t.Errorf("%+v %v", o, err)
	}
	environ = func(name string) string { return map[string]string{"VALKEYCLI_AUTH": "valkey"}[name] }
	if o, err = parse([]string{"-u", "valkeys://there", "ping"}, environ); err != nil || o.password != "valkey" || !o.secure {
		t.Errorf("%+v %v", o, err)
	}
	for line, want := range map[string]bool{"-n 0 ping": true, "-u redis://there/0 ping": true, "-u redis://there/ ping": false} {
		if o, err = parse(strings.Fields(line), environ); err != nil || o.hasDatabase != want {
			t.Errorf("%s: %+v %v", line, o, err)
		}
	}
	for _, line := range []string{"--bigkeys", "-p", "-n x ping", "-i -1 ping", "-u http://x ping"} {
		if _, err := parse(strings.Fields(line), environ); err == nil {
			t.Errorf("%s is taken", line)
		}
	}
}

func TestPipeGivesUpOnAnIncompleteCommand(t *testing.T) {
	var out, faults bytes.Buffer
	args, input := []string{"-p", serve(t), "--pipe", "--pipe-timeout", "0.05"}, strings.NewReader("*1\r\n$1000\r\nPING")
	code := run(args, "1", func(string) string { return "" }, input, &out, &faults, false, false)
	if code != 1 || !strings.HasSuffix(out.String(), "errors: 1, replies: 0\n") || !strings.HasPrefix(faults.String(), "No replies") {
		t.Errorf("got %d, %q, %q", code, out.String(), faults.String())
	}
}

func TestCertificateNameIsSkippedOnlyOnLoopback(t *testing.T) {
	expiry := time.Now().Add(time.Hour)
	ca := testcert.Authority(t, "ca", expiry)
	trusted, other := ca.Sign(t, expiry).Leaf, testcert.Authority(t, "other", expiry).Sign(t, expiry).Leaf
	trusted.IPAddresses, trusted.DNSNames = nil, []string{"cache.test"}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	for _, c := range []struct {
		args, address string // the address is only compared, never dialed
		want          bool
	}{
		{"", "127.0.0.1:1", true},
		{"-h localhost", "localhost:1", true},
		{"-h ::1", "[::1]:1", true},
		{"-s /run/s", "/run/s", true},
		{"--sni cache.test", "127.0.0.1:1", true},
		{"--sni other.test", "127.0.0.1:1", false},
		{"-h cache.test", "cache.test:1", true},
		{"-h other.test", "other.test:1", false},
		{"-c", "cache.test:1", true},
		{"-c", "other.test:1", false},
	} {
		o, err := parse(strings.Fields(c.args), func(string) string { return "" })
		if err != nil {
			t.Fatal(err)
		}
		if err := o.verify([]*x509.Certificate{trusted}, roots, c.address); (err == nil) != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
		if o.verify([]*x509.Certificate{other}, roots, c.address) == nil {
			t.Errorf("%+v: the certificate of another CA is accepted", c)
		}
	}
}
