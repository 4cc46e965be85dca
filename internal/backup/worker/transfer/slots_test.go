package transfer

import (
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestStalledClient: a client that neither sends nor reads keeps its slots only until another one needs them.
func TestStalledClient(t *testing.T) {
	for _, ticket := range []string{"import", "export"} {
		t.Run(ticket, func(t *testing.T) {
			c := newCluster()
			c.tickets = map[string]uint64{"export": snapshotCut, "import": 0}
			// Two servers share the slots. The first keeps the real waitMax: with a short one, a call that is scheduled
			// late would count as waiting, and would disconnect its own client.
			const patience = 20 * time.Millisecond
			c.slots = newSlots()
			c.slots.stallMax = patience
			w := c.addWorker(t, nil)
			c.slots = &slots{taken: w.slots.taken, wanted: w.slots.wanted, stallMax: patience, waitMax: patience}
			impatient := c.addWorker(t, nil)
			connect := func(w testWorker) workerv1.TransferClient {
				conn, err := grpc.NewClient("passthrough:///"+w.address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(streamWindow))
				must(t, err)
				t.Cleanup(func() { _ = conn.Close() })
				return workerv1.NewTransferClient(conn)
			}
			stalled := connect(w)
			ctx := metadata.AppendToOutgoingContext(t.Context(), ticketKey, ticket)
			for range callsMax {
				var err error
				if ticket == "import" {
					_, err = stalled.Write(ctx)
				} else {
					_, err = stalled.Read(ctx, &workerv1.ReadRequest{Ranges: []*workerv1.Range{{Length: volumeio.TransferMax}}})
				}
				must(t, err)
			}
			testenv.Eventually(t, "all slots are taken", func() bool { return len(w.slots.taken) == callsMax })
			time.Sleep(5 * patience)
			if n := len(w.slots.taken); n != callsMax {
				t.Fatalf("%d calls are left, although nobody waits", n)
			}
			ctx = metadata.AppendToOutgoingContext(t.Context(), ticketKey, "export")
			other, err := connect(impatient).Read(ctx, &workerv1.ReadRequest{Ranges: []*workerv1.Range{{Length: block}}})
			must(t, err)
			testenv.Eventually(t, "the stalled calls end", func() bool { return len(w.slots.taken) == 0 })
			_, err = other.Recv()
			must(t, err)
		})
	}
}
