//go:build !invariants

package raftnode

// answersOldMembers is a deliberate bug that only a build with the tag invariants can have.
const answersOldMembers = false

// AnswerOldMembers does nothing in this build.
func AnswerOldMembers(bool) {}
