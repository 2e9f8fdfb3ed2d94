//go:build !linux

package nodes

import "errors"

type namespace struct{}

func (p *namespace) run(do func() error) error { return do() }

type network struct {
	*Switch
	namespaces []*namespace
}

func (n *network) ip(int) string { return "127.0.0.1" }

func newNetwork(int, uint64) (*network, error) {
	return nil, errors.New("network namespaces need Linux")
}

func (n *network) close() {}
