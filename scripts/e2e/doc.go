// Package e2e is empty. It remains because releases have it, so that a program that imports it still compiles.
//
// Deprecated: the end-to-end tests are in test/faults, test/hosts and test/platforms.
package e2e
