// Package lint is the repository's check of itself: what the documents promise about the shape of the
// source is asserted here, by tests, on every commit.
//
//	imports_test.go    who may import whom: one table, and the bans that it implies
//	purity_test.go     calls that the pure packages never make (clock, sleep, timers)
//	shape_test.go      package comments, names, init functions, length of functions, leftovers, paths of a machine
//	commands_test.go   gofmt, go vet, go mod tidy -diff, generated code against its .proto files
//	api_test.go        the Go API against that of earlier releases; new importable packages
//	docs_test.go       tests that docs/bugs.md names, links between pages
//
// Each gate is a function from parsed sources to findings. It runs twice: over the repository, where it
// must find nothing, and over a small bad sample, where it must find exactly what is wrong with it. A
// gate that can not fail is a defect, so the second run is not optional.
package lint
