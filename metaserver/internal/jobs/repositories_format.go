package jobs

import (
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// repositoryFormatMax is the newest repository format that this release knows.
const repositoryFormatMax = 2

// checkFormat fails unless all workers can use a repository format. One that is down counts, because it may come back.
func (ws *Workers) checkFormat(wanted uint32) error {
	if wanted > repositoryFormatMax {
		return apierr.New(apierr.Invalid, "there is no repository format %d: the newest is %d", wanted, repositoryFormatMax)
	}
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	var old []string
	for _, w := range sorted(ws.all) {
		if max(w.Format, 1) < wanted {
			old = append(old, w.Name)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return apierr.New(apierr.Precondition, "these workers run a release that cannot use repository format %d: %s. Upgrade and start them first. "+
		"A worker that stays down is forgotten after a day, or when its machine is removed", wanted, format.List(old))
}

// defaultFormat returns the newest repository format that all workers can use.
func (ws *Workers) defaultFormat() uint32 {
	ws.e.mu.Lock()
	defer ws.e.mu.Unlock()
	newest := uint32(repositoryFormatMax)
	for _, w := range ws.all {
		newest = min(newest, max(w.Format, 1))
	}
	return newest
}

// checkUpgrade fails if this cluster must not raise a repository to a format. 0 asks for no upgrade.
func (rs *Repositories) checkUpgrade(r *repository, wanted uint32) error {
	if wanted != 0 && r.ReadOnly {
		return apierr.New(apierr.Precondition, "repository %s is read-only in this cluster: run ashlar repository upgrade in a cluster that writes to it",
			names.Shell(r.Name))
	}
	return rs.e.Workers.checkFormat(wanted)
}
