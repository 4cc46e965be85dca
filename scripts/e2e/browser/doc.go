// Package browser is empty. It remains because releases have it, so that a program that imports it still compiles.
//
// Deprecated: the tests of the console in a browser are in test/browser.
package browser
