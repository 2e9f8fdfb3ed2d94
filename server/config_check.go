package server

import (
	"errors"
	"path/filepath"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/tokens"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/commands"
	"github.com/larder-db/larder/server/session"
)

// CheckConfig returns the errors that a start would find in a loaded configuration, its users, certificates and keys.
// It opens no port, and does not access the data.
func CheckConfig(c *config.Config) error {
	v := *c.Load()
	paths := []*string{&v.TLS.CertFile, &v.TLS.KeyFile, &v.TLS.ClientCertFile, &v.TLS.ClientKeyFile, &v.TLS.CACertFile, &v.TLS.CACertDir,
		&v.JWT.KeysCAFile, &v.JWT.KeysTokenFile}
	if !v.JWT.KeysAreRemote() {
		paths = append(paths, &v.JWT.Keys)
	}
	for _, path := range paths {
		if *path != "" && !filepath.IsAbs(*path) { // a server runs in its data directory
			*path = filepath.Join(v.Dir, *path)
		}
	}
	process := commands.NewProcess(func(bool) {})
	defer process.Close()
	errs := []error{c.CheckDir(), membership.MayHavePeers(&v), certs.Check(&v), tokens.Check(v.JWT)}
	errs = append(errs, session.CheckUsers(c, newCommandTable(c, process)))
	if v.Cluster.Shards > 1 && !v.Cluster.Enabled {
		errs = append(errs, errors.New("more than one shard needs cluster-enabled yes"))
	}
	if v.UnixSocket == "" && (len(v.Bind) == 0 || v.Port == 0 && v.TLS.Port == 0) {
		errs = append(errs, errNoListener)
	}
	return errors.Join(errs...)
}

var errNoListener = errors.New("configured to not listen anywhere: set bind and port, tls-port or unixsocket")

// newCommandTable returns the table of all commands under the configuration's names.
func newCommandTable(c *config.Config, p *commands.Process) *session.Table {
	return session.NewTable(renameLookup(c.Load().RenameCommands), func() command.Thresholds { return session.Thresholds(c.Load()) }, p.Families()...)
}
