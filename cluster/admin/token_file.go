package admin

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// TokenFile is a file in a node's data directory that only root and the server's OS user can read. Its token lets their
// commands call the admin API without a password. Each start of the server writes a new token. The file has one line:
//
//	larder-admin ADDRESS TOKEN
//
// ADDRESS is where the API listens. A client sends the token there and nowhere else: while the server is down, another
// program may listen at the client's address and name the file.
type TokenFile struct{ path, token string }

// TokenFileName is the file's name in the data directory.
const TokenFileName = "admin.token"

const tokenFileMagic = "larder-admin"

// maxTokenFileBytes limits how much of the file is read.
const maxTokenFileBytes = 1 << 10

// WriteTokenFile atomically writes the token file into dir, for an API that listens at address.
func WriteTokenFile(dir, address, token string) (*TokenFile, error) {
	f := &TokenFile{filepath.Join(dir, TokenFileName), token}
	made := f.path + ".new"
	if err := os.Remove(made); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	out, err := os.OpenFile(made, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	_, err = fmt.Fprintln(out, tokenFileMagic, address, token)
	if err = errors.Join(err, out.Close()); err == nil {
		err = os.Rename(made, f.path)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(made))
	}
	return f, nil
}

// Remove deletes the file.
func (f *TokenFile) Remove() error { return os.Remove(f.path) }

// localToken is the content of a TokenFile.
type localToken struct{ Address, Token string }

// loadToken reads the token file at path, which the API at the address called has pointed to. It returns nil if the
// file cannot be read or belongs to another API.
func loadToken(path, called string) *localToken {
	t := readToken(path)
	if t == nil {
		return nil
	}
	address, ok := sameListener(t.Address, called)
	if !ok {
		return nil
	}
	return &localToken{address, t.Token}
}

// tokenIn returns the token of the server that runs on a data directory, with an address to dial. It returns nil if the
// directory has no readable TokenFile.
func tokenIn(dir string) *localToken {
	t := readToken(filepath.Join(dir, TokenFileName))
	if t != nil {
		t.Address = dialAddress(t.Address)
	}
	return t
}

// readToken returns the content of the token file at path, or nil if it cannot be read.
func readToken(path string) *localToken {
	if info, err := os.Stat(path); filepath.Base(path) != TokenFileName || err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // only read
	text, err := io.ReadAll(io.LimitReader(f, maxTokenFileBytes))
	words := strings.Fields(string(text))
	if err != nil || len(words) != 3 || words[0] != tokenFileMagic {
		return nil
	}
	return &localToken{words[1], words[2]}
}

// sameListener reports whether called refers to this machine and to the port of the listen address listens. If so, it
// returns the address to dial for that listener.
func sameListener(listens, called string) (address string, ok bool) {
	_, port, err := net.SplitHostPort(listens)
	calledHost, calledPort, e := net.SplitHostPort(called)
	if err != nil || e != nil || port != calledPort || !isOwnHost(calledHost) {
		return "", false
	}
	return dialAddress(listens), true
}

// dialAddress replaces a wildcard host in a listen address with the loopback address.
func dialAddress(listens string) string {
	host, port, _ := net.SplitHostPort(listens) // dialing reports a malformed address
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "127.0.0.1"
		if ip != nil && ip.To4() == nil {
			host = "::1"
		}
	}
	return net.JoinHostPort(host, port)
}

// isOwnHost reports whether host is "localhost" or an IP address of this machine.
func isOwnHost(host string) bool {
	if IsLoopbackHost(host) {
		return true
	}
	ip := net.ParseIP(host)
	if ip == nil {
		return false
	}
	list, _ := net.InterfaceAddrs() // on error, the host counts as remote
	for _, a := range list {
		if n, ok := a.(*net.IPNet); ok && n.IP.Equal(ip) {
			return true
		}
	}
	return false
}
