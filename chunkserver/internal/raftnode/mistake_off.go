//go:build !invariants

package raftnode

// answersOldMembers is a deliberate bug that only a build with the tag invariants can have.
const answersOldMembers = false
