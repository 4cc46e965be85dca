package volume_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// This example overwrites the first 4 KiB of the volume "demo" of a running "ashlar dev". docs/reference/client.md explains it.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	data := bytes.Repeat([]byte("ashlar!\n"), 512)
	if err := writeVolume(ctx, []string{"127.0.0.1:7400"}, "demo", data, 0); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return
	}
	fmt.Println("wrote", len(data), "bytes")
}

// writeVolume opens a volume and writes data at the offset off.
func writeVolume(ctx context.Context, metaservers []string, name string, data []byte, off int64) error {
	// A closed cluster requires a certificate with the gateway role. Without a directory, connections are in plaintext.
	identity, err := trust.Open(os.Getenv("ASHLAR_IDENTITY_DIR"), trust.Gateway, nil)
	if err != nil {
		return err
	}
	meta, err := metaclient.Dial(metaservers, metaclient.Options{Identity: identity})
	if err != nil {
		return err
	}
	defer meta.Close()

	// Register as a gateway without portals, and report the stop on return.
	self, err := meta.Node().RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Name: "example", Level: uint32(level.Newest)})
	if err != nil {
		return err
	}
	defer meta.Node().GatewayHeartbeat(ctx, &metav1.GatewayHeartbeatRequest{Id: self.GetId(), Leaving: true})

	// The exports say where the volume is stored. A long-running program keeps watching them.
	var exports *metav1.Exports
	stop := errors.New("stop watching")
	err = meta.WatchExports(ctx, self.GetId(), func(e *metav1.Exports) error {
		exports = e
		return stop
	})
	if !errors.Is(err, stop) {
		return err
	}
	i := slices.IndexFunc(exports.GetVolumes(), func(v *metav1.Volume) bool {
		return v.GetName() == name && v.GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE
	})
	if i < 0 {
		return fmt.Errorf("no active volume %q is exported", name)
	}
	v := exports.GetVolumes()[i]

	router := chunkclient.NewRouter(chunkclient.Options{Cluster: self.GetClusterId(), Identity: identity})
	router.SetDirectory(directoryOf(exports))
	client := volume.New(router, metaAttacher{meta.Node(), self.GetId()}, 64<<20, nil)
	defer client.Wait()
	defer router.Close() // before Wait

	// A target that maps the volume has to allow this initiator name, and no host may use the same name.
	h := client.Open(mapOf(v), "iqn.2026-11.com.example:writer", layout.AccessGeneration(v.GetAccessGeneration()), nil)
	return h.WriteAt(ctx, data, off)
}

// directoryOf returns the voting members of each copyset, and their addresses.
func directoryOf(e *metav1.Exports) chunkclient.Directory {
	d := chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{},
		Addresses: map[layout.ChunkserverID]string{},
	}
	for _, c := range e.GetChunkservers() {
		d.Addresses[layout.ChunkserverID(c.GetId())] = c.GetAddress()
	}
	for _, c := range e.GetCopysets() {
		id := layout.CopysetID(c.GetId())
		for _, p := range c.GetPeers() {
			if p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER {
				d.Members[id] = append(d.Members[id], layout.ChunkserverID(p.GetChunkserver()))
			}
		}
	}
	return d
}

// mapOf returns the placement of a volume's chunks.
func mapOf(v *metav1.Volume) *layout.Map {
	m := &layout.Map{
		Volume: layout.VolumeID(v.GetId()), Size: int64(v.GetSize()),
		ChunkSize: v.GetChunkSize(), StripeUnit: v.GetStripeUnit(), StripeCount: v.GetStripeCount(),
	}
	for _, r := range v.GetRanges() {
		chunks := layout.Range{First: r.GetFirst(), Chunks: r.GetChunks()}
		for _, id := range r.GetCopysets() {
			chunks.Copysets = append(chunks.Copysets, layout.CopysetID(id))
		}
		m.Ranges = append(m.Ranges, chunks)
	}
	return m
}

// metaAttacher implements volume.Attacher by calling the active metaserver.
type metaAttacher struct {
	node    metav1.NodeClient
	gateway uint64
}

func (a metaAttacher) Attach(ctx context.Context, id layout.VolumeID, initiator string, had, seen layout.Epoch) (volume.Attachment, error) {
	r, err := a.node.Attach(ctx, &metav1.AttachRequest{
		Gateway: a.gateway, Volume: uint64(id), Initiator: initiator, Had: uint64(had), Seen: uint64(seen),
	})
	return volume.Attachment{
		Initiator: layout.InitiatorID(r.GetInitiatorId()),
		Epoch:     layout.Epoch(r.GetEpoch()),
		Access:    layout.AccessGeneration(r.GetAccessGeneration()),
	}, err
}

func (a metaAttacher) Number(ctx context.Context, id layout.VolumeID, initiator string) (volume.Attachment, error) {
	r, err := a.node.Number(ctx, &metav1.NumberRequest{Gateway: a.gateway, Volume: uint64(id), Initiator: initiator})
	return volume.Attachment{Initiator: layout.InitiatorID(r.GetInitiatorId()), Epoch: layout.Epoch(r.GetEpoch())}, err
}
