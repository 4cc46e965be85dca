package multiraft

import "github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"

// asked records a request that a host or an administrator waits for. Only copysets with two replicas need to know.
func (g *Group) asked() {
	if g.Members().Pair.Active {
		g.node.Asked()
	}
}

// isBackground reports whether nobody waits for a command, so that it is no reason for a takeover.
func isBackground(op copyset.Op) bool {
	switch op {
	case copyset.OpDigest, copyset.OpFill, copyset.OpDetach, copyset.OpDeleteVolume, copyset.OpDrop, copyset.OpAbandon:
		return true
	}
	return false
}
