package jobs

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// repositoryFormat is the format of new repositories.
const repositoryFormat = 2

// checkNewFormat fails unless a repository can be created in a format. 0 selects the default.
func checkNewFormat(wanted uint32) error {
	if wanted != 0 && wanted != repositoryFormat {
		return apierr.New(apierr.Invalid, "repositories are created in format %d, not %d: omit the format", repositoryFormat, wanted)
	}
	return nil
}

// checkUpgrade fails if this cluster must not raise a repository to a format. 0 asks for no upgrade.
func checkUpgrade(r *repository, wanted uint32) error {
	if wanted != 0 && r.ReadOnly {
		return apierr.New(apierr.Precondition, "repository %s is read-only in this cluster: run ashlar repository upgrade in a cluster that writes to it",
			names.Shell(r.Name))
	}
	if wanted > repositoryFormat {
		return apierr.New(apierr.Invalid, "there is no repository format %d: the newest is %d", wanted, repositoryFormat)
	}
	return nil
}
