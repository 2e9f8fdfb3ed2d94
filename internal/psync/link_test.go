package psync

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// peer is a source's end of a connection.
type peer struct {
	net.Conn
	t  *testing.T
	in *bufio.Reader
}

// command reads one, and returns its words with blanks between them; empty: the other end has closed.
func (p *peer) command() string {
	line, err := p.in.ReadString('\n')
	if err != nil {
		return ""
	}
	n, err := strconv.Atoi(strings.Trim(line, "*\r\n"))
	if err != nil {
		p.t.Errorf("%q is no command", line)
		return ""
	}
	words := make([]string, n)
	for i := range words {
		if _, err := p.in.ReadString('\n'); err != nil {
			return ""
		}
		word, err := p.in.ReadString('\n')
		if err != nil {
			return ""
		}
		words[i] = strings.TrimSuffix(word, "\r\n")
	}
	return strings.Join(words, " ")
}

// want reads commands until one comes that is not what a source hears at first.
func (p *peer) want(want string) {
	if got := p.next(want); got != want {
		p.t.Errorf("got %q, not %q", got, want)
	}
}

// next is the first command that is not what a source hears before the one that it waits for.
func (p *peer) next(want string) string {
	for {
		switch got := p.command(); {
		case got == want:
			return got
		case got == "PING":
			p.say("+PONG\r\n")
		case strings.HasPrefix(got, "REPLCONF capa"), got == "REPLCONF version "+valkeyVersion, strings.HasPrefix(got, "AUTH "):
			p.say("+OK\r\n")
		case strings.HasPrefix(got, "REPLCONF ACK") && strings.HasPrefix(want, "REPLCONF ACK"): // a later one will do
		default:
			return got
		}
	}
}

func (p *peer) say(text string) {
	if _, err := io.WriteString(p, text); err != nil {
		p.t.Log(err)
	}
}

// source plays a server: each connection gets the next part. After the last one nobody listens any more.
func source(t *testing.T, parts ...func(p *peer)) Options {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer l.Close()
		for _, part := range parts {
			c, err := l.Accept()
			if err != nil {
				return
			}
			part(&peer{c, t, bufio.NewReader(c)})
			_ = c.Close()
		}
	}()
	t.Cleanup(func() {
		_ = l.Close()
		<-ended
	})
	return Options{Dir: t.TempDir(), Pause: time.Millisecond, Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	}}
}

// untilClosed reads what comes until the other end closes.
func (p *peer) untilClosed() {
	for p.command() != "" {
	}
}

const history, newHistory = "0123456789012345678901234567890123456789", "9876543210987654321098765432109876543210"

// TestFollows: the file and all commands arrive whole and once, though the mark is torn, the source keeps this end waiting, waits itself
// for the first acknowledgement, and loses the connection twice.
func TestFollows(t *testing.T) {
	file := "REDIS" + theMark[:eofMarkLen-1] + "..." + theMark[:7]
	o := source(t, func(p *peer) {
		p.want("PSYNC ? -1")
		p.say("\n\n")
		p.say("+FULLRESYNC " + history + " 100\r\n\n$EOF:" + theMark + "\r\n")
		for _, letter := range file + theMark {
			p.say(string(letter))
		}
		p.want("REPLCONF ACK 100")
		p.say("first ")
		p.want("REPLCONF ACK 106")
		p.say("half")
	}, func(p *peer) {
		p.want("PSYNC " + history + " 111")
		p.say("+CONTINUE " + newHistory + "\r\nway ")
	}, func(p *peer) {
		p.want("PSYNC " + newHistory + " 115")
		p.say("-LOADING it has just begun\r\n")
	}, func(p *peer) {
		p.want("PSYNC " + newHistory + " 115")
		p.say("\n+CONTINUE\r\nlast")
		p.untilClosed()
	})
	l, err := Follow(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for range 2 {
		if got, err := io.ReadAll(l.File().Reader()); err != nil || string(got) != file {
			t.Errorf("the file is %q, %v", got, err)
		}
	}
	got := make([]byte, len("first halfway last"))
	if _, err := io.ReadFull(l.Stream(), got[:6]); err != nil {
		t.Fatal(err)
	}
	if _, known := l.Arrived(l.Start() + 1); !known {
		t.Error("nobody knows when the first commands came")
	}
	l.Applied(106)
	l.Acknowledge()
	if _, err := io.ReadFull(l.Stream(), got[6:]); err != nil || string(got) != "first halfway last" {
		t.Errorf("got %q, %v", got, err)
	}
	l.Stop()
	if n, err := l.Stream().Read(got); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("%d more bytes, %v", n, err)
	}
}

