package topology

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// outdated rejects a daemon that does not support the cluster's feature level. name describes the daemon in the error.
func (t *Topology) outdated(kind apierr.Kind, name, version string, known level.Level) error {
	if known >= t.o.Level {
		return nil
	}
	if version == "" {
		version = "unknown"
	}
	return apierr.New(kind, "%s runs a release that is too old (version %s, feature level %d). The cluster is at level %d, which cannot be lowered. "+
		"Install the release that the metaservers run, and restart it", name, version, known, t.o.Level)
}
