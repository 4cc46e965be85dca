// Package scenario has only tests. Each follows an administrator and hosts through a situation, with the real commands
// and daemons in virtual time: see the packages transcript and testcluster.
//
// A failed test prints its commands as a transcript. "make test" runs the main scenarios, and "make test-all" all but
// the long ones, which -short skips.
package scenario
