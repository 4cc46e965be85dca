// Package etcdmembers manages the members of the built-in etcd. Decide is a pure function from a View to the next Step
// (decide.go). A Controller builds the View and executes one Step at a time (controller.go).
//
// The package stores nothing. A member's peer URL has the name of its data directory, and each daemon reports that
// name, so the next metaserver continues wherever this one stopped. metaserver/DESIGN.md, "The built-in etcd", has the
// invariants.
package etcdmembers
