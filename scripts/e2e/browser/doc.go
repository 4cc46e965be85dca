// Package browser tests the console in headless Chromium, against "ashlar dev". The tests have the build tag e2e.
//
// Each flow is done with the keyboard alone. Each page is checked by axe-core in light and dark colours, and has to fit
// a phone. E2E_PICTURES=DIR keeps a picture of each page.
package browser
