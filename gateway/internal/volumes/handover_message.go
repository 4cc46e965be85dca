package volumes

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

func backendMessage(key backendKey, s volume.HandleState) *handoverstate.Backend {
	m := &handoverstate.Backend{
		Volume: uint64(key.volume), Initiator: key.initiator, InitiatorId: uint64(s.Initiator),
		Epoch: uint64(s.Fence.Epoch), Generation: uint64(s.Fence.Generation), Seen: uint64(s.Seen), AccessGeneration: uint64(s.Access),
		Current: s.Current, Doubted: s.Doubted,
	}
	for _, c := range s.Copysets {
		m.Copysets = append(m.Copysets, &handoverstate.Copyset{
			Id: uint64(c.Copyset), Confirmed: uint64(c.Confirmed), Next: uint64(c.Next), Unfenced: c.Unfenced,
		})
	}
	for _, r := range s.Receipts {
		m.Receipts = append(m.Receipts, &handoverstate.Receipt{
			Copyset: uint64(r.Copyset), InitiatorId: uint64(r.Initiator), Epoch: uint64(r.Epoch), Seq: uint64(r.Seq),
		})
	}
	return m
}

func newHandleState(m *handoverstate.Backend) *volume.HandleState {
	s := &volume.HandleState{
		Initiator: layout.InitiatorID(m.GetInitiatorId()), Seen: layout.Epoch(m.GetSeen()), Access: layout.AccessGeneration(m.GetAccessGeneration()),
		Fence:   layout.Fence{Epoch: layout.Epoch(m.GetEpoch()), Generation: layout.Generation(m.GetGeneration())},
		Current: m.GetCurrent(), Doubted: m.GetDoubted(),
	}
	for _, c := range m.GetCopysets() {
		s.Copysets = append(s.Copysets, volume.CopysetState{
			Copyset: layout.CopysetID(c.GetId()), Confirmed: layout.Epoch(c.GetConfirmed()), Next: layout.Seq(c.GetNext()), Unfenced: c.GetUnfenced(),
		})
	}
	for _, r := range m.GetReceipts() {
		s.Receipts = append(s.Receipts, volume.Receipt{
			Copyset: layout.CopysetID(r.GetCopyset()), Initiator: layout.InitiatorID(r.GetInitiatorId()),
			Epoch: layout.Epoch(r.GetEpoch()), Seq: layout.Seq(r.GetSeq()),
		})
	}
	return s
}

// checkHandleState returns an error if a backend cannot continue from s.
func checkHandleState(s *volume.HandleState, exported, duplicate bool) error {
	switch {
	case !exported:
		return errors.New("the volume is not exported")
	case duplicate:
		return errors.New("it is listed twice")
	case s.Current && s.Fence.Epoch == 0:
		return errors.New("its epoch is missing")
	case slices.ContainsFunc(s.Copysets, func(c volume.CopysetState) bool { return c.Next == 0 }):
		return errors.New("a sequence number is missing")
	}
	return nil
}

func bucketMessage(b throttle.Balance) *handoverstate.Bucket {
	return &handoverstate.Bucket{Share: b.Share, Assigned: b.Assigned, Tokens: b.Tokens, Debt: b.Debt}
}

func newBalance(m *handoverstate.Bucket) throttle.Balance {
	return throttle.Balance{Share: m.GetShare(), Assigned: m.GetAssigned(), Tokens: m.GetTokens(), Debt: m.GetDebt()}
}
