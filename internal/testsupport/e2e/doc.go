// Package e2e has what the suites with real processes share: test/faults, test/hosts, test/machines, test/browser and
// test/platforms. They start bin/ashlar as a user would, and need the build tag e2e. A test that needs no real process or
// other program belongs in test/scenario, which runs in virtual time.
//
// A suite runs all its tests, except benchmarks. With -short, which CI passes, it runs only those that its TestMain gives to
// [SelectSmoke].
//
// In a new test, wait for a condition with [Eventually]. Sleep only to make a fault last, or to check that something
// does not happen. Measure a promised time limit with [Elapsed], which discounts stalls of the test machine.
//
// Environment:
//
//	E2E_BINARY   the binary under test (default bin/ashlar)
//	E2E_SECONDS  duration of the load phases (each test has its own default)
//	E2E_KEEP=1   keep the data directories
package e2e
