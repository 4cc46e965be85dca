package health

import (
	"path/filepath"
	"regexp"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// devDaemon matches the names that "ashlar dev" gives its daemons.
var devDaemon = regexp.MustCompile(`^(chunkserver|gateway|metaserver|worker)-[1-9][0-9]*$`)

// devStart returns the command that starts a daemon of "ashlar dev". It is empty for any other daemon.
func (p *cluster) devStart(daemon string) action.Text {
	if p.devDir == "" || !devDaemon.MatchString(daemon) {
		return action.Text{}
	}
	return action.DevStart.With(daemon, p.devDir)
}

// devStartDisk is devStart for a chunkserver, which has the name of its directory.
func (p *cluster) devStartDisk(c topology.Chunkserver) action.Text {
	if c.Location == nil || c.Up || filepath.Base(filepath.Dir(c.Location.Dir)) != filepath.Base(p.devDir) {
		return action.Text{}
	}
	return p.devStart(filepath.Base(c.Location.Dir))
}
