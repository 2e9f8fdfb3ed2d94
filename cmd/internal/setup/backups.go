package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/larder-db/larder/backup"
)

// The package's service has an empty environment, and can write to few directories. These files give it more.
const (
	dropInDir       = "/etc/systemd/system/larder.service.d"
	dropInFile      = dropInDir + "/backups.conf"
	credentialsFile = dropInDir + "/backups.env"
)

const dropInHeading = "# Written by larder cluster init or join, for backup-to.\n[Service]\n"

// allowBackups gives the server access to its backup-to, or returns what it lacks. A missing directory is an error unless mayCreate
// is set, because the members of a cluster must share it.
func (in *installation) allowBackups(location string, mayCreate bool) error {
	switch {
	case strings.HasPrefix(location, "s3://"):
		return in.allowBucket(location)
	case filepath.IsAbs(location):
		return in.allowDirectory(location, mayCreate)
	}
	return nil
}

func (in *installation) allowDirectory(dir string, mayCreate bool) error {
	isMissing := !exists(dir)
	if isMissing && !mayCreate {
		return fmt.Errorf("the cluster stores its backups in %s, which all nodes must share: mount it on this machine", dir)
	}
	if !in.isService {
		return nil
	}
	if isMissing {
		if err := in.createDir(dir); err != nil {
			return fmt.Errorf("cannot create the directory for backups: %w", err)
		}
	}
	quoted := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%", "\n", `\n`).Replace(dir)
	in.extraFiles = append(in.extraFiles, file{path: dropInFile, text: dropInHeading + `ReadWritePaths="-` + quoted + "\"\n", systemdMode: 0o644})
	return nil
}

// createDir creates a directory for the server's user.
func (in *installation) createDir(dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if uid, gid, ok := in.owner(); ok {
		return os.Chown(dir, uid, gid)
	}
	return nil
}

var errNoCredentials = errors.New("the server has no credentials for the backups: " +
	"put them in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and repeat the command")

var errTemporaryCredentials = errors.New("the credentials in the environment are temporary, so the service's backups would stop when they expire: " +
	"unset AWS_SESSION_TOKEN, put a permanent key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and repeat the command")

func (in *installation) allowBucket(location string) error {
	switch {
	case in.Restart == "": // the server inherits this environment
		if _, err := backup.At(location, rand.Uint64); errors.Is(err, backup.ErrCredentials) {
			return errNoCredentials
		}
	case !in.isService: // its environment is unknown
	case os.Getenv("AWS_ACCESS_KEY_ID") != "" && os.Getenv("AWS_SESSION_TOKEN") != "":
		return errTemporaryCredentials
	case os.Getenv("AWS_ACCESS_KEY_ID") != "":
		in.extraFiles = append(in.extraFiles,
			file{path: credentialsFile, text: credentialsIn(os.Environ()), systemdMode: 0o600},
			file{path: dropInFile, text: dropInHeading + "EnvironmentFile=" + credentialsFile + "\n", systemdMode: 0o644})
	case !serviceHasEnvironment() && !exists(filepath.Join(packageDir, ".aws")):
		return errNoCredentials
	}
	return nil
}

// credentialsIn returns the credentials in an environment, as an EnvironmentFile of systemd.
func credentialsIn(environ []string) (text string) {
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")
	for _, variable := range slices.Sorted(slices.Values(environ)) {
		name, value, _ := strings.Cut(variable, "=")
		if slices.Contains([]string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"}, name) {
			text += name + `="` + quote.Replace(value) + "\"\n"
		}
	}
	return text
}

// serviceHasEnvironment reports whether the service may get credentials from its unit.
func serviceHasEnvironment() bool {
	out, err := exec.Command("systemctl", "show", "--value", "--property", "Environment,EnvironmentFiles", "larder").Output()
	return err != nil || strings.TrimSpace(string(out)) != ""
}
