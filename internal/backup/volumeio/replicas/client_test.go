package replicas_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// newClient returns a client for which the last chunkserver is the leader of each copyset.
func newClient(t *testing.T, c *testcluster.Cluster) *replicas.Client {
	identity, err := trust.Open(c.Machines[0].IdentityDir, trust.Worker, nil)
	if err != nil {
		t.Fatal(err)
	}
	var addresses []string
	for _, s := range c.Chunkservers {
		addresses = append(addresses, s.Address)
	}
	client := replicas.New(replicas.Options{
		Identity: identity, CallMax: time.Minute, Where: func(layout.CopysetID) []string { return addresses },
	})
	t.Cleanup(client.Close)
	return client
}

func TestAskAvoidsSilentReplica(t *testing.T) {
	t.Parallel()
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		client := newClient(t, c)
		ask := func(copyset layout.CopysetID, want *testcluster.Chunkserver, within time.Duration) {
			t.Helper()
			var served peer.Peer
			began := time.Now()
			err := client.Ask(t.Context(), copyset, func(ctx context.Context, v chunkv1.VersionsClient) error {
				_, err := v.Pace(ctx, &chunkv1.PaceRequest{}, grpc.Peer(&served))
				return err
			})
			if err != nil || served.Addr.String() != want.Address || time.Since(began) > within {
				t.Fatalf("%v served after %v, want %s within %v: %v", served.Addr, time.Since(began), want.Address, within, err)
			}
		}
		ask(2, c.Chunkservers[0], time.Second)
		ask(1, c.Chunkservers[1], time.Second)
		c.Chunkservers[0].Isolate()
		ask(2, c.Chunkservers[1], 4*time.Second)
		ask(2, c.Chunkservers[1], time.Second)
		c.Chunkservers[1].Kill()
		ask(2, c.Chunkservers[2], time.Second)
		c.Heal()
		time.Sleep(time.Minute)
		ask(2, c.Chunkservers[0], time.Second)
	})
}

func TestErrorsTellMissingSnapshotFromOutage(t *testing.T) {
	t.Parallel()
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		client := newClient(t, c)
		version := replicas.Version{Cut: 7, Map: &layout.Map{
			Volume: 99, Size: 1 << 20, ChunkSize: 1 << 20, StripeUnit: 1 << 20, StripeCount: 1,
			Ranges: []layout.Range{{Chunks: 1, Copysets: []layout.CopysetID{1}}},
		}}
		read := func(missing int, text string) {
			t.Helper()
			err := client.Read(t.Context(), version, replicas.Buffer{Data: make([]byte, layout.BlockSize), CRCs: make([]uint32, 1)})
			unavailable, ok := errors.AsType[*replicas.UnavailableError](err)
			if !ok || unavailable.Tried != 3 || unavailable.Missing != missing || !strings.Contains(err.Error(), text) {
				t.Errorf("%+v: %v", unavailable, err)
			}
		}
		read(3, "do not have the snapshot")
		for _, s := range c.Chunkservers {
			s.Kill()
		}
		read(0, "no replica of copyset 1 can serve the snapshot")
	})
}
