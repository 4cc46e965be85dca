package life

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// backupLateMax is by how much the newest backed-up snapshot may be older than its interval in a healthy cluster: the grace
// and the delay of its alarm. The time that a job takes is part of that.
const backupLateMax = 15 * time.Minute

// overdueNoticeMax is how long the status may take to report a late backup. The delay of backup-overdue starts again after
// a failover, and when the repository is back.
const overdueNoticeMax = 6 * time.Minute

// isTrulyHealthy checks a healthy status. It reports false if the status notices a problem in time.
func (l *life) isTrulyHealthy() bool {
	for began := time.Now(); ; time.Sleep(lookEvery) {
		if l.look() != nil || !l.seen.status.GetHealthy() {
			return false
		}
		waited := time.Since(began)
		limit := noticeMax
		err := cmp.Or(l.checkProbes(), l.checkRedundancy())
		if err == nil {
			limit = overdueNoticeMax
			err = l.checkBackupsAreOnTime()
		}
		if err == nil {
			return true
		}
		if waited > limit {
			violated("status", "the status has been healthy for %v, but %v\n%s", waited.Round(time.Second), err, l.describe())
		}
	}
}

// checkProbes writes to each volume.
func (l *life) checkProbes() error {
	for _, listed := range l.seen.volumes {
		if listed.GetState() == metav1.VolumeState_VOLUME_STATE_PREPARING || listed.GetState() == metav1.VolumeState_VOLUME_STATE_ROLLING_BACK {
			continue
		}
		v := l.volumes[listed.GetId()]
		if v.hosts[0].isFenced() && v.hosts[1].isFenced() {
			l.readmit(v)
		}
		block := int(l.journal.newStamp()) * 17 % min(blocksIn(listed.GetSize()), smallBlocksMax)
		if err := l.complete(l.nextHost(v), l.journal.newWrite(block, 1)); err != nil {
			return fmt.Errorf("a write to volume %s fails: %w", listed.GetName(), err)
		}
	}
	return nil
}

// checkRedundancy checks that each copyset has enough voters on disks that really work, in different zones.
func (l *life) checkRedundancy() error {
	ctx, cancel := l.within(listMax)
	defer cancel()
	copysets, copysetsErr := l.cluster.Admin.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	pools, poolsErr := l.cluster.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	if err := errors.Join(copysetsErr, poolsErr); err != nil {
		return err
	}
	replicas := map[string]int{}
	for _, p := range pools.GetPools() {
		replicas[p.GetName()] = int(p.GetReplicas())
	}
	l.replicas = slices.Min(slices.Collect(maps.Values(replicas)))
	for _, c := range copysets.GetCopysets() {
		zones := map[string]bool{}
		for _, p := range c.GetPeers() {
			d := l.diskWithID(p.GetChunkserver())
			if d != nil && p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER && l.diskOf(d.server) == d && d.server.Running() && !d.failed {
				zones[d.server.Config.Zone] = true
			}
		}
		if two := c.GetTwoCopies(); two != nil && len(two.GetCurrent()) != 2 && replicas[c.GetPool()] == 2 {
			return fmt.Errorf("copyset %d has the current replicas %v", c.GetId(), two.GetCurrent())
		}
		if want := replicas[c.GetPool()]; len(zones) < want {
			return fmt.Errorf("copyset %d has working replicas in %d zones, not %d", c.GetId(), len(zones), want)
		}
	}
	return nil
}

func (l *life) checkBackupsAreOnTime() error {
	for id, s := range l.schedules {
		v := l.volumes[id]
		last := l.lastBackup(v)
		if last.Before(s.since) {
			last = s.since
		}
		if time.Since(last) > s.every+backupLateMax {
			return fmt.Errorf("volume %s has had no backup since %s, although it is due every %v", v.name(), clock(last), s.every)
		}
	}
	return nil
}

// lastBackup returns the time of the newest data that a backup of a volume has had.
func (l *life) lastBackup(v *volume) time.Time {
	last := int64(0)
	for key, b := range l.backups {
		if key.family == v.family() {
			last = max(last, b.listed.GetTakenUnixMs())
		}
	}
	return time.UnixMilli(last)
}
