package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// Order converts an order for a chunkserver to its API message.
func Order(o placement.Order) *metav1.Order {
	out := &metav1.Order{Copyset: uint64(o.Copyset)}
	switch o.Action {
	case placement.ActionCreate, placement.ActionJoin:
		c := &metav1.CreatePeer{Peer: uint64(o.Peer), Join: o.Action == placement.ActionJoin}
		for _, p := range o.Peers {
			c.Peers = append(c.Peers, &metav1.Peer{Id: uint64(p.ID), Chunkserver: uint64(p.Chunkserver), Role: Role(p.Role)})
		}
		out.Do = &metav1.Order_Create{Create: c}
	case placement.ActionChange:
		c := &metav1.ChangeMembers{Replaces: o.Replaces}
		for _, m := range o.Changes {
			c.Changes = append(c.Changes, &metav1.MemberChange{
				Peer: uint64(m.Peer), Chunkserver: uint64(m.Chunkserver), Kind: changeKind(m.Action),
			})
		}
		out.Do = &metav1.Order_Change{Change: c}
	case placement.ActionRemove:
		r := &metav1.RemoveReplica{Peer: uint64(o.Peer), Salvaged: len(o.Peers) == 0}
		for _, p := range o.Peers {
			if p.Role == placement.Voter {
				r.Voters = append(r.Voters, uint64(p.Chunkserver))
			}
		}
		out.Do = &metav1.Order_Remove{Remove: r}
	case placement.ActionTransfer:
		out.Do = &metav1.Order_Transfer{Transfer: &metav1.TransferLeader{Peer: uint64(o.Peer)}}
	case placement.ActionTakeOver:
		out.Do = &metav1.Order_TakeOver{TakeOver: &metav1.TakeOver{Number: o.Number, Peer: uint64(o.Peer)}}
	case placement.ActionConfirm:
		out.Do = &metav1.Order_Confirm{Confirm: &metav1.ConfirmMembers{ConfVersion: o.Replaces, Token: o.Number}}
	case placement.ActionDistrust:
		out.Do = &metav1.Order_Distrust{Distrust: &metav1.DistrustReplica{
			Peer: uint64(o.Peer), Digest: &metav1.ReplicaDigest{Index: o.Index, Format: o.Format, Sum: o.Sum[:]},
		}}
	}
	return out
}

func changeKind(a placement.MemberAction) metav1.MemberChange_Kind {
	switch a {
	case placement.AddLearner:
		return metav1.MemberChange_KIND_ADD_LEARNER
	case placement.Promote:
		return metav1.MemberChange_KIND_PROMOTE
	case placement.RemoveMember:
		return metav1.MemberChange_KIND_REMOVE
	}
	return metav1.MemberChange_KIND_UNSPECIFIED
}
