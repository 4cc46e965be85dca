package controller

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// sweepEvery is the interval between sweeps.
	sweepEvery = 10 * time.Minute
	// temporaryLife is the age at which a temporary snapshot counts as abandoned. If its CreateVolume is retried after
	// all, that takes another.
	temporaryLife = time.Hour
)

// Run deletes what no retry of a call will, immediately and then at intervals. It returns nil when ctx is done.
func (s *Server) Run(ctx context.Context) error {
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for {
		if err := s.sweep(ctx, time.Now()); err != nil && ctx.Err() == nil {
			s.o.Log.Warn("cannot check the cluster for leftovers", zap.Error(err))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// sweep deletes abandoned temporary snapshots, and hidden volumes that no snapshot keeps.
//
// It leaves unfinished volumes alone. After a metadata restore, a volume that is in use can have that label again.
func (s *Server) sweep(ctx context.Context, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	o, err := s.owner(ctx)
	if err != nil {
		return err
	}
	c := call{s, o}
	volumes, err := c.reachable(ctx)
	if err != nil {
		return err
	}
	all, err := c.allSnapshots(ctx)
	if err != nil {
		return err
	}
	kept := map[uint64]bool{}
	abandoned := map[uint64][]*metav1.Snapshot{}
	for _, snapshot := range all {
		id := snapshot.GetVolumeId()
		kept[id] = kept[id] || keepsVolume(snapshot)
		if ready(snapshot) && strings.HasPrefix(snapshot.GetName(), temporaryPrefix) &&
			now.Sub(time.UnixMilli(snapshot.GetCreatedUnixMs())) > temporaryLife {
			abandoned[id] = append(abandoned[id], snapshot)
		}
	}
	var errs []error
	for _, v := range volumes {
		for _, snapshot := range abandoned[v.GetId()] {
			s.o.Log.Info("deleting an abandoned temporary snapshot", zap.String("snapshot_id", snapshotID(volumeID(v), snapshot.GetName())))
			errs = append(errs, c.deleteSnapshot(ctx, snapshot.GetName(), volumeID(v)))
		}
		if c.hides(v) && !kept[v.GetId()] {
			s.o.Log.Info("deleting a hidden volume without snapshots", zap.String("volume_id", volumeID(v)))
			errs = append(errs, c.removeIfHidden(ctx, volumeID(v)))
		}
	}
	return errors.Join(errs...)
}