// deaf is a connection whose other end does not hear any more how far its commands are applied.
type deaf struct {
	net.Conn
	told func() // of each attempt to tell it
}

func (d deaf) Write(b []byte) (int, error) {
	if !bytes.Contains(b, []byte("ACK")) {
		return d.Conn.Write(b)
	}
	d.told()
	return 0, syscall.EPIPE
}

// TestLastWords: what a source has sent before it went is taken, though it cannot be told anything any more.
func TestLastWords(t *testing.T) {
	told := make(chan struct{})
	tell := sync.OnceFunc(func() { close(told) })
	o := source(t, func(p *peer) {
		p.want("PSYNC ? -1")
		p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfile")
		<-told
		time.Sleep(20 * time.Millisecond) // in which one who gave up would hang up
		p.say("last words")
	}, func(p *peer) {
		p.want("PSYNC " + history + " 11")
		p.say("+CONTINUE\r\n!")
		p.untilClosed()
	})
	defer tell()
	dial := o.Dial
	o.Dial = func(ctx context.Context) (net.Conn, error) {
		c, err := dial(ctx)
		return deaf{c, tell}, err
	}
	l, err := Follow(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if got, err := bufio.NewReader(l.Stream()).ReadString('!'); err != nil || got != "last words!" {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestGoesOn: who knows where he was gets what follows, under the name that history has now, and no file. A source that does not have it
// any more is left at once.
func TestGoesOn(t *testing.T) {
	o := source(t, func(p *peer) {
		p.want("PSYNC " + history + " 101")
		p.say("+CONTINUE " + newHistory + "\r\ncommands")
		p.want("REPLCONF ACK 108")
	}, func(p *peer) {
		p.want("PSYNC " + newHistory + " 109")
		p.say("+CONTINUE\r\n!")
		p.untilClosed()
	}, func(p *peer) {
		p.want("PSYNC " + history + " 101")
		p.say("+FULLRESYNC " + newHistory + " 500\r\n$4\r\nfile")
		p.untilClosed()
	})
	o.From = &Position{history, 100}
	l, err := Follow(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"commands", "!"} {
		got := make([]byte, len(want))
		if _, err := io.ReadFull(l.Stream(), got); err != nil || string(got) != want {
			t.Errorf("got %q, %v", got, err)
		}
		l.Applied(l.Received())
	}
	if l.File() != nil || l.Start() != 100 || l.Received() != 109 || l.History() != newHistory {
		t.Errorf("from %d to %d in %s", l.Start(), l.Received(), l.History())
	}
	l.Close()
	if _, err = Follow(t.Context(), o); !errors.Is(err, ErrGone) {
		t.Errorf("it goes on, or not: %v", err)
	}
}

// TestFileOfKnownLength: what follows it at once is not of it.
func TestFileOfKnownLength(t *testing.T) {
	o := source(t, func(p *peer) {
		p.want("PSYNC ? -1")
		p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfilecommands")
		p.untilClosed()
	})
	l, err := Follow(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if got, err := io.ReadAll(l.File().Reader()); err != nil || string(got) != "file" || l.FileSize() != 4 {
		t.Errorf("the file is %q of %d, %v", got, l.FileSize(), err)
	}
	got := make([]byte, len("commands"))
	if _, err := io.ReadFull(l.Stream(), got); err != nil || string(got) != "commands" {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestLinksThatEnd: a link that cannot go on says why.
func TestLinksThatEnd(t *testing.T) {
	begin := func(p *peer) {
		p.want("PSYNC ? -1")
		p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfilecommands")
		p.want("REPLCONF ACK 0")
	}
	for name, c := range map[string]struct {
		parts   []func(p *peer)
		silence time.Duration
		tries   time.Duration
		says    string
	}{
		"a short backlog": {parts: []func(p *peer){begin, func(p *peer) {
			p.want("PSYNC " + history + " 9")
			p.say("+FULLRESYNC " + newHistory + " 5000\r\n")
		}}, says: "repl-backlog-size"},
		"another password": {parts: []func(p *peer){begin, func(p *peer) {
			p.command()
			p.say("-NOAUTH Authentication required.\r\n")
		}}, says: "requires a password"},
		"a source that is gone": {parts: []func(p *peer){begin}, tries: 100 * time.Millisecond, says: "could not reconnect"},
		"a source that hangs": {parts: []func(p *peer){func(p *peer) {
			begin(p)
			p.untilClosed()
		}}, silence: 5 * time.Second, tries: 100 * time.Millisecond, says: "could not reconnect"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := source(t, c.parts...)
			o.Patience, o.Silence = c.tries, c.silence
			l, err := Follow(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			if got, err := io.ReadAll(l.Stream()); err == nil || !strings.Contains(err.Error(), c.says) || string(got) != "commands" {
				t.Errorf("after %q: %v", got, err)
			}
			if why := context.Cause(l.Failed()); why == nil || !strings.Contains(why.Error(), c.says) {
				t.Errorf("the link has failed: %v", why)
			}
		})
	}
}

// TestWhatIsMissedIsTold: a link that is ended while it has no connection does not look as if everything had come.
func TestWhatIsMissedIsTold(t *testing.T) {
	for _, lost := range []bool{false, true} {
		o := source(t, func(p *peer) {
			p.want("PSYNC ? -1")
			p.say("+FULLRESYNC " + history + " 0\r\n$4\r\nfilecommands")
			if lost {
				p.want("REPLCONF ACK 0")
			} else {
				p.untilClosed()
			}
		})
		l, err := Follow(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		for lost && l.Lost() == nil {
			time.Sleep(time.Millisecond)
		}
		if _, err := io.ReadFull(l.Stream(), make([]byte, len("commands"))); err != nil {
			t.Error(err)
		}
		l.Stop()
		if left, err := io.ReadAll(l.Stream()); len(left) > 0 || err != nil {
			t.Errorf("%q, %v", left, err)
		}
		l.Close()
		if (l.Lost() != nil) != lost || l.Failed().Err() != nil {
			t.Errorf("lost %t: %v, %v", lost, l.Lost(), l.Failed().Err())
		}
	}
}

// TestSourcesThatRefuse: what a source or a service says is passed on, with what one can do.
func TestSourcesThatRefuse(t *testing.T) {
	for reply, says := range map[string]string{
		"-NOMASTERLINK Can't SYNC while not connected with my master\r\n":     "disconnected from its master",
		"-LOADING Redis is loading the dataset in memory\r\n":                 "try again",
		"-NOPERM this user has no permissions to run the 'psync' command\r\n": "ACL SETUSER",
		"+CONTINUE\r\n":                                              "unexpected reply",
		"+FULLRESYNC " + history + " x\r\n":                          "unexpected reply",
		"+FULLRESYNC " + strings.Repeat("a", 100) + " 1\r\n$1\r\nx":  "unexpected reply",
		"+FULLRESYNC " + history + " 1\r\n+what\r\n":                 "instead of an RDB file",
		"+FULLRESYNC " + history + " 1\r\n-ERR no more children\r\n": "no more children",
		strings.Repeat("x", 2*readBufferSize):                        "unexpected reply",
		"":                                                           "EOF",
	} {
		o := source(t, func(p *peer) {
			p.want("PSYNC ? -1")
			p.say(reply)
		})
		if l, err := Follow(t.Context(), o); err == nil {
			l.Close()
			t.Errorf("%.100q is taken", reply)
		} else if !strings.Contains(err.Error(), says) {
			t.Errorf("%.100q: %v", reply, err)
		}
	}
	for reply, says := range map[string]string{
		"-WRONGPASS invalid username-password pair or user is disabled.\r\n": "check the user name",
		"-ERR Client sent AUTH, but no password is set\r\n":                  "connect without one",
		"\x15\x03\x01\x00\x02\x02\n":                                         "requires TLS",
	} {
		o := source(t, func(p *peer) {
			if got := p.command(); got != "AUTH ada secret" {
				t.Errorf("got %q", got)
			}
			p.say(reply)
		})
		o.User, o.Password = "ada", "secret"
		if _, err := Follow(t.Context(), o); err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.100q: %v", reply, err)
		}
	}
}

// TestSilentSources: nobody waits for ever.
func TestSilentSources(t *testing.T) {
	for i, before := range []string{"", "\n", "+FULLRESYNC " + history + " 1\r\n", "+FULLRESYNC " + history + " 1\r\n$100\r\nhalf"} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			var asked atomic.Bool
			for silence := 100 * time.Millisecond; !asked.Load() && !t.Failed(); silence *= 2 { // it may be over before the source is asked
				o := source(t, func(p *peer) {
					if p.next("PSYNC ? -1") == "PSYNC ? -1" {
						asked.Store(true)
						p.say(before)
						p.untilClosed()
					}
				})
				o.Silence = silence
				l, err := Follow(t.Context(), o)
				if err == nil {
					_, err = io.ReadAll(l.File().Reader())
					l.Close()
				}
				var timeout net.Error
				if !errors.As(err, &timeout) || !timeout.Timeout() {
					t.Error(err)
				}
			}
		})
	}
}
