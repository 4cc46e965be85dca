// Package lint checks the repository's own rules.
//
//	layers_test.go         the order of the folders
//	imports_test.go        stricter rules for the imports of single packages
//	purity_test.go         pure packages use no clock, timer or goroutine
//	shape_test.go          package comments and names, init functions, function and file length, open notes, local paths
//	dependencies_test.go   go.mod against docs/dependencies.md
//	docs_test.go           the tests that docs/bugs.md names; links between pages
//
// These run other programs, and need the build tag lint ("make lint"):
//
//	commands_test.go       gofmt, golangci-lint, go mod tidy -diff, generated code against its .proto files
//	api_test.go            the Go API against that of earlier releases; new importable packages
//	python_test.go         ruff, mypy and the unit tests of the Cinder driver
//
// Each check runs twice: on the repository, where it must find nothing, and on a small bad sample, where it must find
// exactly the sample's faults. The second run proves that the check can fail.
package lint
