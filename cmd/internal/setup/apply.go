package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

// settings has the values of the directives in the included file, by name.
type settings map[string]string

const settingsHeading = "# Written by larder cluster init or join. It has the cluster's secret, and overrides the lines before its include.\n"

func readSettings(path string) (settings, error) {
	s := settings{}
	text, err := config.ReadText(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for line := range strings.Lines(text) {
		if words, err := config.SplitArgs(line); err == nil && len(words) > 1 && !strings.HasPrefix(words[0], "#") {
			s[words[0]] = strings.Join(words[1:], " ")
		}
	}
	return s, nil
}

func (s settings) text() string {
	text := settingsHeading
	for _, name := range slices.Sorted(maps.Keys(s)) {
		text += name + " " + config.Quote(s[name]) + "\n"
	}
	return text
}

// withInclude returns the text of a configuration that includes a file. It keeps the text's line ends.
func withInclude(text, path string) string {
	include, end := "include "+config.Quote(path), "\n"
	for line := range strings.Lines(text) {
		if strings.TrimSpace(line) == include {
			return text
		}
	}
	if strings.Contains(text, "\r\n") {
		end = "\r\n"
	}
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += end
	}
	return text + include + end
}

// file is a file with its content.
type file struct {
	path, text string
	// systemdMode is the mode of a file that configures the service, and so belongs to root. It is 0 for the server's files.
	systemdMode fs.FileMode
}

// plan returns the files that have to change, and the present content of those that exist.
func (in *installation) plan() (changes, previous []file, _ error) {
	main, err := config.ReadText(in.Config)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("%s: %w", in.Config, err)
	}
	own := []file{{path: in.clusterFile, text: in.settings.text()}}
	if text := withInclude(main, in.clusterFile); text != main { // in UTF-8, as after CONFIG REWRITE
		own = append(own, file{path: in.Config, text: text})
	}
	for _, f := range slices.Concat(in.extraFiles, own) {
		text, err := os.ReadFile(f.path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			changes = append(changes, f)
		case err != nil:
			return nil, nil, err
		case string(text) != f.text:
			changes, previous = append(changes, f), append(previous, file{f.path, string(text), f.systemdMode})
		}
	}
	return changes, previous, nil
}

// apply writes the settings, restarts the server with them, and waits until it asks for a password. If it does not start, the
// previous state is restored.
func (in *installation) apply() error {
	changes, previous, err := in.plan()
	if err != nil {
		return err
	}
	address := in.localAddress(in.value("bind"))
	r := in.running
	isApplied := r != nil && (r.isLocked || r.directives["cluster-secret"] == in.value("cluster-secret"))
	if isApplied && len(changes) == 0 {
		return checkProtected(address)
	}
	if r != nil && r.isLocked && in.Restart == "" {
		return fmt.Errorf("the server at %s requires its password: put that in REDISCLI_AUTH", r.address)
	}
	stopped := false
	for _, f := range changes {
		err = errors.Join(err, in.writeFile(f))
	}
	if err == nil {
		err = in.checkEffect()
	}
	if err == nil {
		stopped, err = true, in.restart(r)
	}
	if err == nil {
		return checkProtected(address)
	}
	for _, f := range changes {
		if i := slices.IndexFunc(previous, func(old file) bool { return old.path == f.path }); i >= 0 {
			err = errors.Join(err, in.writeFile(previous[i]))
		} else {
			_ = os.Remove(f.path) // it may not have been written
		}
	}
	if stopped && r != nil {
		err = errors.Join(err, in.resume())
	}
	return fmt.Errorf("%w\nThe previous configuration has been restored", err)
}

// checkEffect returns an error if the files do not load, or if a later line overrides the cluster's secret or address.
func (in *installation) checkEffect() error {
	c, _, err := config.Load(config.Options{Args: []string{in.Config}, Environ: os.Environ()})
	if err != nil {
		return err
	}
	for _, name := range []string{"cluster-secret", "cluster-join", "cluster-announce-ip"} {
		if c.Load().Text(name) != in.value(name) {
			return fmt.Errorf("%s sets %s after it includes %s: remove that line", in.Config, name, in.clusterFile)
		}
	}
	return nil
}

// owner returns the owner of the data directory if this process runs as root, and that is another user.
func (in *installation) owner() (uid, gid int, ok bool) {
	info, err := os.Stat(in.Dir)
	if err != nil || os.Geteuid() != 0 {
		return 0, 0, false
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok || s.Uid == 0 {
		return 0, 0, false
	}
	return int(s.Uid), int(s.Gid), true
}

// writeFile replaces a file, keeping its mode and owner. A new one of the server is readable only by the server's user.
func (in *installation) writeFile(f file) error {
	if !exists(f.path) {
		if err := in.createFile(f); err != nil {
			return err
		}
	}
	if old, err := os.ReadFile(f.path); err == nil && string(old) == f.text {
		return nil
	}
	return config.ReplaceFile(f.path, f.text)
}

func (in *installation) createFile(f file) error {
	if f.systemdMode != 0 {
		return errors.Join(os.MkdirAll(filepath.Dir(f.path), 0o755), os.WriteFile(f.path, nil, f.systemdMode))
	}
	if err := os.WriteFile(f.path, nil, 0o600); err != nil {
		return err
	}
	if uid, gid, ok := in.owner(); ok {
		return os.Chown(f.path, uid, gid)
	}
	return nil
}

// restart stops r, which may be nil, and starts the server with the configuration file.
func (in *installation) restart(r *running) error {
	if in.Restart != "" {
		command := in.Restart
		if slices.ContainsFunc(in.extraFiles, func(f file) bool { return f.systemdMode != 0 }) {
			command = "systemctl daemon-reload && " + command
		}
		if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w; the server's log has the cause\n%s", command, err, strings.TrimSpace(string(out)))
		}
		return nil
	}
	if r != nil {
		if err := cmp.Or(r.shutDown(), awaitUnlocked(in.Dir)); err != nil {
			return fmt.Errorf("cannot stop the server at %s: %w", r.address, err)
		}
	}
	if err := datadir.Create(in.Dir); err != nil { // the server does not create one that its file names
		return fmt.Errorf("cannot create the data directory: %w", err)
	}
	return in.launch(in.Config)
}

func (in *installation) launch(configFile string) error {
	owner := ""
	if uid, gid, ok := in.owner(); ok {
		owner = fmt.Sprintf("%d:%d", uid, gid)
	}
	return in.Launch(configFile, owner)
}

// resume starts the server as it was running before. A plain process gets its former directives from a file of their own, because
// they may have been arguments.
func (in *installation) resume() error {
	if in.Restart != "" {
		return in.restart(nil)
	}
	former := settings{"dir": in.Dir, "logfile": in.value("logfile")}
	for name := range in.settings {
		if value := in.running.directives[name]; value != "" && (name != "requirepass" || value == in.running.password) {
			former[name] = value
		}
	}
	text := former.text()
	if exists(in.Config) {
		text = withInclude("", in.Config) + text
	}
	path := strings.TrimSuffix(in.Config, ".conf") + "-previous.conf"
	if err := in.writeFile(file{path: path, text: text}); err != nil {
		return err
	}
	return in.launch(path)
}

// stopTimeout limits the wait for a server that is stopping.
const stopTimeout = 2 * time.Minute

// awaitUnlocked waits until no server uses a data directory.
func awaitUnlocked(dir string) error {
	for deadline := time.Now().Add(stopTimeout); ; time.Sleep(20 * time.Millisecond) {
		lock, err := datadir.Lock(dir)
		if err == nil {
			return lock.Close()
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}
