package dev

import (
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// withoutRemoved returns the instances without the chunkservers whose disks were removed, and their number. The cluster would
// refuse such a chunkserver, or is only waiting for it to stop.
func withoutRemoved(ctx context.Context, o *options, all []*instance, reporter *waitReporter) (rest []*instance, removed int, err error) {
	client, err := o.dial()
	if err != nil {
		return nil, 0, err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	var list *metav1.ListChunkserversReply
	err = retryUntilReady(ctx, func(err error) { reporter.report(err.Error()) }, func(ctx context.Context) (err error) {
		list, err = client.Admin().ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
		return messageOnly(err)
	})
	if err != nil {
		return nil, 0, fmt.Errorf("list the disks: %w", err)
	}
	gone := list.GetRemoved()
	for _, c := range list.GetChunkservers() {
		if c.GetRemoving() && c.GetCopysets()+c.GetFormerCopysets() == 0 {
			gone = append(gone, c.GetId())
		}
	}
	for _, inst := range all {
		dir := inst.dataDir(o.dir)
		if inst.role.Name != daemon.Chunkserver.Name || !slices.Contains(gone, ownerOf(dir)) {
			rest = append(rest, inst)
			continue
		}
		fmt.Fprintf(reporter.to, "ashlar dev: %s is not started, because its disk was removed. To get a new disk there, delete %s\n", inst.name(), dir)
	}
	return rest, len(all) - len(rest), nil
}

// ownerOf returns the id of the chunkserver in a directory, or 0. The daemon itself reports a directory that is unreadable.
func ownerOf(dir string) uint64 {
	owner, _ := chunkserver.ReadDir(dir)
	return uint64(owner.ID)
}
