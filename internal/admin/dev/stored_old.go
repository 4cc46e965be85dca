package dev

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// offlineAttemptMax bounds one call. The response to the last one would wait for chunkservers, which start later.
const offlineAttemptMax = time.Second

// tooOld reports whether an instance is a metaserver that gives level.ErrTooOld as the reason why it is not ready.
func (i *instance) tooOld(why error) bool {
	return i.role.Name == daemon.Metaserver.Name && why != nil && strings.Contains(why.Error(), level.ErrTooOld.Error())
}

// finishOfflineUpgrade raises a cluster that is below level.Oldest. That needs no command, because this process starts all daemons.
func finishOfflineUpgrade(ctx context.Context, o *options, metaserver *instance, stderr io.Writer) error {
	fmt.Fprintf(stderr, "ashlar dev: raising the cluster to feature level %d, after which only release 0.6.0 or later can open it\n", level.Oldest)
	client, err := o.dial()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost

	for {
		attempt, cancel := context.WithTimeout(ctx, offlineAttemptMax)
		_, err := client.Admin().FinishOfflineUpgrade(attempt, &metav1.FinishUpgradeRequest{})
		cancel()
		if _, why := metaserver.ready(ctx); ctx.Err() == nil && !metaserver.tooOld(why) {
			return nil
		}

		// The election key of a metaserver that was killed causes a refusal until it expires.
		retryable := status.Code(err) == codes.DeadlineExceeded || status.Code(err) == codes.FailedPrecondition || err == nil
		if !retryable || wait.Sleep(ctx, pollEvery) != nil {
			return fmt.Errorf("raise the feature level: %w", cmp.Or(messageOnly(err), context.Cause(ctx)))
		}
	}
}
