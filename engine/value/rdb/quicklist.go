package rdb

// quicklist is the sequence of a list that is stored as several strings, called nodes. Each node holds packed elements, or is
// itself one element.
type quicklist struct {
	r         *reader
	remaining uint64
	tagged    bool // each node has a tag, and packed nodes are listpacks; otherwise all nodes are ziplists
	node      sequence
}

// The tags of quicklist nodes.
const (
	nodePlain  = 1
	nodePacked = 2
)

func openQuicklist(tagged bool) func(*reader) (sequence, error) {
	return func(r *reader) (sequence, error) {
		n, err := r.readCount(1)
		return &quicklist{r: r, remaining: n, tagged: tagged}, err
	}
}

func (n *quicklist) next() (s []byte, more bool, err error) {
	for {
		if n.node != nil {
			if s, more, err = n.node.next(); err != nil || more {
				return s, more, err
			}
			n.node = nil
		}
		if n.remaining == 0 {
			return nil, false, nil
		}
		n.remaining--
		if s, more, err = n.openNextNode(); err != nil || more {
			return s, more, err
		}
	}
}

// openNextNode reads the next node. It returns the element of a plain node, and sets n.node for a packed one.
func (n *quicklist) openNextNode() (s []byte, plain bool, err error) {
	tag := uint64(nodePacked)
	if n.tagged {
		if tag, _, err = n.r.readLength(); err != nil {
			return nil, false, err
		}
		if tag != nodePlain && tag != nodePacked {
			return nil, false, formatError("unknown tag of a list node")
		}
	}
	if s, err = n.r.readString(); err != nil || tag == nodePlain {
		return s, true, err
	}
	if n.tagged {
		n.node, err = n.r.wrapListpack(s)
	} else {
		n.node, err = newZiplist(s)
	}
	return nil, false, err
}
