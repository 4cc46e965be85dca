//go:build invariants

package raftnode

// answersOldMembers is a deliberate bug: a salvaged peer handles the messages of the old members.
var answersOldMembers bool

// AnswerOldMembers turns that bug on or off for the whole process, so that a simulation can prove that it finds it. No
// worker may run meanwhile.
func AnswerOldMembers(on bool) { answersOldMembers = on }
