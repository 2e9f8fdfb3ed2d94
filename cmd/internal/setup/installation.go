package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// The paths of the Debian package.
const (
	packageConfig = "/etc/larder/larder.conf"
	packageDir    = "/var/lib/larder"
)

// Options selects the server on this machine. All fields except Launch may be empty.
type Options struct {
	Host     string // at which other machines reach it
	Zone     string
	Port     int
	Dir      string
	Config   string
	Password string // of the running server; for Init, also that of a server without one
	Restart  string // a shell command that restarts the server
	// TLSCert and TLSKey are the files of a certificate for clients. They are copied next to the configuration.
	TLSCert, TLSKey string
	// Directives has further settings, by name.
	Directives map[string]string
	// Launch starts larder server in the background with a configuration file, and waits until it is ready. owner is the UID:GID
	// of the data directory, or "".
	Launch func(configFile, owner string) error
}

// installation is the server on this machine, and the settings that it is to get.
type installation struct {
	Options
	clusterFile string
	loaded      *config.Config // as the files are now
	running     *running       // nil if the server is stopped
	settings    settings
	isService   bool   // systemd runs the unit of the Debian package
	extraFiles  []file // that the settings need
}

// open finds the configuration, the data directory and the running server.
func open(o Options) (*installation, error) {
	in := &installation{Options: o}
	isPackage := exists(packageConfig) && (o.Config == packageConfig || o.Config == "" && o.Dir == "")
	switch {
	case isPackage:
		in.Config, in.Dir = packageConfig, cmp.Or(o.Dir, packageDir)
		if exists("/run/systemd/system") {
			in.Restart, in.isService = cmp.Or(o.Restart, "systemctl restart larder"), true
		}
	case o.Config == "" && o.Dir != "":
		in.Config = filepath.Clean(o.Dir) + ".conf"
	case o.Config == "":
		in.Config = "larder.conf"
	}
	if err := in.load(); err != nil {
		return nil, err
	}
	if err := in.findRunning(); err != nil {
		return nil, err
	}
	if r := in.running; r != nil && !r.isLocked && !isPackage && o.Config == "" {
		in.Config = cmp.Or(r.info["config_file"], in.Config)
		in.Dir = cmp.Or(in.Dir, r.directives["dir"])
		if err := in.load(); err != nil {
			return nil, err
		}
	}
	if err := in.adoptRunning(); err != nil {
		return nil, err
	}
	if err := in.addDirectives(); err != nil {
		return nil, err
	}
	if err := in.addCertificate(); err != nil {
		return nil, err
	}
	return in, in.setAddresses(isPackage)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// load reads the configuration, which need not exist yet.
func (in *installation) load() (err error) {
	if in.Config, err = filepath.Abs(in.Config); err != nil {
		return err
	}
	in.clusterFile = strings.TrimSuffix(in.Config, ".conf") + "-cluster.conf"
	if in.settings, err = readSettings(in.clusterFile); err != nil {
		return err
	}
	var args []string
	if exists(in.Config) {
		args = []string{in.Config}
	}
	in.loaded, _, err = config.Load(config.Options{Args: args, Environ: os.Environ()})
	return err
}

func (in *installation) port() int { return cmp.Or(in.Port, in.loaded.Load().Port) }

// value returns the value that a directive is to have.
func (in *installation) value(name string) string {
	if value, ok := in.settings[name]; ok {
		return value
	}
	return in.loaded.Load().Text(name)
}

// localAddress returns a client address of the server for this machine, given its bind directive.
func (in *installation) localAddress(bind string) string {
	host := "127.0.0.1"
	if hosts := strings.Fields(bind); len(hosts) > 0 && net.ParseIP(hosts[0]) != nil && !net.ParseIP(hosts[0]).IsUnspecified() {
		host = hosts[0]
	}
	return net.JoinHostPort(host, strconv.Itoa(in.port()))
}

func (in *installation) findRunning() (err error) {
	if in.port() == 0 {
		return errors.New("the server has no plain port, which this command needs: set port, or configure the cluster by hand")
	}
	binds := []string{in.value("bind"), loopbackOnly(in.Host)}
	if host := loopbackOnly(in.Host); host != "" && in.Dir != "" && !exists(in.Dir) {
		binds = []string{host} // a server with this port at another loopback address is another node
	}
	for _, bind := range binds {
		in.running, err = inspect(in.localAddress(bind), in.Password, in.value("requirepass"))
		if in.running != nil || err != nil {
			break
		}
	}
	return err
}

// loopbackOnly returns host if it is a loopback address, and otherwise "".
func loopbackOnly(host string) string {
	if ip := net.ParseIP(strings.TrimPrefix(host, "-")); ip != nil && ip.IsLoopback() {
		return host
	}
	return ""
}

// adoptRunning checks that the running server is the selected one. Unless a service manager restarts it, the directives of its
// command line become settings.
func (in *installation) adoptRunning() (err error) {
	r := in.running
	if r != nil && r.isLocked {
		r = nil // apply refuses if it has to stop the server
	}
	if r != nil && in.Dir == "" {
		in.Dir = r.directives["dir"]
	}
	if in.Dir, err = filepath.Abs(cmp.Or(in.Dir, in.loaded.Load().Dir)); err != nil || r == nil {
		return err
	}
	if !isSameDir(in.Dir, r.directives["dir"]) {
		return fmt.Errorf("the server at %s has the data directory %s: pass that as --dir, or choose another --port", r.address, r.directives["dir"])
	}
	if in.Restart != "" {
		return nil
	}
	if manager := r.info["process_supervised"]; manager != "no" {
		return fmt.Errorf("%s runs the server: pass the command that restarts it as --restart", manager)
	}
	if err := in.checkRepeated(r); err != nil {
		return err
	}
	isSetUp := len(in.settings) > 0 && r.info["config_file"] == in.Config
	for _, d := range config.Directives() {
		value, ok := r.directives[d.Name]
		if !ok || slices.Contains([]string{"dir", "daemonize", "supervised", "import-mode"}, d.Name) || value == in.loaded.Get(d.Name)[0].Value {
			continue
		}
		switch {
		case isSetUp && d.Flags&config.Mutable != 0: // CONFIG SET has changed it
		case isSetUp && d.Name == "cluster-join" && value == "": // markFounded has added it since the start
		case d.Name == "requirepass" && value != r.password: // only its hash is known, and the data directory has that
		case isRedacted(d.Name, value):
			return fmt.Errorf("the running server has another %s than %s: add it to that file", d.Name, in.Config)
		default:
			in.settings[d.Name] = value
		}
	}
	return nil
}

// checkRepeated returns an error if a restart would drop directives that CONFIG GET does not show, so that they cannot be adopted.
func (in *installation) checkRepeated(r *running) error {
	inFiles := in.loaded.Load().CountRepeated()
	for item := range strings.SplitSeq(r.info["larder_repeated_directives"], ",") {
		name, text, _ := strings.Cut(item, "=")
		if count, _ := strconv.Atoi(text); count > inFiles[name] {
			return fmt.Errorf("the running server has %s directives that %s lacks, and a restart would drop them: add them to that file", name, in.Config)
		}
	}
	return nil
}

func isSameDir(a, b string) bool {
	first, err := os.Stat(a)
	second, e := os.Stat(b)
	return err == nil && e == nil && os.SameFile(first, second)
}

// isRedacted reports whether a server has hidden credentials in the URL that is a directive's value.
func isRedacted(name, value string) bool {
	return config.Lookup(name).Flags&config.Sensitive == 0 && strings.Contains(value, "(hidden)")
}

func unlistedDirectives() (names []string) {
	for _, d := range config.Directives() {
		if d.Flags&config.Unlisted != 0 {
			names = append(names, d.Name)
		}
	}
	return names
}

// setAddresses adds the settings that make the server reachable at Host.
func (in *installation) setAddresses(isPackage bool) error {
	in.Host = cmp.Or(in.Host, in.value("cluster-announce-ip"))
	if in.Host == "" {
		return errors.New("--host is required: the name or the IP address at which the other machines reach this one")
	}
	if in.Host != in.value("cluster-announce-ip") {
		if _, err := net.LookupHost(in.Host); err != nil {
			return fmt.Errorf("--host must be the name or the IP address at which the other machines reach this one: %w", err)
		}
	}
	in.settings["cluster-announce-ip"] = in.Host
	isExternal := func(host string) bool { return loopbackOnly(host) == "" }
	switch {
	case !isExternal(in.Host):
		in.settings["bind"] = in.Host
	case !slices.ContainsFunc(strings.Fields(in.value("bind")), isExternal):
		in.settings["bind"] = "* -::*"
		if in.value("protected-mode") != "yes" { // the default user may turn out to have no password
			in.settings["protected-mode"] = "yes"
		}
	}
	if in.Zone != "" {
		in.settings["cluster-zone"] = in.Zone
	}
	if in.Port != 0 {
		in.settings["port"] = strconv.Itoa(in.Port)
	}
	if in.Restart != "" {
		return nil
	}
	in.settings["dir"] = in.Dir
	log := strings.TrimSuffix(in.Config, ".conf") + ".log"
	if isPackage {
		log = "larder.log"
	}
	for name, value := range map[string]string{"pidfile": "pid", "logfile": log} {
		if in.value(name) == "" {
			in.settings[name] = value
		}
	}
	return nil
}
