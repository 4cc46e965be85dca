package raftlog

import "github.com/ashlar-storage/ashlar/storage/layout"

// Copyset returns the group's copyset.
func (g *Group) Copyset() layout.CopysetID { return g.id }
