package dev

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// startGatewayCleanup runs cleanUpGateways in the background. The returned function cancels it and waits for it.
func startGatewayCleanup(ctx context.Context, o *options, stderr io.Writer) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := cleanUpGateways(ctx, o); err != nil && ctx.Err() == nil {
			fmt.Fprintf(stderr, "ashlar dev: a daemon from an earlier run is still registered (see ashlar cluster status): %v\n", err)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// cleanUpGateways unregisters the gateways and metaservers of an earlier run that are not part of this one. The metaserver
// refuses until it knows that they are down, so cleanUpGateways retries for up to readyTimeout.
func cleanUpGateways(ctx context.Context, o *options) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	client, err := o.dial()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	return retryUntilReady(ctx, func(error) {}, func(ctx context.Context) error {
		return cmp.Or(removeOldGateways(ctx, client.Admin(), o), removeOldMetaservers(ctx, client.Admin(), o))
	})
}

func removeOldMetaservers(ctx context.Context, admin metav1.AdminClient, o *options) error {
	for n := o.metaservers + 1; ; n++ {
		name := (&instance{role: daemon.Metaserver, number: n}).name()
		if !exists(filepath.Join(o.dir, "conf", name+".yaml")) {
			return nil
		}
		if _, err := admin.RemoveMetaserver(ctx, &metav1.RemoveMetaserverRequest{Name: name}); err != nil && status.Code(err) != codes.NotFound {
			return err
		}
	}
}

func removeOldGateways(ctx context.Context, admin metav1.AdminClient, o *options) error {
	current := map[string]bool{}
	for n := range o.gateways {
		current[gatewayName(n)] = true
	}
	list, err := admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return err
	}
	for _, g := range list.GetGateways() {
		// A configuration file shows that the gateway belonged to an earlier run of this cluster.
		if current[g.GetName()] || !exists(filepath.Join(o.dir, "conf", filepath.Base(g.GetName())+".yaml")) {
			continue
		}
		if _, err := admin.RemoveGateway(ctx, &metav1.RemoveGatewayRequest{Name: g.GetName()}); err != nil {
			return err
		}
	}
	return nil
}

// gatewayName returns the name of the gateway with the zero-based index n.
func gatewayName(n int) string { return fmt.Sprintf("gateway-%d", n+1) }
