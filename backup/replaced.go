package backup

import (
	"context"
	"path"
	"strings"
)

// A promoted standby names itself at its source's location, whose nodes then refuse writes until an operator deletes the object:
//
//	<cluster>/replaced-by/<ID of the standby>

const replacedDir = "replaced-by"

// PutReplacement records that a promoted standby has replaced a cluster.
func (p *Location) PutReplacement(ctx context.Context, clusterID, standbyID string) error {
	return p.bucket.put(ctx, path.Join(clusterID, replacedDir, standbyID), []byte{'\n'})
}

// Replacement returns the name of an object that PutReplacement has stored for a cluster, or "".
func (p *Location) Replacement(ctx context.Context, clusterID string) (name string, err error) {
	dir := path.Join(clusterID, replacedDir) + "/"
	err = p.bucket.scan(ctx, dir, "", func(o Object) bool {
		if clusterIDPattern.MatchString(strings.TrimPrefix(o.Name, dir)) {
			name = o.Name
		}
		return name == ""
	})
	return name, err
}
