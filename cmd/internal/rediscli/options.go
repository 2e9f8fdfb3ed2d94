package rediscli

//lint:file-ignore ST1005 some messages must match redis-cli's exactly

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// options holds the command-line options.
type options struct {
	host, port, socket string
	user, password     string
	database           int
	hasDatabase        bool // otherwise the client stays in the database in which its user starts
	repeat             int  // how often to send the command; negative means forever
	interval           time.Duration
	timeout            time.Duration // connect timeout; 0 means none
	raw, quoted        bool          // output format; if neither is set, output to a terminal is quoted
	cluster            bool          // follow redirects
	failOnError        bool
	lastFromInput      bool
	quiet              bool // suppress the warning about a password in the arguments
	secure             bool
	caCert, cert, key  string
	serverName         string
	insecure           bool
	scan, piped        bool
	pattern, count     string        // for --scan
	pipeTimeout        time.Duration // 0 means none
	script             string        // the file of --eval

	command []string
}

var errHelp = errors.New("help requested")

const help = `Larder's redis-cli. Usage: redis-cli [OPTIONS] [COMMAND [ARGUMENT …]]

Without a command, commands are read from standard input.

  -h HOST  -p PORT  -s SOCKET  -u URI     server address (default: 127.0.0.1, port 6379)
  -a PASSWORD  --pass PASSWORD  --user NAME
                                          credentials; prefer REDISCLI_AUTH or VALKEYCLI_AUTH, which other users cannot see
  -n NUMBER                               database number
  -r TIMES  -i SECONDS                    repeat the command, at this interval
  -t SECONDS                              connect timeout
  -x                                      read the last argument from standard input
  -c                                      follow cluster redirections
  -e                                      exit with status 1 if the reply is an error
  --raw  --no-raw                         print replies raw, or quoted as on a terminal
  --scan  --pattern PATTERN  --count N    list the keys
  --eval FILE [KEY …] [, ARGUMENT …]      run a Lua script
  --pipe  --pipe-timeout SECONDS          send standard input unchanged, and count the replies
  --tls  --cacert FILE  --cert FILE  --key FILE  --sni NAME  --insecure
                                          on loopback, the certificate's name is checked only with --sni
  --no-auth-warning  -v  --version  --help

The redis-cli from Redis has many more options, and also works with Larder.
`

// passwordIn returns the password in the environment, or "".
func passwordIn(environ func(string) string) string {
	return cmp.Or(environ("REDISCLI_AUTH"), environ("VALKEYCLI_AUTH"))
}

// parse parses the command line. environ looks up an environment variable.
func parse(args []string, environ func(string) string) (*options, error) {
	o := &options{host: "127.0.0.1", port: "6379", repeat: 1, password: passwordIn(environ), count: "10", pipeTimeout: 30 * time.Second}
	texts := map[string]*string{
		"-h": &o.host, "-p": &o.port, "-s": &o.socket, "--user": &o.user,
		"--cacert": &o.caCert, "--cert": &o.cert, "--key": &o.key, "--sni": &o.serverName,
		"--pattern": &o.pattern, "--count": &o.count, "--eval": &o.script,
	}
	switches := map[string]*bool{
		"--raw": &o.raw, "--no-raw": &o.quoted, "-c": &o.cluster, "-e": &o.failOnError, "-x": &o.lastFromInput,
		"--no-auth-warning": &o.quiet, "--tls": &o.secure, "--insecure": &o.insecure, "-2": new(bool),
		"--scan": &o.scan, "--pipe": &o.piped,
	}
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		name := args[0]
		args = args[1:]
		if name == "--help" || name == "-h" && len(args) == 0 {
			return nil, errHelp
		}
		if on := switches[name]; on != nil {
			*on = true
			continue
		}
		if len(args) == 0 || texts[name] == nil && !strings.Contains(" -a --pass -u -n -r -i -t --pipe-timeout ", " "+name+" ") {
			return nil, fmt.Errorf("Unrecognized option or bad number of args for: '%s'", name)
		}
		value := args[0]
		args = args[1:]
		if into := texts[name]; into != nil {
			*into = value
			continue
		}
		if err := o.set(name, value); err != nil {
			return nil, fmt.Errorf("%s %s: %w", name, value, err)
		}
	}
	o.command = args
	return o, nil
}

// set applies an option that is not stored as a plain string field.
func (o *options) set(name, value string) (err error) {
	switch name {
	case "-a", "--pass":
		o.password = value
	case "-u":
		return o.parseURI(value)
	case "-n":
		o.database, err = strconv.Atoi(value)
		o.hasDatabase = true
	case "-r":
		o.repeat, err = strconv.Atoi(value)
	case "-i":
		o.interval, err = seconds(value)
	case "-t":
		o.timeout, err = seconds(value)
	case "--pipe-timeout":
		o.pipeTimeout, err = seconds(value)
	}
	return err
}

func seconds(text string) (time.Duration, error) {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || !(f >= 0 && f < 1e9) {
		return 0, errors.New("expected a number of seconds")
	}
	return time.Duration(f * float64(time.Second)), nil
}

// parseURI parses redis://USER:PASSWORD@HOST:PORT/DATABASE. The scheme rediss enables TLS, and valkey may replace redis.
func (o *options) parseURI(text string) error {
	u, err := url.Parse(text)
	if err != nil || !slices.Contains([]string{"redis", "rediss", "valkey", "valkeys"}, u.Scheme) {
		return errors.New("expected redis://USER:PASSWORD@HOST:PORT/DATABASE")
	}
	o.secure = o.secure || u.Scheme == "rediss" || u.Scheme == "valkeys"
	if u.Hostname() != "" {
		o.host = u.Hostname()
	}
	if u.Port() != "" {
		o.port = u.Port()
	}
	if u.User != nil {
		o.user = u.User.Username()
		if password, ok := u.User.Password(); ok {
			o.password = password
		} else { // without a colon, the user info is the password
			o.user, o.password = "", o.user
		}
	}
	if path := strings.Trim(u.Path, "/"); path != "" {
		o.database, err = strconv.Atoi(path)
		o.hasDatabase = true
	}
	return err
}

// readLastArg appends the contents of in to the command if -x is set.
func (o *options) readLastArg(in io.Reader) error {
	if !o.lastFromInput || len(o.command) == 0 {
		return nil
	}
	text, err := io.ReadAll(in)
	o.command = append(o.command, string(text))
	return err
}
