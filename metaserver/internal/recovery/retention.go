package recovery

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// explainRetention adds the command for a schedule to a refusal that one of its flags would lift. That happens when a
// cluster recovers its own volumes: retention would then go on to delete their backups, which the user has to allow.
func (s *pendingSchedule) explainRetention(err error, volumes []string, replacesDefault bool) error {
	why, ok := errors.AsType[*apierr.Error](err)
	if !ok || len(why.Advice) == 0 || s.Repository == "" {
		return err
	}
	every := format.Seconds(uint64(s.EverySeconds))
	if s.Months > 0 {
		every = fmt.Sprintf("%dmo", s.Months)
	}
	command := "ashlar volume snapshot schedule " + strings.Join(volumes, ",") + " --every " + every
	if s.At != "" {
		command += " --at " + action.Quote(s.At)
	}
	if s.Zone != "" {
		command += " --time-zone " + s.Zone
	}
	command += fmt.Sprintf(" --keep %s --backup %s --keep-backups %s --delete-backups", s.Keep, names.Shell(s.Repository), s.KeepBackups)
	if replacesDefault {
		command += " --delete-snapshots"
	}
	return apierr.New(why.Kind, "%s. When you have checked the restored data, resume the schedule and its retention with: %s", why.Text, command)
}
